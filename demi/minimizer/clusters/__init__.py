"""Reduce the long run of a real cluster to a few faults, and find the steps between them that matter.

Without an early fault another node leads later, and every random timeout differs, so such a run cannot be
edited event by event. Its candidates are short scripts (`script`) that aim faults by role (`roles`).
`rebuild` removes and replaces faults, and `operations` reduces what the clients do. `steps` then makes
`experiments` on the result, `facts` compares their logs, and `selection` chooses the rows of the
causal sequence.
"""
