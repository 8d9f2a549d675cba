"""Let a command show progress and keep its time limit while an application is imported and started.

That takes many seconds for a large application, and no code of demi's runs meanwhile. So a timer of CPU time
interrupts the application, whose own clocks and timers are simulated.
"""

from __future__ import annotations

import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import count
from time import monotonic

from demi.core.errors import DemiError, ExitCode

FIRST_CPU_SECONDS = 2
LATER_CPU_SECONDS = 4
Listener = Callable[[int], None]
"""Takes the CPU seconds of the start so far. It is called while the standard library is simulated."""
_listeners: list[Listener] = []


@contextmanager
def listening_to_starts(listener: Listener) -> Iterator[None]:
    """Report the progress of every slow start inside this context."""
    _listeners.append(listener)
    try:
        yield
    finally:
        _listeners.remove(listener)


class SlowStartError(DemiError):
    """The time limit ran out before the application had started."""

    exit_code = ExitCode.NOTHING


@contextmanager
def limiting_starts(seconds: float) -> Iterator[None]:
    """Raise SlowStartError if a start inside this context is still going on after so long; 0 is no limit."""
    # this reference is not replaced by the simulated clock
    clock = monotonic
    is_late = False
    deadline = clock() + seconds

    def check(cpu_seconds: int) -> None:
        """Interrupt the start with KeyboardInterrupt once its deadline has passed."""
        nonlocal is_late
        if seconds and clock() > deadline:
            is_late = True
            raise KeyboardInterrupt  # neither the application nor the runtime swallows this

    try:
        with listening_to_starts(check):
            yield
    except KeyboardInterrupt:
        if not is_late:
            raise
        raise SlowStartError(
            f"the application had not started when the time limit of {seconds:g} s ran out",
            remedy="allow more time with --max-time",
        ) from None


@contextmanager
def reporting_start() -> Iterator[None]:
    """Return a context around an application's start that reports its progress to the listeners."""
    is_main_thread = threading.current_thread() is threading.main_thread()
    is_signal_free = signal.getsignal(signal.SIGVTALRM) == signal.SIG_DFL  # A profiler may use it.
    if not (_listeners and is_main_thread and is_signal_free):
        yield
        return
    ticks = count(FIRST_CPU_SECONDS, LATER_CPU_SECONDS)

    def notify(*_: object) -> None:
        """Report the CPU time of the start so far to all listeners."""
        cpu_seconds = next(ticks)
        for listener in _listeners:
            listener(cpu_seconds)

    signal.signal(signal.SIGVTALRM, notify)
    signal.setitimer(signal.ITIMER_VIRTUAL, FIRST_CPU_SECONDS, LATER_CPU_SECONDS)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        signal.signal(signal.SIGVTALRM, signal.SIG_DFL)
