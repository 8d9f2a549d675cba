"""The agents that demi loads into Python programs, by putting this folder into their PYTHONPATH.

All but `loading.py` run in the project's own interpreter, which need not have demi, so they import only
each other.
"""
