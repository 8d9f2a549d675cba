"""The substitute for `signal`: what a program sends to itself, and its alarm clock.

As in CPython, a handler runs in the main thread, which it interrupts where that waits; if the handler
raises, the wait ends with the exception, and otherwise it goes on for the rest of its time (PEP 475).

An alarm is a waiting thread, `alarm`, so it is an event like every other wait that ends by time.  Not
here: signals from outside, which are the hunt's faults.
"""

from __future__ import annotations

import math
import signal as real_signal
import types
from functools import partial
from typing import Any

from demi.interpose.threads.host import CURRENT, Task, ThreadHost, here
from demi.interpose.threads.kernel import kernel

_SIGNAL = "a signal"


def end_program(how: str) -> None:
    """The whole process is over: nothing of it runs any more, and whoever holds it is told."""
    if CURRENT.task is None:
        raise SystemExit(how)
    here().ended = how
    kernel().block(None, "nothing: its process is over")


def _wait_for_signal(numbers: Any = ()) -> int:
    """`signal.sigwait` and `pause`: whatever comes first ends them."""
    kernel().block(None, _SIGNAL)
    return here().signal


def signals_itself(number: int, *, to: int | None = None) -> None:
    """A signal from a program to itself: to a thread that waits for one, or else to its handler.

    to: the thread that gets it.  The kernel disturbs no other one, so the main thread calls the handler
    once it wakes by itself.  None: the process, which is its main thread.
    """
    host = here()
    waits = [task for task in host.tasks if task.waits == _SIGNAL and not task.ready]
    if waits and number:
        host.signal = int(number)
        kernel().wake(waits[0])
        return
    handler = host.handlers.get(int(number), real_signal.SIG_DFL)
    if callable(handler) and not isinstance(handler, real_signal.Handlers):
        main = _main(host)
        if main is None or main is CURRENT.task or host.machine.lax:
            handler(number, None)
        else:
            wakes = to is None or to == main.ident
            kernel().interrupt(main, partial(handler, int(number), None), wakes=wakes)
    elif number and handler is not real_signal.SIG_IGN:
        end_program(f"signal {int(number)}")


def _raise_signal(number: int) -> None:
    task = CURRENT.task
    signals_itself(number, to=None if task is None else task.ident)


def _main(host: ThreadHost) -> Task | None:
    """The main thread, if it has not ended."""
    return next((task for task in host.tasks if task.ident == host.main_ident), None)


class AlarmClock:
    """`ITIMER_REAL` of a program.  at: when it rings, by its node's clock; every: seconds between rings."""

    def __init__(self) -> None:
        self.at: float | None = None
        self.every = 0.0
        self.changed: list[Task] = []  # the thread that waits for it
        self.waits = False

    def set(self, seconds: float, every: float) -> tuple[float, float]:
        """Ring in so many seconds, 0: never; returns what `left` did."""
        before, threads = self.left(), kernel()
        self.at, self.every = (threads.now(here()) + seconds if seconds else None), every
        if self.waits:
            threads.notify(self.changed)
        elif seconds:
            self.waits = True
            threads.spawn(here(), self._ring, name="alarm")
        return before

    def left(self) -> tuple[float, float]:
        """(seconds until it rings or 0.0, seconds between rings)."""
        if self.at is None:
            return 0.0, 0.0
        return max(self.at - kernel().now(here()), 0.0), self.every

    def _ring(self) -> None:
        threads, host = kernel(), here()
        while self.at is not None:
            if self.at > threads.now(host):
                threads.watch([self.changed], self.at - threads.now(host), "its alarm")
                continue
            self.at = self.at + self.every if self.every else None
            signals_itself(real_signal.SIGALRM)
        self.waits = False


def _alarm() -> AlarmClock:
    host = here()
    found: AlarmClock = host.alarm or AlarmClock()
    host.alarm = found
    return found


def _rings_in(seconds: int) -> int:
    """`signal.alarm`."""
    if here().machine.lax:
        return 0
    return math.ceil(_alarm().set(seconds, 0.0)[0])


def _set_timer(which: int, seconds: float, interval: float = 0.0) -> tuple[float, float]:
    """`signal.setitimer`.  Those for processor time never ring: a program takes none of its node's time."""
    if which != real_signal.ITIMER_REAL or here().machine.lax:
        return 0.0, 0.0
    if seconds < 0 or interval < 0:
        raise real_signal.ItimerError(22, "Invalid argument")
    return _alarm().set(seconds, interval)


def _timer(which: int) -> tuple[float, float]:
    return _alarm().left() if which == real_signal.ITIMER_REAL else (0.0, 0.0)


def _signal(number: int, handler: Any) -> Any:
    before = here().handlers.get(int(number), real_signal.SIG_DFL)
    here().handlers[int(number)] = handler
    return before


def signal_module() -> types.ModuleType:
    """The substitute for `signal`: handlers are kept and called by whoever holds the program."""
    module = types.ModuleType("signal", real_signal.__doc__)
    vars(module).update(vars(real_signal))
    vars(module).update(
        signal=_signal,
        getsignal=lambda number: here().handlers.get(int(number), real_signal.SIG_DFL),
        set_wakeup_fd=lambda fd, **kwargs: -1,
        siginterrupt=lambda number, flag: None,
        raise_signal=_raise_signal,
        pthread_kill=lambda thread, number: signals_itself(number, to=thread),
        pause=_wait_for_signal,
        sigwait=_wait_for_signal,
        pthread_sigmask=lambda how, mask: set(),
        alarm=_rings_in,
        setitimer=_set_timer,
        getitimer=_timer,
    )
    return module
