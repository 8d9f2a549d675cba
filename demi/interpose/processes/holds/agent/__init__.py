"""What runs inside the Python programs of `demi test`, which puts this folder into their PYTHONPATH.

These modules run in the project's own interpreter, which need not have demi, so they import only each other.
"""
