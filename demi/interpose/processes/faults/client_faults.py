"""Apply to a client's connections the effects of `core/connection_effects.py`.

The input `connection_fault` begins an effect, and a lasting one ends by itself. Silence is that of a
silent partition, and a forgotten connection is half-open as after a power loss, so `tcp_timers.py` runs
keepalive and the other timers for both.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from functools import partial
from typing import Annotated, Protocol

import msgspec

from demi.core.connection_effects import CONNECTION_FAULT, FAULT_IS_OVER, Effect
from demi.core.errors import TargetError
from demi.core.events import External, Kind
from demi.core.invariant import SCRIPTS_END, Violation
from demi.core.world import Step
from demi.interpose.network.streams import WirePacket
from demi.interpose.processes.faults.tcp_timers import TcpTimers
from demi.interpose.processes.output.node_output import NodeOutput
from demi.interpose.processes.output.printed_errors import find_printed_error
from demi.interpose.processes.supervisor import Supervisor
from demi.interpose.random_stream import Stream
from demi.machine.lanes import Lane, LaneNet
from demi.machine.tcp import ACCEPTED, DATA, FIN, RESET

GIVES_UP = "the program is meant to outlast this fault; it ended without a further response"
NO_TIMEOUT = "the program is meant to notice a dead connection, which takes a timeout or keepalive"
DEFECTS = re.compile(
    r"(\w+\.)*(Assertion|Attribute|Type|Key|Index|Name|UnboundLocal|Reference|Range|Recursion|InvalidState"
    r"|NullPointer|ClassCast|IndexOutOfBounds)(Error|Exception)\b|SIG[A-Z]+$|fatal error|data race"
)
"""The errors by which a language says that a program is wrong. Any other may be its way of giving up."""
MAX_PIECES = 32
_LAST_WORDS = {Effect.CLOSE: FIN, Effect.TRUNCATE: FIN, Effect.RESET: RESET}


def _cut_out(whole: WirePacket, start: int, end: int) -> WirePacket:
    label = f"part of {whole.label}"
    data = whole.data[start:end]
    return WirePacket(DATA, label, data, record_type=whole.record_type)


class FaultArguments(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """The arguments of the input `connection_fault`.

    Attributes:
        lane: The number of the lane on which the server responds, or 0 for all its connections.
        seconds: How long the effect lasts. A late response arrives sooner if the client has moved on.
    """

    effect: Effect
    server: str
    lane: int = 0
    seconds: Annotated[float, msgspec.Meta(ge=0, le=1e6)] = 0.0


class FaultyWorld(Protocol):
    """What `ClientFaults` needs from `ProcessLifecycle`, which describes these members."""

    names: Sequence[str]
    current: Step
    links: LaneNet
    kernel: Supervisor
    outputs: list[NodeOutput]
    tcp_timers: TcpTimers

    def sever(self, a: int, b: int, one_way: bool) -> None: ...

    def mend(self, a: int, b: int, one_way: bool) -> None: ...

    def later(self, node: int, seconds: float, function: Callable[[], None]) -> None: ...

    def update_tcp_timers(self) -> None: ...

    def report(self, line: str) -> None: ...


class ClientFaults:
    """The effects on connections during one run.

    Attributes:
        in_force: The lasting effect that has not ended, if there is one.
        has_begun: Whether the run has had any effect.
        is_unanswered: Whether the client has got no data from its server since the last one.
        has_forgotten: Whether a server has left a connection half-open.
    """

    def __init__(self, world: FaultyWorld) -> None:
        self._world = world
        self._client = self._server = -1
        self.in_force: FaultArguments | None = None
        self.has_begun = False
        self.is_unanswered = False
        self.has_forgotten = False

    def parse(self, external: External) -> FaultArguments:
        """Return the arguments of an input. Raises TargetError if they are invalid."""
        try:
            fault = msgspec.convert(external.args, FaultArguments)
        except msgspec.ValidationError as error:
            raise TargetError(f"invalid arguments: {error}", where=external.id) from None
        if fault.server not in self._world.names or fault.server in external.nodes:
            raise TargetError(f"{fault.server!r} is no other node", where=external.id)
        return fault

    def begin(self, client: int, external: External) -> None:
        """Apply an effect to the connections between a client and a server."""
        world = self._world
        fault = self.parse(external)
        self._end(self.in_force)
        self._client, self._server = client, world.names.index(fault.server)
        self.has_begun = True
        self.is_unanswered = self.is_unanswered or fault.effect is not Effect.PIECES
        world.current.wide = True
        for lane in world.links.lanes(self._server, client):
            is_open = lane.begin is not None and lane.end is not None and not lane.end.lost
            if is_open and fault.lane in (0, lane.number):
                self._disturb(lane, fault.effect)
        if fault.effect is Effect.SILENCE:
            world.sever(client, self._server, True)
            world.sever(self._server, client, True)
        world.update_tcp_timers()
        if fault.seconds:
            self.in_force = fault
            world.later(client, fault.seconds, partial(self._end, fault))

    def _disturb(self, lane: Lane, effect: Effect) -> None:
        """Apply an effect to the lane on which a server responds."""
        links = self._world.links
        if effect is Effect.LATE:
            links.hold(lane, CONNECTION_FAULT)
        elif effect is Effect.PIECES:
            self._split_response(lane)
        elif effect is not Effect.SILENCE:
            # If the server has closed the connection already, its crash does not close it again.
            kept = (ACCEPTED, FIN, RESET) if effect.stops_server else (ACCEPTED,)
            responses = [one for one in map(links.peek, links.on(lane)) if one.op == DATA]
            for event in links.on(lane):
                if links.peek(event).op not in kept:
                    links.drop(event)
            if effect is Effect.TRUNCATE and responses and len(responses[0].data) > 1:
                links.push(lane, _cut_out(responses[0], 0, len(responses[0].data) // 2))
            if effect is Effect.HALF_OPEN:
                self.has_forgotten = True
                self._world.tcp_timers.forget(lane.begin)
            if not effect.stops_server:
                lane.begin.reset_after_cut()
            if word := _LAST_WORDS.get(effect):
                links.push(lane, WirePacket(word, word))

    def _split_response(self, lane: Lane) -> None:
        """Cut the oldest message on a lane at random places."""
        links = self._world.links
        packets: list[WirePacket] = [links.peek(event) for event in links.on(lane)]
        if not packets or packets[0].op != DATA or len(packets[0].data) < 2:
            return
        whole, *later = packets
        random = Stream(len(whole.data))
        size = len(whole.data)
        ends = sorted({size, *(random.randint(1, size - 1) for _ in range(MAX_PIECES))})
        links.clear(lane)
        for start, end in zip([0, *ends], ends, strict=False):
            links.push(lane, _cut_out(whole, start, end))
        for packet in later:
            links.push(lane, packet)

    def note_arrival(self, lane: Lane, packet: WirePacket) -> None:
        """Take note of a message that is about to arrive."""
        is_response = (lane.src, lane.dst) == (self._server, self._client) and packet.op == DATA
        if is_response and self.in_force is None:
            self.is_unanswered = False

    def note_step(self, step: Step) -> None:
        """Let a late response arrive once a timer has made the client move on."""
        fault = self.in_force
        if fault is None or fault.effect is not Effect.LATE:
            return
        if step.event[:2] == (Kind.TIMER, self._client) and step.sent:
            self._end(fault)

    def find_doubt(self, violation: Violation) -> str:
        """Return the condition under which the hang or the exit of a script is a failure, or ""."""
        world = self._world
        if not self.has_begun or world.names[self._client] not in violation.detail.nodes:
            return ""
        if violation.invariant == SCRIPTS_END:
            is_waiting = world.tcp_timers.has_half_open(world.kernel.hosts[self._client])
            return NO_TIMEOUT if self.has_forgotten and is_waiting else ""
        printed = find_printed_error(world.outputs[self._client].lines)
        # Node exits with 13 if an await can never end.
        has_exited = violation.detail.has_exited and violation.detail.error != "exit 13"
        is_defect = printed is not None and DEFECTS.match(printed.text)
        return GIVES_UP if has_exited and self.is_unanswered and not is_defect else ""

    def _end(self, fault: FaultArguments | None) -> None:
        """End a lasting effect, unless it is over."""
        if fault is None or fault is not self.in_force:
            return
        self.in_force = None
        world = self._world
        world.current.wide = True
        world.report(FAULT_IS_OVER)
        if fault.effect is Effect.SILENCE:
            world.mend(self._client, self._server, True)
            world.mend(self._server, self._client, True)
        for lane in world.links.lanes(self._server, self._client):
            world.links.unhold(lane, CONNECTION_FAULT)
