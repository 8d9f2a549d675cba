"""Let a command show progress while an application is imported, migrated and started.

That takes many seconds for a large application, and no code of demi's runs meanwhile. So a timer of CPU time
interrupts the application, whose own clocks and timers are simulated.
"""

from __future__ import annotations

import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import count

FIRST_CPU_SECONDS, LATER_CPU_SECONDS = 2, 4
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


@contextmanager
def reporting_start() -> Iterator[None]:
    """Surround the start of an application."""
    is_main_thread = threading.current_thread() is threading.main_thread()
    is_signal_free = signal.getsignal(signal.SIGVTALRM) == signal.SIG_DFL  # A profiler may use it.
    if not (_listeners and is_main_thread and is_signal_free):
        yield
        return
    listener, seconds = _listeners[-1], count(FIRST_CPU_SECONDS, LATER_CPU_SECONDS)
    signal.signal(signal.SIGVTALRM, lambda *_: listener(next(seconds)))
    signal.setitimer(signal.ITIMER_VIRTUAL, FIRST_CPU_SECONDS, LATER_CPU_SECONDS)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        signal.signal(signal.SIGVTALRM, signal.SIG_DFL)
