"""Move between the moments of a run of in-process Python nodes. `prompt.py` handles the commands.

Each *visit* replays the run in a process that is forked after the target has been built. A visit ends by
naming the moment to visit next, so nothing ever has to be undone, and whatever the user has changed is
gone.
"""

from __future__ import annotations

import bdb
import fcntl
import os
import posix
import signal
import sys
import traceback
from collections.abc import Callable, Sequence
from functools import partial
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

# Those of `os` may already be a program's substitutes.
_exit = posix._exit
_write = posix.write
DESCRIPTOR = 200  # of our pipe: what a program opens has the same numbers as in the recorded run
HISTORY_MAX = 100  # lines of the prompt that the next visit knows


class Breakpoint(msgspec.Struct, frozen=True):
    """A breakpoint that stops from its `nth` hit on, if its `condition` is empty or true."""

    file: str
    line: int
    nth: int = 1
    condition: str = ""


class DebuggerVisit(msgspec.Struct, frozen=True, tag=True):
    """Where one replay under the debugger stops, with the breakpoints and history carried over to it.

    Attributes:
        step: The step to stop in.
        line: The line to stop at, as in `LinePlace`, or None to run to a breakpoint.
        node: The node to inspect.
        breakpoints: The user's breakpoints.
        before: Stop at the line before that one, as `back` defines it.
        lenient: Skip events that cannot happen.
        wide: Also stop in installed packages.
        typed: The remaining commands, or None to read them from the user.
        history: The history of the prompt.
        out: The descriptor to print to.
        first: The moment and the node at which the first visit has stopped.
        goal: The line of the step to stop at, if the step reaches it. Its file is named as in a trace.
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
    goal: Breakpoint | None = None


class VisitEnd(msgspec.Struct, frozen=True, tag=True):
    """How a debugging session has ended.

    Attributes:
        left: The user has quit before the end of the run. The other fields then mean nothing.
        violation: The fingerprint of the run's violation, or "".
        divergence: Where the run has differed from the recording.
        changed: The debugger may have changed the program, as by evaluating an expression.
        absent: How many recorded events could not happen after that.
        stopped: The debugger has stopped at least once.
    """

    left: bool = False
    violation: str = ""
    divergence: Divergence | None = None
    changed: bool = False
    absent: int = 0
    stopped: bool = True


class VisitFailed(msgspec.Struct, frozen=True, tag=True):
    """The error that a forked debugger replay sends to its parent process. It has a remedy, or a
    traceback if it is a defect of demi.
    """

    what: str
    where: str = ""
    remedy: str = ""
    error: str = ""
    traceback: str = ""


def debug(subject: Subject, trace: Trace, nodes: Inside, visit: DebuggerVisit) -> VisitEnd:
    """Run the debugger until the user quits or the run ends, replaying again whenever they go back.

    Raises TargetError for an error of the target, and RemoteError for a defect of demi.
    """
    while True:
        result = _in_a_fork(partial(_VisitRunner, subject, trace, nodes, visit))
        if isinstance(result, VisitEnd):
            return result
        visit = result


VisitResult = DebuggerVisit | VisitEnd | VisitFailed
EndVisit = Callable[[VisitResult], NoReturn]
"""Ends the process of a visit, and tells its parent what comes next."""


def _in_a_fork(visiting: Callable[[EndVisit], _VisitRunner]) -> DebuggerVisit | VisitEnd:
    """Run one replay under the debugger in a child process, which gets the terminal and Ctrl-C. Return
    where the next replay should stop, or how the session has ended.
    """
    reader, writer = os.pipe()
    sys.stdout.flush()
    before = signal.signal(signal.SIGINT, signal.SIG_IGN)
    child = os.fork()
    if not child:
        above = fcntl.fcntl(writer, fcntl.F_DUPFD_CLOEXEC, DESCRIPTOR)
        os.close(reader)
        os.close(writer)

        def end_visit(outcome: VisitResult) -> NoReturn:
            """Send the outcome to the parent process, and exit this child."""
            _write(above, msgspec.json.encode(outcome))
            _exit(0)

        try:
            signal.signal(signal.SIGINT, signal.default_int_handler)
            end_visit(visiting(end_visit).run())
        except DemiError as error:
            end_visit(VisitFailed(error.what, error.where, error.remedy))
        except BaseException as error:
            end_visit(
                VisitFailed(
                    str(error), error=type(error).__name__, traceback=traceback.format_exc()
                )
            )
    os.close(writer)
    try:
        with os.fdopen(reader, "rb") as pipe:
            result = pipe.read()
        _, status = os.waitpid(child, 0)
    finally:
        signal.signal(signal.SIGINT, before)
    if not result:
        code = os.waitstatus_to_exitcode(status)
        raise TargetError(
            f"the process that runs the program has exited with code {code}",
            remedy="stop before that step, with --at",
        )
    kind: type[VisitResult] = VisitResult  # type: ignore[assignment]
    outcome = msgspec.json.decode(result, type=kind)
    if not isinstance(outcome, VisitFailed):
        return outcome
    if outcome.traceback:
        raise RemoteError(outcome.error, outcome.what, outcome.traceback)
    raise TargetError(outcome.what, where=outcome.where, remedy=outcome.remedy)


class _VisitRunner:
    """Runs one replay under the debugger, in a process of its own."""

    def __init__(
        self,
        subject: Subject,
        trace: Trace,
        nodes: Inside,
        visit: DebuggerVisit,
        end_visit: EndVisit,
    ) -> None:
        """Create the pdb for this replay, and restore the breakpoints and command history from `visit`.
        `end_visit` sends a result to the parent and exits this process.
        """
        self._subject = subject
        self._trace = trace
        self._visit = visit
        self._end_visit = end_visit
        self._now = 0
        files = ProgramFiles(subject.target, nodes, visit.wide)
        self._debugger = debugger = StepDebugger(
            files,
            nodes,
            subject.world.names,
            lambda: title(trace, self._now),
            self._restart_at,
            lambda place: self._restart_at(place, before=True),
            lambda: self._restart_at(*self._first),
            lambda: end_visit(VisitEnd(left=True)),
            visit.typed,
            visit.out,
        )
        for point in visit.breakpoints:
            debugger.set_break(point.file, point.line, cond=point.condition or None)
            debugger.get_breaks(point.file, point.line)[-1].ignore = point.nth - 1
        debugger.reset()
        debugger.set_continue()
        debugger.searching = visit.before
        debugger.armed = visit.before or visit.line is None  # on the way to a place, nothing stops
        _restore_history(visit.history)
        self._tracing = Tracing(lambda code: files.has(code.co_filename), debugger.trace_dispatch)

    def run(self) -> VisitEnd:
        """Replay the trace under the debugger, and return how the run ended."""
        debugger = self._debugger
        seen = replay(
            self._subject,
            self._trace,
            before=self._before_step,
            after=self._after_step,
            changed=lambda: self._visit.lenient or debugger.evaluated,
        )
        self._tracing.end()
        found = seen.outcome.violation
        return VisitEnd(
            violation=found.fingerprint if found else "",
            divergence=seen.divergence,
            changed=debugger.evaluated,
            absent=len(seen.absent),
            stopped=debugger.stopped,
        )

    def _before_step(self, step: int) -> None:
        """Tell the debugger that a step begins, and open the prompt if the goal is just before it."""
        self._now, visit, names = step, self._visit, self._subject.world.names
        here = step == visit.step and not self._debugger.stopped
        if here and visit.line == 0 and visit.before:
            past = self._debugger.past
            self._restart_at(past[-1].place if past else LinePlace(1, 1))
        if here and visit.line == 0:
            node = names.index(visit.node)
            self._debugger.enter(step, node)
            self._debugger.rest_at(node)
        whose = self._trace.entries[step - 1].name.node
        self._debugger.enter(
            step, names.index(whose) if whose in names else -1, (here and visit.line) or 0
        )
        if here and (goal := visit.goal) is not None:
            self._debugger.aim_at(goal.file, goal.line, goal.nth)
        if self._debugger.armed:
            self._tracing.begin()

    def _after_step(self, step: int) -> None:
        """Pause tracing.

        If the goal's step has passed without a stop, ask for a replay with a wider goal.
        """
        self._tracing.pause()
        visit = self._visit
        if step != visit.step or self._debugger.stopped or visit.line is None:
            return
        if visit.goal is not None:
            self._end_visit(msgspec.structs.replace(visit, goal=None))
        elif not visit.wide and not self._subject.target.code:
            self._end_visit(msgspec.structs.replace(visit, wide=True))
        else:  # nothing of the program runs in this step
            self._end_visit(msgspec.structs.replace(visit, line=0, wide=False))

    @property
    def _first(self) -> tuple[LinePlace, str]:
        """The place and the node of the session's first stop, to which `restart` returns."""
        return self._visit.first or self._debugger.first

    def _restart_at(self, place: LinePlace, node: str = "", before: bool = False) -> None:
        """End this replay and ask for another that stops at `place`, keeping breakpoints and history."""
        if not 1 <= place.step <= len(self._trace):
            self._debugger.error(f"the trace has steps 1 to {len(self._trace)}")
            return
        points = tuple(
            Breakpoint(point.file, point.line, 1, point.cond or "")
            for point in bdb.Breakpoint.bpbynumber
            if point is not None
        )
        given = self._debugger.typed.given
        self._end_visit(
            msgspec.structs.replace(
                self._visit,
                step=place.step,
                line=place.line,
                breakpoints=points,
                before=before,
                goal=None,
                node=node or self._trace.entries[place.step - 1].name.node or self._visit.node,
                first=self._first,
                typed=None if given is None else tuple(given),
                history=_history(),
            )
        )


def _history() -> tuple[str, ...]:
    """Return the last lines of readline's command history, or none if readline is missing."""
    try:
        import readline
    except ImportError:  # a Python without it
        return ()
    last = readline.get_current_history_length()
    lines = [readline.get_history_item(n) for n in range(max(1, last - HISTORY_MAX + 1), last + 1)]
    return tuple(line for line in lines if line)


def _restore_history(lines: Sequence[str]) -> None:
    """Replace readline's command history with these lines, if there are any."""
    if lines:
        import readline

        readline.clear_history()
        for line in lines:
            readline.add_history(line)
