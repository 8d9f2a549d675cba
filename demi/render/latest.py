"""Remember what was last computed from a trace, since the parts of one view all ask for the same."""

from __future__ import annotations

from collections.abc import Callable
from functools import wraps

from demi.trace.model import Trace


def remember_latest[Result](compute: Callable[[Trace], Result]) -> Callable[[Trace], Result]:
    """Compare traces by identity, since hashing one would cost as much as most functions of it."""
    latest: list[tuple[Trace, Result]] = []

    @wraps(compute)
    def recall(trace: Trace) -> Result:
        for known, result in latest:
            if known is trace:
                return result
        result = compute(trace)
        latest[:] = [(trace, result)]
        return result

    return recall
