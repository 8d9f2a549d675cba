"""Make greenlets safe to trace."""

from __future__ import annotations

import sys
from functools import cache


@cache  # Once suffices, and each call would undo the interpreter's optimizations.
def prepare_for_tracing() -> None:
    """Have Python give each function its record of monitoring when it is next called.

    Python 3.15.1 crashes if an exception reaches a frame without that record while a tracer or a profiler is
    set. Setting one creates the records of the running frames, but not those of suspended greenlets.
    """
    sys.monitoring.restart_events()
