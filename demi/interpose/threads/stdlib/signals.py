"""Replace `signal`: the signals that a program sends to itself, and its alarms.

As in CPython, a handler runs in the main thread and interrupts its wait. If the handler raises, the
wait ends with that exception; otherwise it continues for the remaining time (PEP 475). An alarm is a
thread named `alarm`, so it is a timer event like any other timed wait.
"""

from __future__ import annotations

import math
import signal as real_signal
import types
from functools import partial
from typing import Any

from demi.interpose.threads.host import CURRENT, Task, here
from demi.interpose.threads.kernel import kernel

_SIGNAL = "a signal"


def end_program(how: str) -> None:
    """End the node's whole process. how: the reason, such as `signal 15`."""
    if CURRENT.task is None:
        raise SystemExit(how)
    here().ended = how
    kernel().block(None, "nothing: its process is over")


def _wait_for_signal(numbers: object = ()) -> int:
    """Implement `signal.sigwait` and `signal.pause`, which return on any signal."""
    kernel().block(None, _SIGNAL)
    return here().signal


def signals_itself(number: int, *, to: int | None = None) -> None:
    """Deliver a signal that a program sends to itself, to a waiting thread or to its handler.

    to: the thread that receives it; None for the process. A signal for another thread does not wake
    the main thread, which then calls the handler only when it wakes for another reason.
    """
    host = here()
    waits = [task for task in host.tasks if task.waits == _SIGNAL and not task.ready]
    if waits and number:
        host.signal = int(number)
        kernel().wake(waits[0])
        return
    handler = _handler_of(number)
    if handler is real_signal.default_int_handler and kernel().network is not None:
        handler = _raise_keyboard_interrupt
    if callable(handler) and not isinstance(handler, real_signal.Handlers):
        main = host.main_thread()
        if main is None and handler is _raise_keyboard_interrupt:
            end_program(f"signal {int(number)}")
        elif main is None or main is CURRENT.task:
            handler(number, None)
        else:
            wakes = to is None or to == main.ident
            kernel().interrupt(main, partial(handler, int(number), None), wakes=wakes)
    elif number and handler is not real_signal.SIG_IGN:
        end_program(f"signal {int(number)}")


def _handler_of(number: int) -> Any:
    """Implement `signal.getsignal`."""
    has_default = number == real_signal.SIGINT and kernel().network is not None
    default = real_signal.default_int_handler if has_default else real_signal.SIG_DFL
    return here().handlers.get(int(number), default)


def _raise_keyboard_interrupt(number: int, frame: object) -> None:
    """Handle SIGINT as Python does. If nothing catches the exception, the program ends by the signal."""
    error = here().interruption = KeyboardInterrupt()
    raise error


def interrupt_main(number: int = real_signal.SIGINT) -> None:
    """Implement `_thread.interrupt_main`, which does not end a wait of the main thread."""
    if callable(_handler_of(number)):
        _raise_signal(number)


def _raise_signal(number: int) -> None:
    """Implement `signal.raise_signal`."""
    task = CURRENT.task
    signals_itself(number, to=None if task is None else task.ident)


class AlarmClock:
    """A program's `ITIMER_REAL`. It expires at the time `at`, and then `every` so many seconds."""

    def __init__(self) -> None:
        self.at: float | None = None
        self.every = 0.0
        self.changed: list[Task] = []  # the thread that waits for it
        self.waits = False

    def set(self, seconds: float, every: float) -> tuple[float, float]:
        """Set the timer, or stop it if `seconds` is 0. Return its previous setting."""
        before = self.left()
        threads = kernel()
        self.at = threads.now(here()) + seconds if seconds else None
        self.every = every
        if self.waits:
            threads.notify(self.changed)
        elif seconds:
            self.waits = True
            threads.spawn(here(), self._expire, name="alarm")
        return before

    def left(self) -> tuple[float, float]:
        """Return the seconds until it expires (0.0 if it is off) and its interval."""
        if self.at is None:
            return 0.0, 0.0
        return max(self.at - kernel().now(here()), 0.0), self.every

    def _expire(self) -> None:
        """Send SIGALRM whenever the timer expires; this runs as a thread of the node."""
        threads = kernel()
        host = here()
        while self.at is not None:
            if self.at > threads.now(host):
                threads.watch([self.changed], self.at - threads.now(host), "its alarm")
                continue
            self.at = self.at + self.every if self.every else None
            signals_itself(real_signal.SIGALRM)
        self.waits = False


def _alarm() -> AlarmClock:
    """Return the running node's interval timer, creating it on first use."""
    host = here()
    clock: AlarmClock = host.alarm or AlarmClock()
    host.alarm = clock
    return clock


def _set_alarm(seconds: int) -> int:
    """Implement `signal.alarm`."""
    return math.ceil(_alarm().set(seconds, 0.0)[0])


def _set_timer(which: int, seconds: float, interval: float = 0.0) -> tuple[float, float]:
    """Implement `signal.setitimer`. Timers of CPU time never expire, as programs use none."""
    if which != real_signal.ITIMER_REAL:
        return 0.0, 0.0
    if seconds < 0 or interval < 0:
        raise real_signal.ItimerError(22, "Invalid argument")
    return _alarm().set(seconds, interval)


def _get_timer(which: int) -> tuple[float, float]:
    """Implement `signal.getitimer`."""
    return _alarm().left() if which == real_signal.ITIMER_REAL else (0.0, 0.0)


def _signal(number: int, handler: object) -> object:
    """Implement `signal.signal`."""
    before = _handler_of(number)
    here().handlers[int(number)] = handler
    return before


def signal_module() -> types.ModuleType:
    """Return a node's replacement for `signal`."""
    module = types.ModuleType("signal", real_signal.__doc__)
    vars(module).update(vars(real_signal))
    vars(module).update(
        signal=_signal,
        getsignal=_handler_of,
        set_wakeup_fd=lambda fd, **kwargs: -1,
        siginterrupt=lambda number, flag: None,
        raise_signal=_raise_signal,
        pthread_kill=lambda thread, number: signals_itself(number, to=thread),
        pause=_wait_for_signal,
        sigwait=_wait_for_signal,
        pthread_sigmask=lambda how, mask: set(),
        alarm=_set_alarm,
        setitimer=_set_timer,
        getitimer=_get_timer,
    )
    return module
