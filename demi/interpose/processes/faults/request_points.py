"""Carry out a fault point at a request of a worker.

A request is known only once it has been written, decrypted and decoded. So a fault before it takes its
messages back, or holds them. The messages of one write stay together, as in a real kill.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple, Protocol

from demi.core.events import Event
from demi.core.locations import WORKLOAD_CLIENT
from demi.core.world import Step
from demi.faults.clusters.point_remarks import OVER, REACHED
from demi.faults.clusters.points import KILL, LOST_RESPONSE, PAUSE, AtRequest, state_facts
from demi.interpose.framing.request_names import UNKNOWN_REQUEST, name_request
from demi.interpose.network.nodes import NodeSocket
from demi.interpose.processes.faults.points import FRAMES_SHOWN, NodePoint, Stage
from demi.interpose.processes.faults.request_callers import RequestCallers
from demi.interpose.processes.faults.services import ServiceManager
from demi.interpose.processes.kernel.node import Delay, ProcessNode
from demi.interpose.processes.kernel.process import Thread
from demi.interpose.processes.supervisor import Supervisor
from demi.machine.lanes import Lane, LaneNet
from demi.machine.tcp import DATA

RESPONSE_SECONDS = 0.1
"""The server has so long for a request, before the connection is reset. It is a guess."""
_HOLD = "fault point"


class PointWorld(Protocol):
    """What a point needs from `ProcessLifecycle`, which describes these members."""

    kernel: Supervisor
    current: Step
    links: LaneNet
    paused: set[int]
    services: ServiceManager

    def wakes_at(self, node: int, due: int | None) -> None: ...


class Write(NamedTuple):
    """The messages that one call has completed, and the bytes of its requests by their names."""

    events: list[Event]
    requests: dict[str, bytes]


class RequestReader:
    """Tells which requests each write has sent. It must see all writes of a step."""

    def __init__(self) -> None:
        self._seen: set[Event] = set()

    def read(self, socket: NodeSocket) -> Write:
        write = Write([], {})
        links = socket.net
        if not socket.joined or socket.framing.answers:
            return write
        for event in links.on(socket.out):
            packet = links.peek(event)
            if event in self._seen or event not in links.step.sent or packet.op != DATA:
                continue
            self._seen.add(event)
            write.events.append(event)
            for name in name_request(packet.label, packet.data, packet.read):
                write.requests[name] = write.requests.get(name, b"") + packet.data
        return write


class RequestPoint(NodePoint):
    def __init__(self, node: ProcessNode, world: PointWorld, point: AtRequest) -> None:
        super().__init__(node, world.services, point.nth)
        self._world = world
        self._point = point
        self._reader = RequestReader()
        self._held: list[Lane] = []

    def note_send(self, thread: Thread, socket: NodeSocket) -> None:
        point = self._point
        if self._stage is Stage.DISTURBED and point.effect == PAUSE and socket.joined:
            self._hold(socket.out)  # The pause begins only at the end of this step.
        if self.is_reached:
            return
        write = self._reader.read(socket)
        name = UNKNOWN_REQUEST if point.call.startswith(UNKNOWN_REQUEST) else point.call
        self._calls_left -= name in write.requests
        if self._calls_left:
            return
        self._note_arrival(thread)
        self._stage = Stage.DISTURBED if point.effect in (PAUSE, LOST_RESPONSE) else Stage.FAILED
        if point.effect == KILL:
            for event in write.events:
                self._world.links.drop(event)
        elif point.effect == LOST_RESPONSE:
            self._hold(socket.inn)
            self._call_after(RESPONSE_SECONDS, self._reset)
        elif point.effect == PAUSE:
            self._hold(socket.out)
            self._world.paused.add(self._node.index)
            # The alarms of a paused node do not ring.
            kernel = self._world.kernel
            is_client = self._node.name == WORKLOAD_CLIENT
            awake = (
                kernel.hosts[socket.out.dst] if is_client else kernel.by_address[WORKLOAD_CLIENT]
            )
            self._call_on(awake, point.seconds, self._resume)

    def _note_arrival(self, thread: Thread) -> None:
        node = self._node
        reader = RequestCallers(thread.process, with_lines=True)
        stack, own = reader.read(thread)
        waiting = () if own else reader.list_waiting(thread)
        self._facts = state_facts(self._point, (own or stack)[:FRAMES_SHOWN], waiting)
        node.stall_notes.append(remark := REACHED + self._point.describe(node.name))
        self._world.current.wide = True
        if node.debugger is not None:
            node.debugger.reaches_point(thread, remark)

    def find_victim(self, thread: Thread) -> bool:
        """Return whether the kill is due. It comes at the stop that follows the write."""
        return self._stage is Stage.FAILED

    def strike(self, thread: Thread, is_due: bool) -> None:
        self._kill()

    def _hold(self, lane: Lane) -> None:
        self._held.append(lane)
        self._world.links.hold(lane, _HOLD)

    def _call_on(self, host: ProcessNode, seconds: float, function: Callable[[], None]) -> None:
        host.alarms.append(Delay(host.time.now + int(seconds * 1e9), function))
        self._world.current.wide = True
        self._world.wakes_at(host.index, host.earliest())

    def _reset(self) -> None:
        (lane,) = self._held
        for end in filter(None, (lane.begin, lane.end)):
            end.reset_after_cut()
        self._end()

    def _resume(self) -> None:
        if self._stage is Stage.DISTURBED:
            self._world.paused.discard(self._node.index)
            self._world.links.wakes(self._node.index)
            self._call_on(self._node, 0.0, self._end)

    def _end(self) -> None:
        what = "resumes" if self._point.effect == PAUSE else "has its connection reset"
        self._node.stall_notes.append(f"{OVER}{self._node.name} {what}")
        self.note_stop()

    def note_stop(self) -> None:
        super().note_stop()
        while self._held:
            self._world.current.wide = True
            self._world.links.unhold(self._held.pop(), _HOLD)
