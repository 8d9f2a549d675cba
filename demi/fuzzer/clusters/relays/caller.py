"""Request operations and fills from the clients, and wait for their results."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from demi.core.clusters.client_lines import (
    BEGINS,
    FILL_BEGINNING,
    FILL_OVER,
    OK,
    count_filled,
    is_for_fills,
    is_for_requests,
    list_compactors,
)
from demi.core.clusters.operations import parse_events
from demi.core.locations import WORKLOAD_CLIENT
from demi.faults import kinds
from demi.faults.clusters.load import make_fill, request_operation
from demi.faults.clusters.point_remarks import REACHED, has_remark
from demi.fuzzer.clusters.cluster_run import ClusterRun
from demi.scheduler.clusters.ending import list_client_lines
from demi.scheduler.clusters.instructions import ONE_STEP, Inject, Instructions

SILENT_SECONDS = 15.0
"""Beyond its timeout, a requested round may pause for so long between two calls. It is a guess."""
POLL_SHARE = 1 / 6
"""The pause between two attempts grows with the time so far, so that a standstill takes few of them."""
MAX_STEPS_TO_REQUEST = 20
"""A client has connected and sent its request within so many steps. It is a guess."""


class Stretch(NamedTuple):
    """A part of a fill: so many writes, with a pause of so many seconds after each."""

    writes: int
    pause: float = 0.0


FEW_WRITES = Stretch(6)


class Filled(NamedTuple):
    """How one input `FILL` has ended.

    Attributes:
        compactors: The servers that were seen to compact their files.
        is_read_back: Whether all writes were made, and then all reads have succeeded.
    """

    writes: int = 0
    compactors: tuple[str, ...] = ()
    has_reached_point: bool = False
    is_read_back: bool = False


class Caller:
    """Talks to one server at a time.

    Attributes:
        server: The one that has last served a request.
    """

    def __init__(self, run: ClusterRun, failover_seconds: float) -> None:
        assert run.profile.steady_clients is not None
        self._run = run
        self._timeout = run.profile.steady_clients.timeout_seconds
        self._failover_seconds = failover_seconds
        self._client = run.world.names.index(WORKLOAD_CLIENT)
        self._mark: object = None
        self._callee = ""
        self.server = ""

    def _read_new_lines(self) -> Iterator[str]:
        self._mark, _, news = self._run.session.log.read_since(self._mark)
        return (line for node, lines, _ in news if node == self._client for line in lines)

    def ask(self, server: str, kind: str) -> Instructions[bool]:
        """Request one round on a server, and return whether all its calls have succeeded."""
        yield from self.request(server, kind)
        return (yield from self.await_round())

    def request(self, server: str, kind: str) -> Instructions[None]:
        self._mark = self._run.session.log.entry
        self._callee = server
        yield Inject(request_operation(server, kind))

    def ask_in_pieces(self, server: str, kind: str) -> Instructions[bool]:
        """Do the same as `ask`, but let the first request arrive in two parts."""
        run = self._run
        yield from self.request(server, kind)
        split = kinds.PIECES.at(WORKLOAD_CLIENT, server)
        for _ in range(MAX_STEPS_TO_REQUEST):
            if (yield Inject(split)) or not (yield ONE_STEP):
                break
        return not run.session.has_gone_past_violation and (yield from self.await_round())

    def await_round(self) -> Instructions[bool]:
        """Go on until the latest request has ended, and return whether all its calls have succeeded."""
        run = self._run
        statuses: list[str] = []

        def is_over() -> bool:
            events = parse_events([*self._read_new_lines()])
            statuses.extend(
                event.status
                for event in events
                if event.server == self._callee
                if is_for_requests(event.client) and not is_for_fills(event.client)
            )
            # A round begins its next call in the step in which the one before has ended.
            return bool(statuses) and statuses[-1] != BEGINS

        seen = -1
        while not is_over() and len(statuses) > seen:
            seen = len(statuses)
            yield from run.work(self._timeout + SILENT_SECONDS, is_over)
        return statuses[-1:] == [OK]

    def serve(self, kind: str, servers: Sequence[str], seconds: float) -> Instructions[bool]:
        """Ask some servers in turn for up to so long, and return whether one has served the request."""
        with self._run.executor.counting_as_one_wait():
            return (yield from self.ask_in_turn(kind, servers, seconds))

    def ask_in_turn(self, kind: str, servers: Sequence[str], seconds: float) -> Instructions[bool]:
        """Ask some servers in turn for up to so long, beginning with the one that has last served.

        Unlike `serve`, this opens no account for the cost of waiting. It is for a caller that repeats it
        inside its own `counting_as_one_wait` block.
        """
        run = self._run
        began = run.executor.seconds
        while True:
            for server in sorted(servers, key=lambda one: one != self.server):
                if (yield from self.ask(server, kind)):
                    self.server = server
                    return True
            waited = run.executor.seconds - began
            if waited >= seconds or run.session.has_gone_past_violation:
                return False
            if not (yield from run.work(max(self._failover_seconds / 2, POLL_SHARE * waited))):
                return False

    def fill(self, stretch: Stretch) -> Instructions[Filled]:
        """Make the writes of a stretch on the present server, unless something ends them early."""
        run = self._run
        yield from self._await_earlier_fill()
        if not (yield Inject(make_fill(self.server, *stretch))):
            return Filled()
        lines = run.executor.last_step.log
        writes = count_filled(lines)
        compactors = tuple(list_compactors(lines))
        has_succeeded = all(event.status == OK for event in parse_events(lines[-2:]))
        is_complete = writes == stretch.writes and FILL_OVER in lines and not compactors
        return Filled(writes, compactors, has_remark(lines, REACHED), is_complete and has_succeeded)

    def _await_earlier_fill(self) -> Instructions[None]:
        """Wait until the client of the previous fill has finished.

        If a fault point kills a server during a fill, the step of that fill ends at once, but its client
        still waits for the response to a write, and could not begin another fill.
        """
        run = self._run
        lines = list_client_lines(run.session)
        if lines.count(FILL_BEGINNING) > lines.count(FILL_OVER):
            seconds = self._timeout + SILENT_SECONDS
            yield from run.work(seconds, lambda: FILL_OVER in run.executor.last_step.log)
