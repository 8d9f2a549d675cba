"""Reduce the long run of a real cluster to a few faults, and find the steps between them that matter.

Without an early fault another node leads later, and every random timeout differs, so such a run cannot be
edited event by event. `operations` reads it as a list of faults, operations and waits, which aims faults by
role, and `shrink` reduces that with the `edits`. `rebuild` replaces faults by others, where that leaves many.
`steps` then makes `experiments` on the result, `facts` compares their logs, and `selection` chooses the rows
of the causal sequence.
"""
