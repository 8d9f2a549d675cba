"""Stop the steps of asyncio hosts that never end.

The watchdog is an interval timer, which costs a step nothing. A step is interrupted only when
consecutive alarms find it still running, so a slow machine does not stop a run that makes progress.
All watchdogs of a process share one timer, which works in the main thread only. If a program catches
the interruption again and again, the process exits.

Minimizing such a run repeats it many times. So a loop that has already used up the limit once is
interrupted after a twentieth of it.
"""

from __future__ import annotations

import os
import signal
import sys
import threading
from collections.abc import Callable
from types import FrameType

from demi.interpose.asyncio.host import Stuck, program_site
from demi.interpose.python.own_time import OwnTime

TRACING_SECONDS = 0.08
TRACING_PERIODS = 3
"""How long a blocked step is traced at most, to find the loop in which it is. On a busy machine one period
can pass while the process does not run, and the few lines that were seen would then misname the loop."""
MAX_TRACED_LINES = 5000
MAX_INTERRUPTIONS = 3  # of one step, each after another wait
# bound before they are patched
_exit = os._exit
_write = os.write
_set_timer = signal.setitimer
KNOWN_LOOP_SHARE = 0.05  # of the limit
_endless_loops: set[str] = set()  # the first lines of the loops that have used up the limit
_active_watchdogs: list[Watchdog] = []  # the watchdogs that share the timer
_previous: list[
    Callable[[int, FrameType | None], object] | int | None
] = []  # what handled the signal before the first of them


class _LoopFinder:
    """Traces the functions on a stack, to name an endless loop by the same line in every run.

    An alarm meets a loop at any of its lines, or inside any function that it calls. The loop itself is
    in the outermost function that still executes lines, and begins at the first of these.

    Args:
        frame: The innermost frame of the stack.
        finished: Is called with the running frame once enough lines have been seen.
    """

    def __init__(self, frame: FrameType | None, finished: Callable[[FrameType], None]) -> None:
        """Start tracing the lines that `frame` and all of its callers execute."""
        self.site = ""
        """The first line of the loop, or "" if no line was executed, as in a blocking call."""
        self._finished = finished
        self._lines = 0
        self._first = (sys.maxsize, 0)  # its distance from the bottom of the stack, and its line
        self._outer_trace = sys.gettrace()
        frames = []
        while frame is not None:
            frames.append(frame)
            frame = frame.f_back
        self._depths = {frame: depth for depth, frame in enumerate(reversed(frames))}
        self._outer_traces = [frame.f_trace for frame in self._depths]
        for traced in frames:
            traced.f_trace = self._trace
        sys.settrace(lambda *_: None)

    def _trace(self, frame: FrameType, event: str, argument: object) -> None:
        """Note a line that one of the frames executes."""
        if event != "line" or frame not in self._depths:
            return
        if (position := (self._depths[frame], frame.f_lineno)) < self._first:
            self._first, self.site = position, program_site(frame)
        self._lines += 1
        if self._lines >= MAX_TRACED_LINES:
            self._finished(frame)

    def close(self) -> None:
        """Stop tracing."""
        sys.settrace(self._outer_trace)
        for frame, trace in zip(self._depths, self._outer_traces, strict=True):
            frame.f_trace = trace
        self._depths = {}


class Watchdog:
    """Uses SIGALRM to interrupt a step that blocks or loops forever, and to report a run that takes too
    much wall time.

    Args:
        seconds: A step is interrupted after between one and two times this long.
        run_seconds: How long a whole run may be busy.
        late: Is called once, with the current call site, when a run has taken longer.
    """

    def __init__(self, seconds: float, run_seconds: float, late: Callable[[str], None]) -> None:
        self.seconds = seconds
        self.running = False
        self.ticks = 0
        self.raised: Stuck | None = None
        """What has interrupted the running step. That is its failure, whatever the program makes of it."""
        self._run_seconds = run_seconds
        self._late = late
        self._seen = -1  # the step that the last alarm found running
        self._blocked = 0.0  # seconds for which alarms have found it
        self._own_time = OwnTime()
        self._stops = 0
        self._before = 0  # steps begun at the last alarm
        self._busy = 0.0  # seconds for which alarms have found this run at work
        self._is_late = False
        self._finder: _LoopFinder | None = None
        self._tracing_periods = 0

    def interval(self) -> float:
        """Return the seconds between two looks at the running step."""
        return self.seconds * KNOWN_LOOP_SHARE if _endless_loops else self.seconds

    def start(self) -> None:
        """Begin to watch a run, if this is the main thread."""
        self._busy, self._is_late, self._before = 0.0, False, self.ticks
        if self not in _active_watchdogs and threading.current_thread() is threading.main_thread():
            if not _active_watchdogs:
                _previous[:] = [signal.signal(signal.SIGALRM, _alarm)]
            _active_watchdogs.append(self)
            _set_alarm_interval()

    def start_after_fork(self) -> None:
        """Watch a run in a forked process, which does not inherit the timer."""
        self.start()
        _set_alarm_interval()

    def stop(self) -> None:
        """Stop watching, and restore the SIGALRM handler if this was the last watchdog."""
        self._end_tracing()
        if self in _active_watchdogs:
            _active_watchdogs.remove(self)
            _set_alarm_interval()
            if not _active_watchdogs:
                _endless_loops.clear()
                signal.signal(signal.SIGALRM, _previous.pop())

    def alarm(self, seconds: float, frame: FrameType | None) -> None:
        """Handle an alarm, some seconds after the previous one. Raise Stuck if the step is blocked."""
        if self._finder is not None:
            self._tracing_periods += 1
            if self._tracing_periods < TRACING_PERIODS:
                _set_timer(signal.ITIMER_REAL, min(seconds, TRACING_SECONDS), seconds)
            else:
                self._stop(frame)
            return
        own_seconds = self._own_time.count(seconds)
        if self.running or self.ticks != self._before:
            self._busy += own_seconds
        self._before = self.ticks
        if self._busy > self._run_seconds and not self._is_late:
            self._is_late = True
            self._late(program_site(frame) if self.running else "")
        if not self.running:
            self._seen = -1
        elif self._seen != self.ticks:
            self._seen = self.ticks
            self._blocked = 0.0
            self._stops = 0
        else:
            self._blocked += own_seconds
            if self._blocked >= self.interval():
                self._finder = _LoopFinder(frame, self._stop)
                self._tracing_periods = 0
                _set_timer(signal.ITIMER_REAL, min(seconds, TRACING_SECONDS), seconds)

    def _stop(self, frame: FrameType | None) -> None:
        """Interrupt a blocked step by raising Stuck, or exit if the program keeps catching that."""
        loop = self._end_tracing()
        site = loop or program_site(frame)
        if not self.running or self._seen != self.ticks:
            return  # The step has ended after all.
        if self._blocked < self.seconds and loop not in _endless_loops:
            return
        self._blocked = 0.0
        if loop:
            _endless_loops.add(loop)
            _set_alarm_interval()
        self._stops += 1
        if self._stops > MAX_INTERRUPTIONS:
            self._end(site)
        self.raised = Stuck(
            "Blocks",
            f"did not finish its step within {self.seconds:g} s: a blocking call or an endless loop;"
            " await, or run it in an executor",
            site,
        )
        raise self.raised

    def _end_tracing(self) -> str:
        """Stop tracing a blocked step, and return the first line of its loop, or "" without one."""
        finder = self._finder
        self._finder = None
        if finder is None:
            return ""
        finder.close()
        _set_alarm_interval()
        return finder.site

    def _end(self, place: str) -> None:
        """Print an error and exit the process, because a blocked step cannot be interrupted."""
        message = (
            f"demi: {place} never finishes its step, and catches every exception that would "
            "stop it; re-raise in `except BaseException`\n"
        )
        _write(2, message.encode())
        _exit(2)


def suspend() -> Callable[[], None]:
    """Pause all watchdogs, and return the function that resumes them."""
    running = [watch for watch in _active_watchdogs if watch.running]
    for watch in running:
        watch.running = False

    def resume() -> None:
        """Resume the watchdogs that were paused."""
        for watch in running:
            watch.running = True

    return resume


def _set_alarm_interval() -> None:
    """Set the timer to the shortest interval of all watchdogs, or switch it off."""
    seconds = min((watchdog.interval() for watchdog in _active_watchdogs), default=0.0)
    _set_timer(signal.ITIMER_REAL, seconds, seconds)


def _is_in_watchdog(frame: FrameType | None) -> bool:
    """Return whether a function of this module is on the stack that ends in a frame."""
    while frame is not None and frame.f_globals is not globals():
        frame = frame.f_back
    return frame is not None


def _alarm(number: int, frame: FrameType | None) -> None:
    """Handle SIGALRM by letting every active watchdog check its step."""
    if _is_in_watchdog(frame):
        return  # Its state may be half changed, and the timer repeats.
    seconds = min((watchdog.interval() for watchdog in _active_watchdogs), default=0.0)
    # A watchdog whose step is running may raise, so it comes last.
    for watchdog in sorted(_active_watchdogs, key=lambda watchdog: watchdog.running):
        watchdog.alarm(seconds, frame)
