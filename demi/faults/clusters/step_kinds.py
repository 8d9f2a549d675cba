"""Tell what a server does in a step from its cause and its receivers, without knowing the protocol.

A step *broadcasts* if it sends to another server than the one whose message has caused it.

| Kind | The step |
|---|---|
| Campaigns | A timer or a request makes a server broadcast, after a longer silence than a leader's. |
| Takes over | A message makes such a server broadcast, or the server logs that it leads. |
| Proposes | A request or a message makes a server broadcast that has done so lately. |
| Sends a heartbeat | A timer does. |
| Votes | A server sends its first response to a campaign. |
| Acknowledges | A server sends its first response to a takeover or a proposal. |
| Confirms | A message makes a server respond to a client, or log something after its own proposal. |

Where servers do not log who leads, a campaign or a takeover must go to two servers or more, and come from one
that hears from no leader. The rest is routine work, such as asking the others in turn who leads.

The names are those of consensus protocols, but a step gets one by its shape alone. A wrong one costs a search
only its aim. It never decides a verdict, and no story tells it.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from math import inf
from typing import NamedTuple

from demi.core.clusters.triggers import StepKind
from demi.core.invariant import Fault
from demi.faults import kinds
from demi.faults.in_force import kind_in_force

SILENT_HEARTBEATS = 2.5
"""A server that has not broadcast for so many heartbeats does not lead. Election timeouts are longer."""
LEAST_HEARTBEATS = 3
KEPT_HEARTBEATS = 8
DEFAULT_HEARTBEAT_SECONDS = 0.1
"""This is assumed until a heartbeat has been seen. It is a guess."""


class ServerStep(NamedTuple):
    """A step of `actor`, which has last heard from the server `source`, if from any."""

    kind: StepKind
    actor: str
    source: str = ""


class Output(NamedTuple):
    """Whether a step has logged anything, whether that was that its server leads, and whether any has."""

    has_lines: bool = False
    is_claim: bool = False
    has_earlier_claim: bool = False


@dataclass(slots=True)
class _Broadcast:
    """A server's latest broadcast, and the servers that have responded to it."""

    kind: StepKind | None = None
    seconds: float = -inf
    responders: set[str] = field(default_factory=set)


def is_cut_off(server: str, servers: Collection[str], faults: Sequence[Fault]) -> bool:
    """Return whether no message of a server can reach another one."""
    unreachable = {server}
    for fault in faults:
        kind = kind_in_force(fault)
        if kind is kinds.CUT and server in fault.nodes:
            unreachable.update(fault.nodes)
        elif kind is kinds.CUT_ONE_WAY and fault.nodes[0] == server:
            unreachable.add(fault.nodes[1])
    return unreachable.issuperset(servers)


class StepClassifier:
    """Is given every step in which a server handles a timer, an input or the data of a message."""

    def __init__(self, servers: Collection[str]) -> None:
        self.servers = frozenset(servers)
        self._latest = defaultdict[str, _Broadcast](_Broadcast)
        self._sources: dict[str, str] = {}
        self._led_at: dict[str, float] = {}
        """When each server has last heard from one that behaves like a leader."""
        self._unled_since_fault: set[str] = set()
        self._beats = defaultdict[str, deque[float]](lambda: deque(maxlen=KEPT_HEARTBEATS))
        self._heartbeat_seconds = DEFAULT_HEARTBEAT_SECONDS
        self._has_had_fault = self.knows_heartbeat = False

    @property
    def silence_seconds(self) -> float:
        """For how long a leader can be silent."""
        return SILENT_HEARTBEATS * self._heartbeat_seconds

    def note_fault(self) -> None:
        self._has_had_fault = True
        self._unled_since_fault = set(self.servers)

    def note_stop(self, server: str) -> None:
        self._latest.pop(server, None)
        self._led_at.pop(server, None)

    def classify(
        self, server: str, cause: str, receivers: Collection[str], now: float, output: Output
    ) -> ServerStep | None:
        """Return the kind of a step. `cause` is the sender of its message, and is empty for a timer."""
        if cause in self.servers:
            self._sources[server] = cause
            if self._is_leading(cause, now):
                self._led_at[server] = now
                self._unled_since_fault.discard(server)
        peers = self.servers.intersection(receivers) - {server}
        if output.is_claim:
            kind: StepKind | None = StepKind.TAKES_OVER
        elif peers - {cause}:
            kind = self._classify_broadcast(server, cause, now, output.has_earlier_claim)
            if kind is None and self._has_timed_out(server, cause, peers, now):
                kind = StepKind.CAMPAIGNS
            is_election = kind in (StepKind.CAMPAIGNS, StepKind.TAKES_OVER)
            if (
                is_election
                and not output.has_earlier_claim
                and self._is_routine(server, peers, now)
            ):
                return None
        else:
            kind = None
        if kind is not None:
            self._latest[server] = _Broadcast(kind, now)
        elif cause in self.servers and not self.servers.issuperset(receivers):
            kind = StepKind.CONFIRMS
        elif cause in self.servers:
            kind = self._classify_response(server, cause, now, bool(peers), output.has_lines)
        return None if kind is None else ServerStep(kind, server, self._sources.get(server, ""))

    def _has_timed_out(self, server: str, cause: str, peers: Collection[str], now: float) -> bool:
        """Return whether a request has woken a server whose election timeout was due.

        A server that only passes the request on sends it to one other, or still hears from its leader.
        """
        is_request = cause not in self.servers
        has_lost_leader = self.knows_heartbeat and server in self._unled_since_fault
        return is_request and has_lost_leader and not self._is_routine(server, peers, now)

    def _is_routine(self, server: str, peers: Collection[str], now: float) -> bool:
        # Requests can postpone heartbeats, whose learned pace is then too slow. So less silence will do
        # if it has lasted since a fault.
        silence = self.silence_seconds / (2 if server in self._unled_since_fault else 1)
        return len(peers) < 2 or now - self._led_at.get(server, -inf) < silence

    def _is_leading(self, server: str, now: float) -> bool:
        latest = self._latest[server]
        is_recent = now - latest.seconds < self.silence_seconds
        return is_recent and latest.kind in (StepKind.HEARTBEAT, StepKind.PROPOSES)

    def _classify_broadcast(
        self, server: str, cause: str, now: float, logs_claims: bool
    ) -> StepKind | None:
        latest = self._latest[server]
        if not (cause or self._has_had_fault):
            self._learn_heartbeat(server, now)
        is_recent = now - latest.seconds < self.silence_seconds
        if not cause:
            return StepKind.HEARTBEAT if is_recent else StepKind.CAMPAIGNS
        if is_recent and latest.kind is not StepKind.CAMPAIGNS:
            return StepKind.PROPOSES
        if cause not in self.servers:
            return None  # A follower passes a request on.
        if not logs_claims:
            return StepKind.TAKES_OVER
        # Its log will say when it leads, so this is a further round of its campaign.
        return StepKind.CAMPAIGNS if is_recent else None

    def _learn_heartbeat(self, server: str, now: float) -> None:
        """The server whose timers broadcast most often sets the pace of a healthy cluster."""
        self._beats[server].append(now)
        # The longest gap is left out, since it may be that between two campaigns.
        paces = [
            sorted(later - earlier for earlier, later in pairwise(beats))[-2]
            for beats in self._beats.values()
            if len(beats) >= LEAST_HEARTBEATS
        ]
        if paces:
            self._heartbeat_seconds = min(paces)
            self.knows_heartbeat = True

    def _classify_response(
        self, server: str, cause: str, now: float, has_sent: bool, has_logged: bool
    ) -> StepKind | None:
        own = self._latest[server]
        other = self._latest[cause]
        if has_logged and own.kind is StepKind.PROPOSES and server not in own.responders:
            own.responders.add(server)
            return StepKind.CONFIRMS
        if not has_sent or server in other.responders:
            return None
        other.responders.add(server)
        if now - other.seconds >= self.silence_seconds or other.kind is StepKind.HEARTBEAT:
            return None
        return StepKind.VOTES if other.kind is StepKind.CAMPAIGNS else StepKind.ACKNOWLEDGES


class ElectionCount:
    """Counts the takeovers after the first fault, and those that a further fault has interrupted.

    A server counts as elected twice in a row only if a fault came in between.
    An election lasts from the campaign until its winner confirms an operation or sends a heartbeat.
    """

    def __init__(self) -> None:
        self.seen = self.interrupted = 0
        self._has_had_fault = self._is_campaigning = self._is_disturbed = False
        self._winner = self._undisturbed_winner = ""

    def note_step(self, step: ServerStep) -> None:
        if step.kind is StepKind.CAMPAIGNS:
            self._is_campaigning = True
            self._is_disturbed = False
        elif step.kind is StepKind.TAKES_OVER and self._has_had_fault:
            if step.actor != self._undisturbed_winner:
                self._note_winner(step.actor)
            self._is_campaigning = self._is_disturbed = False
        elif step.kind in (StepKind.CONFIRMS, StepKind.HEARTBEAT) and step.actor == self._winner:
            self._winner = ""

    def _note_winner(self, server: str) -> None:
        self.seen += 1
        self._winner = server
        if self._is_disturbed:
            self.note_fault()
        self._undisturbed_winner = server

    def note_fault(self) -> None:
        self._has_had_fault, self._is_disturbed = True, self._is_campaigning
        self._undisturbed_winner = ""
        if self._winner:
            self._winner = ""
            self.interrupted += 1
