"""Keep a command's `--max-time`, to within a tenth of it or three seconds.

Each part of a command ends by itself when `seconds_left` is used up. What cannot be divided, such as the
recording of a failure, may go on into the *overtime*. At the end of that, a timer interrupts the main thread
as Ctrl-C does, and whoever handles the interruption asks `is_overdue` which of the two it was.
"""

from __future__ import annotations

import signal
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from math import inf

from demi.core.errors import UsageError

MIN_SECONDS = 0.001
"""Stands for a time limit that has run out, since 0 means that there is none."""
MIN_OVERTIME_SECONDS = 1.5
OVERTIME_SHARE = 0.07
"""The rest of the tolerance is for starting the command, and for saving and printing its result."""
CLOSING_SHARE = 0.25
MAX_CLOSING_SECONDS = 60.0
"""See `count_closing_seconds`. Both numbers are guesses."""
_SAME_END_SECONDS = 0.5
"""A limit that was computed from the time left in another one ends that much later at most."""


class OutOfTime(UsageError):
    """The time limit has passed in work that has no partial result."""


@dataclass(slots=True)
class TimeLimit:
    """A running limit. `end` is a value of `time.monotonic()`, and does not include the overtime."""

    end: float = inf
    timer: threading.Timer | None = None
    has_interrupted: bool = False

    def cancel(self) -> None:
        if self.timer is not None:
            self.timer.cancel()


_limits: list[TimeLimit] = []
"""The running limits, the innermost last."""


def count_overtime_seconds(limit: float) -> float:
    return max(MIN_OVERTIME_SECONDS, OVERTIME_SHARE * limit)


def count_closing_seconds(limit: float) -> float:
    """Return the part of a limit that a search leaves for minimizing its findings, or for its control."""
    return min(CLOSING_SHARE * limit, MAX_CLOSING_SECONDS)


def seconds_left() -> float:
    """Return the time until the first running limit ends. It is negative in the overtime."""
    return min((limit.end for limit in _limits), default=inf) - time.monotonic()


def is_overdue() -> bool:
    """Return whether a timer has interrupted the command, which must then begin no further run."""
    return any(limit.has_interrupted for limit in _limits)


@contextmanager
def limiting_time(seconds: float, *, interrupts: bool = True) -> Iterator[TimeLimit]:
    """Run a block under a time limit; 0 means none. Without `interrupts`, it only sets `seconds_left`.

    The interruption also ends a step of the target that does not return. Raise OutOfTime if nothing inside
    the block handles it.
    """
    limit = TimeLimit(time.monotonic() + seconds if seconds else inf)
    for outer in _limits:
        # Two timers for one end would interrupt the saving of the result, too.
        if outer.timer is not None and outer.end <= limit.end + _SAME_END_SECONDS:
            yield outer
            return
    with ExitStack() as resources:
        _limits.append(limit)
        resources.callback(_limits.pop)
        if seconds and interrupts and threading.current_thread() is threading.main_thread():
            _start_timer(limit, seconds + count_overtime_seconds(seconds), resources)
        try:
            yield limit
        except KeyboardInterrupt:
            if not limit.has_interrupted:
                raise
            what = f"one replay takes longer than {seconds:g} s"
            raise OutOfTime(what, where="--max-time", remedy="raise the limit") from None


def _start_timer(limit: TimeLimit, seconds: float, resources: ExitStack) -> None:
    main_thread = threading.get_ident()

    def interrupt() -> None:
        limit.has_interrupted = True
        signal.pthread_kill(main_thread, signal.SIGINT)

    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:  # A script has started demi with `&`.
        signal.signal(signal.SIGINT, signal.default_int_handler)
        resources.callback(signal.signal, signal.SIGINT, signal.SIG_IGN)
    limit.timer = threading.Timer(seconds, interrupt)
    limit.timer.daemon = True
    limit.timer.start()
    resources.callback(limit.cancel)
