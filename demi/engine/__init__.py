"""Whole operations without any output: load a target, resolve settings, hunt, minimize, recheck."""
