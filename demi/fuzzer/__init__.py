"""Random search over many runs.

`survey.py` learns what ordinary runs look like, `recipe.py` deals each run its inputs and faults
(`plan.py`) and its tactics (`tactics.py`), `run.py` executes
it, and `hangs.py` follows up on open obligations. `results.py` combines the
runs into a result that does not depend on the order in which workers finish them, and
`diagnostics.py` and `bounds.py` say what that result is worth.
"""
