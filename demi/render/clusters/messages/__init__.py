"""The messages between a cluster's servers that views show between the steps of its story.

`peers.py` lists them, `selection.py` chooses a few exchanges, and `lines.py` puts those into words, with
their content from `content.py`.
"""
