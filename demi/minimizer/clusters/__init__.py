"""Reduce the long run of a real cluster to a few faults, and find the steps between them that matter.

Without an early fault another node leads later, and every random timeout differs, so such a run cannot be
edited event by event. `list_pass` has `source` read it as a list of faults, operations and waits, which aims
faults by role. `reducer` lets the loop of `shrink` apply the `edits` and `replacements` to that list, and
checks the result. `steps` then makes `experiments` on it, `facts` compares their logs, and `selection`
chooses the rows of the causal sequence.
"""
