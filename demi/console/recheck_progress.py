"""Say how far the recheck of a cluster has got."""

from __future__ import annotations

from demi.core.formatting import plural
from demi.engine.rechecking.recheck_request import RecheckState

MINUTE_SECONDS = 60
COARSE_SECONDS = 90
"""From here on the time is given in minutes, since the estimate is no more exact than that."""
ROUNDING_SECONDS = 10


def describe_count(state: RecheckState) -> str:
    """Return words such as `24 of 53 runs have passed`."""
    verb = "has" if state.passed == 1 else "have"
    if not state.planned:
        return f"{plural(state.passed, 'run')} {verb} passed"
    return f"{state.passed} of {plural(state.planned, 'run')} {verb} passed"


def describe_state(state: RecheckState) -> str:
    """Return the count with the time that is left, if that is known."""
    seconds = state.seconds_left
    if not seconds:
        return describe_count(state)
    if seconds >= COARSE_SECONDS:
        left = plural(round(seconds / MINUTE_SECONDS), "minute")
    else:
        left = f"{max(1, round(seconds / ROUNDING_SECONDS)) * ROUNDING_SECONDS} seconds"
    return f"{describe_count(state)}, about {left} left"
