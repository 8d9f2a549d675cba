"""Execute requests once against the copies of a scene, statement by statement."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cached_property, partial

from demi.databases.model import SceneError
from demi.databases.statements import ANY_TABLE
from demi.racing.faults import FaultKind
from demi.webapp.scenes.messages import OutsideEffect, Proceed, Request, Response, StartWorker
from demi.webapp.scenes.racing_request import Access, RacingRequest
from demi.webapp.scenes.scene import Scene, StartState, Tables

MAX_STATEMENTS = 6000


@dataclass(frozen=True)
class Breakpoint:
    """Where a debugger opens: in one request, before its database call of this number."""

    request: int
    call: int
    terminal: tuple[int, int]
    commands: list[str] | None = None


@dataclass(frozen=True, eq=False)
class Mark:
    """Something that happens between statements: a call, a mail, a job or a fault."""

    position: int
    """How many statements precede it."""
    request: int
    label: str
    frames: Sequence[str] = ()
    call: int = 0
    """The number of the `DatabaseCall` at which a debugger can open."""
    effect: OutsideEffect | None = None


@dataclass(frozen=True)
class RunRecord:
    """What a finished run has done. Requests that were not sent have no response."""

    responses: dict[int, Response]
    accesses: list[Access]
    tables: dict[str, Tables] = field(repr=False)
    """For each database, the rows of the tables that may have changed."""
    marks: Sequence[Mark] = ()

    def timeline(self) -> Iterator[Access | Mark]:
        """Yield the statements and the marks in their order."""
        done = 0
        for mark in self.marks:
            yield from self.accesses[done : mark.position]
            done = max(done, mark.position)
            yield mark
        yield from self.accesses[done:]

    @cached_property
    def _helper_lines(self) -> set[str]:
        """The lines that send different statements for different callers, as a common `execute` does."""
        uses = defaultdict[str, set[tuple[str, str]]](set)
        for access in self.accesses:
            if len(frames := access.call.frames) > 1:
                uses[frames[0]].add((access.statement.text, frames[1]))
        return {
            line
            for line, pairs in uses.items()
            if all(len({*column}) > 1 for column in zip(*pairs, strict=True))
        }

    def frames_of(self, access: Access) -> Sequence[str]:
        """Return the stack of a statement, without a helper through which many of them pass."""
        frames = access.call.frames
        return frames[1:] if frames[1:] and frames[0] in self._helper_lines else frames

    def accesses_of(self, request: int) -> list[Access]:
        """Return the statements of one request."""
        return [access for access in self.accesses if access.request == request]

    def writes_of(self, request: int) -> set[str]:
        """Return the tables that one request has written."""
        return {table for access in self.accesses_of(request) for table in access.statement.writes}


class Execution:
    """One run of a test's requests against restored database copies. Only one worker runs at a time,
    until it reaches a statement on one of the `focus` tables.

    Args:
        scene: The scene, whose copies are restored first.
        start: The state to restore.
        requests: All requests that may be started, by their index.
        focus: The tables whose statements wait for `proceed`, or None for all tables.
        variant: Selects the random streams of the requests.
    """

    def __init__(
        self,
        scene: Scene,
        start: StartState,
        requests: Sequence[Request],
        focus: Collection[str] | None,
        variant: int | str = 0,
    ) -> None:
        """Restore the database copies to `start`. No request is started yet."""
        self._scene = scene
        self._requests = requests
        self._focus = focus
        self._variant = variant
        self.workers: dict[int, RacingRequest] = {}
        self.accesses: list[Access] = []
        """The statements in the order in which the databases have executed them."""
        self.marks: list[Mark] = []
        self.reports_effects = False
        """Calls, mails and jobs become marks, and no job runs inside its request."""
        self.fault: tuple[FaultKind, int] | None = None
        """What happens at the call, mail or job with this index."""
        self.breakpoint: Breakpoint | None = None
        scene.runs += 1
        scene.restore(start.snapshots)

    def start(self, index: int) -> None:
        """Start a request, and let it run to its first statement on a focus table."""
        message = StartWorker(self._requests[index], f"{self._variant}/{index}")
        message.reports_effects = self.reports_effects
        breakpoint = self.breakpoint
        terminal: tuple[int, ...] = ()
        if breakpoint is not None and breakpoint.request == index:
            message.break_at = breakpoint.call
            message.debugger_commands = breakpoint.commands
            terminal = breakpoint.terminal
        begin = self._scene.start_request or RacingRequest
        worker = self.workers[index] = begin(self._scene, index, message, terminal)
        worker.on_effect = partial(self._decide, index)
        self._advance(worker)

    def _decide(self, index: int, effect: OutsideEffect) -> Proceed | None:
        """Let an effect happen, lose its response, or return None to crash its request before it."""
        number = sum(mark.effect is not None for mark in self.marks)
        kind = self.fault[0] if self.fault and self.fault[1] == number and not index else None
        place = len(self.accesses), index
        if kind is FaultKind.CRASH:
            self.marks.append(Mark(*place, "crash", effect.frames, effect.call))
            return None
        label = "".join(c for c in effect.name if c.isprintable() and c != "#")
        self.marks.append(Mark(*place, label, effect.frames, effect.call, effect))
        if kind is FaultKind.LOST_RESPONSE:
            self.marks.append(Mark(*place, "response lost", effect.frames, effect.call))
        return Proceed(loses_response=kind is FaultKind.LOST_RESPONSE)

    def mark(self, index: int, label: str) -> None:
        """Record something that demi itself has done."""
        self.marks.append(Mark(len(self.accesses), index, label))

    def crash(self, index: int) -> None:
        """Kill a request before its pending statement."""
        worker = self.workers[index]
        assert worker.pending is not None
        call = worker.pending.call
        self.marks.append(Mark(len(self.accesses), index, "crash", call.frames, call.number))
        worker.crash()

    def can_proceed(self, index: int) -> bool:
        """Return whether a request has a statement that is not waiting for a lock."""
        worker = self.workers[index]
        return worker.pending is not None and (worker.can_resume or not worker.is_blocked)

    def proceed(self, index: int) -> None:
        """Let the pending statement of a request reach its database, and the request run on."""
        self._release(self.workers[index])
        self._advance(self.workers[index])

    def _release(self, worker: RacingRequest) -> None:
        """Let a request's pending statement run, and update its locks and the record of accesses."""
        access = worker.pending
        assert access is not None
        statement = access.statement
        link = access.link
        if worker.is_blocked:
            self.accesses.remove(access)
            link.resume()
        else:
            link.release()
        if statement.tables or (statement.ends_transaction and access.held_locks):
            self.accesses.append(access)
        link.locks = set() if statement.ends_transaction else {*access.held_locks, *statement.locks}
        if len(self.accesses) > MAX_STATEMENTS:
            raise SceneError(f"its requests send more than {MAX_STATEMENTS:,} statements")

    def _advance(self, worker: RacingRequest) -> None:
        """Let a request run until its next event, its end, or a lock that the other request holds."""
        while True:
            worker.run_until_rest()
            others = [other for other in self.workers.values() if other is not worker]
            for other in others:
                if other.is_blocked and other.pending is not None and not other.can_resume:
                    # If the holder has ended, what still blocks it is a lock of its own.
                    other.can_resume = other.pending.link.settle() or worker.response is not None
            access = worker.pending
            if access is None:
                return
            if not worker.is_blocked:
                if self._is_event(access):
                    return
                self._release(worker)
            elif not any(self.can_proceed(other.index) for other in others):
                access.link.abort()  # In a deadlock, the request that came to wait last is the victim.
            elif any(other.can_resume for other in others) and access.link.settle():
                access.link.resume()
            else:
                return

    def _is_event(self, access: Access) -> bool:
        """Return whether a statement touches a focus table, and so is scheduled as an event of its own."""
        statement = access.statement
        tables = access.held_locks if statement.ends_transaction else statement.tables
        if self._focus is None or ANY_TABLE in tables:
            return bool(tables)
        return not tables.isdisjoint(self._focus)

    def run_alone(self, index: int) -> Response:
        """Run one request to its end."""
        self.start(index)
        while (response := self.workers[index].response) is None:
            self.proceed(index)
        return response

    def record(self) -> RunRecord:
        """End the run, and read the tables that it may have changed."""
        responses = {
            index: worker.response or Response(0) for index, worker in self.workers.items()
        }
        self.close()
        tables = {
            name: copy.read(copy.changed_tables()) for name, copy in self._scene.databases.items()
        }
        return RunRecord(responses, self.accesses, tables, self.marks)

    def close(self) -> None:
        """Stop all requests."""
        for worker in self.workers.values():
            worker.stop()
