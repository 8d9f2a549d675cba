"""Pictures of traces as rows of cells: pure functions, no terminal, no files.

The lane view has one lane per node, one row per step, and an arrow on the row where a message arrives.

Time runs down by whole steps, so a delivery is one horizontal arrow in one row (from
Lamport's space-time diagrams, without their diagonals, which cells cannot draw), and everything known
about the step fits beside it.  No row is wider than asked.  Steps are counted from 1.

Not here: causal colouring and selection (the viewer), what a violation speaks of (`summary.py`), other
formats (exports).
"""
