"""The watchdog: a thread that never waits is stopped after some wall time and left where it is.

A signal handler runs in the thread that spins, so it can switch away from it for good;
nothing is thrown, and so nothing the program catches can keep us.

Wall time, because a real call that blocks uses no other; only where signals exist and in the main thread.
One alarm ticks from the first run until all worlds are closed and looks whether a step is still the same one,
so a step costs no system call; an alarm of somebody else is left alone, and then there is no watchdog.  An
interrupt (Ctrl-C) leaves the thread in the same way and is raised outside of it.

A run that showed such a thread is made again to be recorded, replayed and minimized.  So the function whose
call lasted from the first tick to the last is remembered, and the next time it has less time.

Not here: threads that read the clock in a loop, which are made to wait (`Kernel.spins`).
"""

from __future__ import annotations

import atexit
import importlib
import threading
import types
from collections.abc import Callable
from typing import Any

import greenlet

from demi.interpose.python.call_sites import call_site, first_in_program, place_in_program, site_of
from demi.interpose.python.sandbox import must_end
from demi.interpose.threads.host import CURRENT, Task

_LEFT: list[Any] = []  # greenlets that cannot be ended; they stay suspended for ever
_signal: Any = importlib.import_module("_signal")  # `signal` wraps each call in enums
WALL_SECONDS = 3.0  # one step of a node; a healthy one takes a thousandth of that
TICK_SECONDS = 0.1
WAIT_TICKS = 10  # that an interrupt waits for the garbage collector, or for demi's own work
_IMPORT = 0.1  # of a tick counts while the program imports, which may take long the first time
_KNOWN = 0.1  # of its time is left to a function that has used all of it before
_SWITCH = __file__.replace("watchdog", "module_switch")
_SIGNAL, _REAL = _signal.SIGALRM, _signal.ITIMER_REAL
_INTERRUPTS = _signal.SIGINT, _signal.SIGTERM, _signal.SIGHUP


class StuckError(Exception):
    """A thread never waits: it loops, or is in a real call that blocks."""


class WallBudget:
    """Between `begin` and `end` (or inside `with`) is a step of intercepted threads.

    A thread that takes longer is set aside, and the failure noted at the kernel as its host's.
    seconds: of wall time that a step may take.  Call `start_alarm` before the first step of a run.
    """

    __slots__ = ("_calls", "_outer", "_seconds", "_ticks")

    def __init__(self, seconds: float = WALL_SECONDS) -> None:
        self._seconds = seconds
        self._ticks = 0.0
        self._outer: WallBudget | None = None
        self._calls: list[types.CodeType] = []  # that were there at each tick, outermost first

    def begin(self) -> None:
        self._ticks = 0.0
        _ALARM.step = self

    def end(self) -> None:
        _ALARM.step = None

    def __enter__(self) -> None:
        start_alarm()
        self._outer = _ALARM.step
        self.begin()

    def __exit__(self, *_: object) -> None:
        _ALARM.step = self._outer

    def stop(self, frame: types.FrameType | None) -> None:
        """It took too long."""
        _stop_running(frame)

    def tick(self, frame: types.FrameType | None) -> bool:
        """Some time has passed; is it too long?"""
        calls = _calls(frame)
        if self._ticks:
            same = [old is new for old, new in zip(self._calls, calls, strict=False)]
            calls = calls[: [*same, False].index(False)]
        self._calls = calls
        imports = any(code.co_filename.startswith("<frozen importlib") for code in calls)
        self._ticks += _IMPORT if imports else 1
        known = not _ENDLESS.isdisjoint(calls)
        if (self._ticks - 1) * TICK_SECONDS < self._seconds * (_KNOWN if known else 1):
            return False
        _ENDLESS.update(calls[-1:])
        self._ticks = 0.0
        return True


_ENDLESS: set[types.CodeType] = set()  # functions that have used all the time of a step


def _calls(frame: types.FrameType | None) -> list[types.CodeType]:
    """The functions that run, outermost first; a frame that is kept would keep the program's objects."""
    found = []
    while frame is not None:
        found.append(frame.f_code)
        frame = frame.f_back
    return found[::-1]


class _Alarm:
    """The one alarm of the process.  step: the one that runs.  before: the handler in place before ours.

    interrupted: since how many ticks an interrupt waits; None without one.
    """

    __slots__ = ("before", "interrupted", "main", "step")

    def __init__(self) -> None:
        self.main = threading.main_thread().ident
        self.step: WallBudget | None = None
        self.before: Any = None
        self.interrupted: int | None = None


_ALARM = _Alarm()


def _in_main() -> bool:
    """Signals have handlers in the main thread only."""
    return threading.get_ident() == _ALARM.main


def start_alarm() -> None:
    """Let it tick, unless it does or is somebody else's.

    Ctrl-C, and what the command line treats as such, must not be the program's to catch.
    """
    if not _in_main():
        return
    for number in _INTERRUPTS:
        if _signal.getsignal(number) is _signal.default_int_handler:
            _signal.signal(number, _interrupt)
    if not _signal.getitimer(_REAL)[0]:
        handler = _signal.signal(_SIGNAL, _tick)
        if handler is not _tick:
            _ALARM.before = handler
        _signal.setitimer(_REAL, TICK_SECONDS, TICK_SECONDS)


def release_signals() -> None:
    """No world runs any more: take the handlers away that are ours."""
    for number in _INTERRUPTS if _in_main() else ():
        if _signal.getsignal(number) is _interrupt:
            _signal.signal(number, _signal.default_int_handler)
    if _in_main() and _signal.getsignal(_SIGNAL) is _tick:
        _signal.setitimer(_REAL, 0)
        _signal.signal(_SIGNAL, _ALARM.before)
    if _ALARM.interrupted is not None:  # nobody ticks any more
        _ALARM.interrupted = None
        _signal.raise_signal(_signal.SIGINT)


atexit.register(release_signals)  # an interpreter that ends has no handlers, and would be killed


def _tick(number: int, frame: types.FrameType | None) -> Any:
    if _ALARM.interrupted is not None:
        _interrupt(number, frame)
    step = _ALARM.step
    if step is not None and not must_end(frame) and step.tick(frame):
        step.stop(frame)


def suspend() -> Callable[[], None]:
    """No step is watched until what this returns is called."""
    step, _ALARM.step = _ALARM.step, None

    def go_on() -> None:
        _ALARM.step = step

    return go_on


def interrupt_now() -> None:
    """A step has ended: raise the KeyboardInterrupt that has waited for that."""
    if _ALARM.interrupted is not None and CURRENT.host is None:
        _ALARM.interrupted = None
        raise KeyboardInterrupt


def _interrupt(number: int, frame: types.FrameType | None) -> None:
    """Raise KeyboardInterrupt in whoever runs the program; its thread is left where it is.

    Not while garbage is collected, nor where demi begins or ends a step, since half of that would stay in
    force (a guard, a node's modules).  The end of the step has it then, or a tick if that takes long.
    """
    task = CURRENT.task
    running = greenlet.getcurrent()
    in_thread = task is not None and running is task.green
    waited = _ALARM.interrupted or 0
    switching = frame is not None and frame.f_code.co_filename == _SWITCH
    busy = must_end(frame) or switching or (CURRENT.host is not None and not in_thread)
    if busy and waited < WAIT_TICKS and _signal.getsignal(_SIGNAL) is _tick:
        _ALARM.interrupted = waited + 1
        return
    _ALARM.interrupted = None
    if task is None or not in_thread or running.parent is None:
        raise KeyboardInterrupt
    set_aside(task)
    running.parent.throw(KeyboardInterrupt)


def set_aside(task: Task) -> None:
    """Leave a thread where it is, for ever: it cannot be ended."""
    task.done = True
    if task in task.host.tasks:
        task.host.tasks.remove(task)
    if task.host.modules is not None:
        task.host.modules.left_by(task)
    _LEFT.append(task.green)


def stop_running(why: str) -> None:
    """The running thread is set aside, for a reason that its holder knows; outside of one, nothing."""
    _stop_running(None, why)


def _stop_running(frame: types.FrameType | None, why: str = "never waits") -> None:
    task, kernel = CURRENT.task, CURRENT.kernel
    if task is None or kernel is None or greenlet.getcurrent() is not task.green:
        return
    if frame is None:
        error = StuckError(f"thread {task.name} {why}; it was in {call_site(3)}")
    else:  # the wall clock chose the line: only where the thread began is the same in every run
        first = first_in_program(frame)
        began = site_of(first).rpartition(":")[0]
        error = StuckError(f"thread {task.name} {why}; it began in {began}")
        error.__traceback__ = types.TracebackType(None, first, 0, first.f_code.co_firstlineno)
        kernel.spun.append(f"thread {task.name} was stopped in {place_in_program(frame)}")
    kernel.failures.append((task.host, error))
    kernel.armings[task.key] = task.nth
    set_aside(task)
    greenlet.getcurrent().parent.switch()
