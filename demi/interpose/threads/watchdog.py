"""Stop threads that never wait, using a wall-clock watchdog.

A signal handler runs in the spinning thread, so it can switch away from that thread for good; no
exception is thrown that the program could catch. The watchdog uses wall time because a real blocking
call uses no CPU time. It works only in the main thread, and not if someone else has set an alarm.

One repeating alarm checks whether the same step is still running, so a step costs no system call.
Ctrl-C abandons the thread in the same way and is raised outside it.

A run with a stuck thread is repeated for recording, replay and minimization, so the stuck function is
remembered and gets less time in later runs. Threads that poll the clock in a loop are handled by
`Kernel.spins`.
"""

from __future__ import annotations

import atexit
import importlib
import os
import sys
import threading
import types
from collections.abc import Callable
from typing import Any

import greenlet

from demi.core.real_time import SLOWDOWN
from demi.interpose.python.call_sites import call_site, first_in_program, place_in_program, site_of
from demi.interpose.python.own_time import OwnTime
from demi.interpose.python.sandbox import must_end
from demi.interpose.threads.host import CURRENT, Task
from demi.interpose.threads.visits import VisitRecorder

_LEFT: list[Any] = []  # greenlets that cannot be ended; they stay suspended for ever
_signal: Any = importlib.import_module("_signal")  # `signal` wraps each call in enums
WALL_SECONDS = 3.0  # one step of a node; a healthy one takes a thousandth of that
TICK_SECONDS = 0.1
WAIT_TICKS = 10  # that an interrupt waits for the garbage collector, or for demi's own work
_IMPORT = 0.1  # of a tick counts while the program imports, which may take long the first time
_KNOWN = 0.1  # of its time is left to a function that has used all of it before
_SWITCH = __file__.replace("watchdog", "module_switch")
_PROFILER = VisitRecorder._note_call.__code__
_SIGNAL = _signal.SIGALRM
_REAL = _signal.ITIMER_REAL
_INTERRUPTS = _signal.SIGINT, _signal.SIGTERM, _signal.SIGHUP


class StuckError(Exception):
    """A thread never waits, because it loops or is blocked in a real call."""


class WallBudget:
    """A wall-time limit of `seconds` for one step, from `begin` to `end` or inside `with`.

    A thread that exceeds it is abandoned, and a failure of its host is recorded. Call `start_alarm`
    before the first step of a run.
    """

    __slots__ = ("_calls", "_outer", "_seconds", "_ticks")

    def __init__(self, seconds: float = WALL_SECONDS) -> None:
        """Set the wall-clock seconds that one step may take."""
        self._seconds = seconds * SLOWDOWN
        self._ticks = 0.0
        self._outer: WallBudget | None = None
        self._calls: list[types.CodeType] = []  # that were there at each tick, outermost first

    def begin(self) -> None:
        """Start timing a step."""
        self._ticks = 0.0
        _ALARM.step = self

    def end(self) -> None:
        """Stop timing the step."""
        _ALARM.step = None

    def __enter__(self) -> None:
        """Start the alarm and begin timing, remembering the enclosing budget."""
        start_alarm()
        self._outer = _ALARM.step
        self.begin()

    def __exit__(self, *_: object) -> None:
        """Stop timing this step, and return to the budget of the enclosing one."""
        _ALARM.step = self._outer

    def stop(self, frame: types.FrameType | None) -> None:
        """Abandon the running thread, because its step took too long."""
        _stop_running(frame)

    def tick(self, frame: types.FrameType | None) -> bool:
        """Count one tick of the alarm, and return whether the step has exceeded its limit."""
        calls = _calls(frame)
        if self._ticks:
            same = [old is new for old, new in zip(self._calls, calls, strict=False)]
            calls = calls[: [*same, False].index(False)]
        self._calls = calls
        imports = any(code.co_filename.startswith("<frozen importlib") for code in calls)
        self._ticks += (_IMPORT if imports else 1) * (_OWN_TIME.count(TICK_SECONDS) / TICK_SECONDS)
        known = not _ENDLESS.isdisjoint(calls)
        if (self._ticks - 1) * TICK_SECONDS < self._seconds * (_KNOWN if known else 1):
            return False
        _ENDLESS.update(calls[-1:])
        self._ticks = 0.0
        return True


_OWN_TIME = OwnTime()
_ENDLESS: set[types.CodeType] = set()  # functions that have used all the time of a step


def _calls(frame: types.FrameType | None) -> list[types.CodeType]:
    """Return the code objects on the stack, outermost first; keeping frames would keep objects alive."""
    found = []
    while frame is not None:
        found.append(frame.f_code)
        frame = frame.f_back
    return found[::-1]


class _Alarm:
    """The state of the process's single watchdog alarm.

    Attributes:
        step: The budget of the step that is running.
        before: The SIGALRM handler that was installed before ours.
        interrupted: For how many ticks a Ctrl-C has been pending, or None.
    """

    __slots__ = ("before", "interrupted", "main", "step")

    def __init__(self) -> None:
        self.main = threading.main_thread().ident
        self.step: WallBudget | None = None
        self.before: Any = None
        self.interrupted: int | None = None


_ALARM = _Alarm()


def _in_main() -> bool:
    """Return whether this is the main thread, the only one that can install signal handlers."""
    return threading.get_ident() == _ALARM.main


def start_alarm() -> None:
    """Start the watchdog's alarm, unless an alarm is already set.

    It also takes over Ctrl-C and similar signals, so that the program cannot catch them.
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
    """Remove the watchdog's signal handlers, once no world is running."""
    for number in _INTERRUPTS if _in_main() else ():
        if _signal.getsignal(number) is _interrupt:
            _signal.signal(number, _signal.default_int_handler)
    if _in_main() and _signal.getsignal(_SIGNAL) is _tick:
        _signal.setitimer(_REAL, 0)
        _signal.signal(_SIGNAL, _ALARM.before)
    if _ALARM.interrupted is not None:  # nobody ticks any more
        _ALARM.interrupted = None
        _signal.raise_signal(_signal.SIGINT)


def _hide_late_finalizers() -> None:
    """Hide the errors of a program's finalizers that call the runtime while Python dismantles it."""
    shown, runtime = sys.unraisablehook, os.path.dirname(os.path.dirname(__file__))

    def hook(unraisable: Any) -> None:  # It runs when the globals of modules are gone.
        last = unraisable.exc_traceback
        while last is not None and last.tb_next is not None:
            last = last.tb_next
        if last is None or not last.tb_frame.f_code.co_filename.startswith(runtime):
            shown(unraisable)

    sys.unraisablehook = hook


atexit.register(_hide_late_finalizers)
atexit.register(release_signals)  # an interpreter that ends has no handlers, and would be killed


def _tick(number: int, frame: types.FrameType | None) -> Any:
    """Handle SIGALRM: deliver a pending interrupt, and stop a step that has run too long."""
    if _ALARM.interrupted is not None:
        _interrupt(number, frame)
    step = _ALARM.step
    # After a switch out of the survey's profile function, Python would never call such a function again.
    is_in_profiler = any(code is _PROFILER for code in _calls(frame)[-2:]) if step else False
    if step is not None and not (is_in_profiler or must_end(frame)) and step.tick(frame):
        step.stop(frame)


def suspend() -> Callable[[], None]:
    """Pause the watchdog, and return the function that resumes it."""
    step = _ALARM.step
    _ALARM.step = None

    def resume() -> None:
        """Resume watching the step that was running when the watchdog was paused."""
        _ALARM.step = step

    return resume


def interrupt_now() -> None:
    """Raise the KeyboardInterrupt that was postponed until the end of a step, if any."""
    if _ALARM.interrupted is not None and CURRENT.host is None:
        _ALARM.interrupted = None
        raise KeyboardInterrupt


def _interrupt(number: int, frame: types.FrameType | None) -> None:
    """Handle Ctrl-C by abandoning the program's thread and raising KeyboardInterrupt in demi.

    During garbage collection or while a step begins or ends, it is postponed, because a guard or a
    node's modules would stay installed. It is then raised at the end of the step or at a later tick.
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
    """Abandon a thread that cannot be ended; it is never resumed."""
    task.done = True
    if task in task.host.tasks:
        task.host.tasks.remove(task)
    if task.host.modules is not None:
        task.host.modules.left_by(task)
    _LEFT.append(task.green)


def stop_running(why: str) -> None:
    """Abandon the running thread and record the reason `why`; do nothing outside a thread."""
    _stop_running(None, why)


def _stop_running(frame: types.FrameType | None, why: str = "never waits") -> None:
    """Record a StuckError for the running thread, abandon it, and switch back to the kernel."""
    task = CURRENT.task
    kernel = CURRENT.kernel
    if task is None or kernel is None or greenlet.getcurrent() is not task.green:
        return
    if frame is None:
        error = StuckError(f"thread {task.name} {why}; it was in {call_site(3)}")
    else:  # the wall clock chose the line: only where the thread began is the same in every run
        task.host.was_starved = len(task.host.tasks) > 1
        first = first_in_program(frame)
        began = site_of(first).rpartition(":")[0]
        error = StuckError(f"thread {task.name} {why}; it began in {began}")
        error.__traceback__ = types.TracebackType(None, first, 0, first.f_code.co_firstlineno)
        kernel.spun.append(f"thread {task.name} was stopped in {place_in_program(frame)}")
    kernel.failures.append((task.host, error))
    kernel.armings[task.key] = task.nth
    set_aside(task)
    greenlet.getcurrent().parent.switch()
