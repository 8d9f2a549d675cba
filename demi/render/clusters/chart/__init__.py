"""The chart of a cluster's run over virtual time, and its story. Every view begins with them.

`model.py` computes the chart once from a trace, with `faults.py` and `operations.py`. `story.py` puts it into
words, and `drawing.py` into rows of text.
"""
