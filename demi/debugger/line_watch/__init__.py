"""Add print statements to a recorded run of processes, for `demi watch --line`.

`run.py` replays the trace once. `native.py` and `python.py` report each visit of the lines to a `HitLog`,
and `rows.py` folds those into rows.
"""
