"""Going from place to place in a run of Python nodes: each visit is a process, forked before the run.

The target is built once, and its run costs next to nothing, so nothing is ever undone: a
visit ends with the place that comes next, and whatever was changed or broken in it is gone.

Not here: what is typed there (`prompt.py`).
"""

from __future__ import annotations

import bdb
import fcntl
import os
import signal
import sys
import traceback
from collections.abc import Callable, Sequence
from typing import NoReturn

import msgspec

from demi.core.errors import DemiError, TargetError
from demi.debugger.program import ProgramFiles
from demi.debugger.prompt import LinePlace, StepDebugger
from demi.debugger.tracing import Tracing
from demi.debugger.visits import title
from demi.interpose.python.inspection import Inside
from demi.scheduler.execute import Subject
from demi.scheduler.replay import Divergence, replay
from demi.scheduler.workers import RemoteError
from demi.trace.model import Trace

_exit, _write = os._exit, os.write  # the real ones: the substitutes are for programs
DESCRIPTOR = 200  # of our pipe: what a program opens has the same numbers as in the recorded run
HISTORY_MAX = 100  # lines of the prompt that the next visit knows


class Breakpoint(msgspec.Struct, frozen=True):
    """nth: stop there from this time on.  condition: an expression, "" for none."""

    file: str
    line: int
    nth: int = 1
    condition: str = ""


class DebuggerVisit(msgspec.Struct, frozen=True, tag=True):
    """What a visit begins with.  line: see `LinePlace`; None: from the beginning to a breakpoint.

    before: the line before that one, as `back` means it.  lenient: leave out what cannot happen.
    wide: in installed packages as well.  typed: all that follows; None: somebody types.  history: of that.
    out: the descriptor on which the prompt is.  first: where the first visit stopped, and at which node.
    """

    step: int
    line: int | None
    node: str
    breakpoints: tuple[Breakpoint, ...] = ()
    before: bool = False
    lenient: bool = False
    wide: bool = False
    typed: tuple[str, ...] | None = None
    history: tuple[str, ...] = ()
    out: int = 1
    first: tuple[LinePlace, str] | None = None


class VisitEnd(msgspec.Struct, frozen=True, tag=True):
    """How the run went that somebody looked at.  left: before its end, and the rest says nothing.

    violation: its fingerprint.  divergence: where it left the record.  changed: something was evaluated at
    the prompt, which may have changed it.  absent: events that could not happen then.  stopped: did it?
    """

    left: bool = False
    violation: str = ""
    divergence: Divergence | None = None
    changed: bool = False
    absent: int = 0
    stopped: bool = True


class VisitFailed(msgspec.Struct, frozen=True, tag=True):
    """An error ended the visit: one that names its remedy, or a defect with its traceback."""

    what: str
    where: str = ""
    remedy: str = ""
    error: str = ""
    traceback: str = ""


def debug(subject: Subject, trace: Trace, nodes: Inside, going: DebuggerVisit) -> VisitEnd:
    """Until the user leaves, or goes on to the end of the run.

    Raises TargetError for what the target did wrong there, RemoteError for a defect.
    """
    while True:
        said = _in_a_fork(lambda say, going=going: _Visiting(subject, trace, nodes, going, say))  # type: ignore[misc]
        if isinstance(said, VisitEnd):
            return said
        going = said


Said = DebuggerVisit | VisitEnd | VisitFailed
Say = Callable[[Said], NoReturn]
"""Ends a visit with what comes next."""


def _in_a_fork(visiting: Callable[[Say], _Visiting]) -> DebuggerVisit | VisitEnd:
    """What a visit came to.  It has the terminal, and Ctrl-C is its own, until it ends."""
    reader, writer = os.pipe()
    sys.stdout.flush()
    before = signal.signal(signal.SIGINT, signal.SIG_IGN)
    child = os.fork()
    if not child:
        above = fcntl.fcntl(writer, fcntl.F_DUPFD_CLOEXEC, DESCRIPTOR)
        os.close(reader)
        os.close(writer)

        def say(told: Said) -> NoReturn:
            _write(above, msgspec.json.encode(told))
            _exit(0)

        try:
            signal.signal(signal.SIGINT, signal.default_int_handler)
            say(visiting(say).run())
        except DemiError as error:
            say(VisitFailed(error.what, error.where, error.remedy))
        except BaseException as error:
            say(
                VisitFailed(
                    str(error), error=type(error).__name__, traceback=traceback.format_exc()
                )
            )
    os.close(writer)
    try:
        with os.fdopen(reader, "rb") as pipe:
            said = pipe.read()
        _, status = os.waitpid(child, 0)
    finally:
        signal.signal(signal.SIGINT, before)
    if not said:
        code = os.waitstatus_to_exitcode(status)
        raise TargetError(
            f"the process that runs the program has ended: exit code {code}",
            remedy="stop before that step, with --at",
        )
    kind: type[Said] = Said  # type: ignore[assignment]
    told = msgspec.json.decode(said, type=kind)
    if not isinstance(told, VisitFailed):
        return told
    if told.traceback:
        raise RemoteError(told.error, told.what, told.traceback)
    raise TargetError(told.what, where=told.where, remedy=told.remedy)


class _Visiting:
    """One visit."""

    def __init__(
        self, subject: Subject, trace: Trace, nodes: Inside, going: DebuggerVisit, say: Say
    ) -> None:
        self._subject, self._trace, self._going, self._say = subject, trace, going, say
        self._now = 0
        files = ProgramFiles(subject.target, nodes, going.wide)
        self._debugger = debugger = StepDebugger(
            files, nodes, subject.world.names, lambda: title(trace, self._now), self._go,
            lambda place: self._go(place, before=True), lambda: self._go(*self._first),
            lambda: say(VisitEnd(left=True)), going.typed, going.out,
        )  # fmt: skip
        for one in going.breakpoints:
            debugger.set_break(one.file, one.line, cond=one.condition or None)
            debugger.get_breaks(one.file, one.line)[-1].ignore = one.nth - 1
        debugger.reset()
        debugger.set_continue()
        debugger.searching = going.before
        debugger.armed = going.before or going.line is None  # on the way to a place, nothing stops
        _remember(going.history)
        self._tracing = Tracing(lambda code: files.has(code.co_filename), debugger.trace_dispatch)

    def run(self) -> VisitEnd:
        debugger = self._debugger
        seen = replay(
            self._subject, self._trace, before=self._before, after=self._after,
            changed=lambda: self._going.lenient or debugger.evaluated,
        )  # fmt: skip
        self._tracing.end()
        found = seen.outcome.violation
        return VisitEnd(
            violation=found.fingerprint if found else "",
            divergence=seen.divergence,
            changed=debugger.evaluated,
            absent=len(seen.absent),
            stopped=debugger.stopped,
        )

    def _before(self, step: int) -> None:
        self._now, going, names = step, self._going, self._subject.world.names
        here = step == going.step and not self._debugger.stopped
        if here and going.line == 0 and going.before:
            past = self._debugger.past
            self._go(past[-1].place if past else LinePlace(1, 1))
        if here and going.line == 0:
            node = names.index(going.node)
            self._debugger.enter(step, node)
            self._debugger.rest_at(node)
        whose = self._trace.entries[step - 1].name.node
        self._debugger.enter(
            step, names.index(whose) if whose in names else -1, (here and going.line) or 0
        )
        if self._debugger.armed:
            self._tracing.begin()

    def _after(self, step: int) -> None:
        self._tracing.rest()
        going = self._going
        if step != going.step or self._debugger.stopped or going.line is None:
            return
        if not going.wide and not self._subject.target.code:
            self._say(msgspec.structs.replace(going, wide=True))
        else:  # nothing of the program runs in this step
            self._say(msgspec.structs.replace(going, line=0, wide=False))

    @property
    def _first(self) -> tuple[LinePlace, str]:
        return self._going.first or self._debugger.first

    def _go(self, place: LinePlace, node: str = "", before: bool = False) -> None:
        if not 1 <= place.step <= len(self._trace):
            self._debugger.error(f"the trace has steps 1 to {len(self._trace)}")
            return
        points = tuple(
            Breakpoint(one.file, one.line, 1, one.cond or "")
            for one in bdb.Breakpoint.bpbynumber
            if one is not None
        )
        given = self._debugger.typed.given
        self._say(
            msgspec.structs.replace(
                self._going, step=place.step, line=place.line, breakpoints=points, before=before,
                node=node or self._trace.entries[place.step - 1].name.node or self._going.node,
                first=self._first, typed=None if given is None else tuple(given), history=_history(),
            )
        )  # fmt: skip


def _history() -> tuple[str, ...]:
    try:
        import readline
    except ImportError:  # a Python without it
        return ()
    last = readline.get_current_history_length()
    lines = [readline.get_history_item(n) for n in range(max(1, last - HISTORY_MAX + 1), last + 1)]
    return tuple(line for line in lines if line)


def _remember(lines: Sequence[str]) -> None:
    if lines:
        import readline

        readline.clear_history()
        for line in lines:
            readline.add_history(line)
