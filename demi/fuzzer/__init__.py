"""Random search over many runs.

`plan.py` draws the inputs and faults of each run, `survey.py` and `tactics.py` decide what it aims
at, `run.py` executes it, and `hangs.py` follows up on open obligations. `results.py` combines the
runs into a result that does not depend on the order in which workers finish them, and
`diagnostics.py` and `bounds.py` say what that result is worth.
"""

from typing import TYPE_CHECKING

if not TYPE_CHECKING:
    from demi.core.moved import forwarder

    __getattr__ = forwarder(__name__)
