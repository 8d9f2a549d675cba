"""Note the requests that programs send to other programs during a survey, and which belong to a job."""

from __future__ import annotations

import re
from collections import Counter, deque
from collections.abc import Sequence
from dataclasses import dataclass

from demi.core.clusters.client_lines import BEGINS
from demi.core.clusters.value_forms import list_encodings
from demi.core.events import Event, Kind
from demi.core.target import SteadyClients
from demi.interpose.network.nodes import NodeSocket
from demi.interpose.processes.faults.request_callers import Callers, RequestCallers
from demi.interpose.processes.faults.request_points import RequestReader
from demi.interpose.processes.kernel.process import Process, Thread
from demi.interpose.processes.world import ProcessWorld
from demi.machine.lanes import Lane

RECENT_VALUES = 32
"""Messages are searched for so many of the latest values."""
_BEFORE_ANY_JOB = 1000
_VALUE = re.compile(r"\b\d{6}\b")


@dataclass(slots=True)
class RequestVisit:
    """One write of a program to a connection that it has opened.

    Attributes:
        step: The number of steps before it.
        names: Those of its requests, beginning with one that has a value, or else an address.
        nth: Its position among the node's writes with that first name in the step, from 1.
        distance: How many writes of the node lie between it and the last message with a value.
    """

    step: int
    node: str
    server: str
    names: tuple[str, ...]
    nth: int
    callers: Callers
    distance: int
    sends_value: bool
    gets_value: bool = False

    @property
    def place(self) -> tuple[str, ...]:
        return self.names[0].partition(" ")[0], *self.callers.stack


class RequestLog:
    def __init__(self, world: ProcessWorld, clients: SteadyClients) -> None:
        self._world = world
        self._reader = RequestReader()
        self._programs = dict(zip(clients.servers, clients.programs, strict=False))
        self.visits: list[RequestVisit] = []
        self.replicas: set[str] = set()
        """The servers whose requests were left out, since they go to the same program."""
        self._marked = clients.marked_workers
        self._step = 0
        self._counts = Counter[tuple[str, str]]()
        self._values = deque[list[bytes]](maxlen=RECENT_VALUES)
        self._distances: dict[str, int] = {}
        self._awaited: dict[Lane, RequestVisit] = {}
        self._callers: dict[Process, RequestCallers] = {}

    def note_client_lines(self, lines: Sequence[str]) -> None:
        for line in lines:
            if f") {BEGINS}" in line:
                self._values.extend(list_encodings(int(value)) for value in _VALUE.findall(line))

    def _has_value(self, data: bytes) -> bool:
        return any(form in data for forms in self._values for form in forms)

    def begin_step(self, step: int, event: Event) -> None:
        world = self._world
        self._step = step
        self._counts.clear()
        if event[0] == Kind.DELIVER and self._has_value(world.packet(event).data):
            self._distances[world.names[event[1]]] = 0
            if visit := self._awaited.get(world.links.lane_of(event)):
                visit.gets_value = True

    def _may_be_replica(self, node: str) -> bool:
        """One program may have several roles, but a replica listens for its peers."""
        world = self._world
        is_listening = bool(world.kernel.by_address[node].machine.listening)
        return is_listening and node not in self._marked

    def note_send(self, thread: Thread, socket: NodeSocket) -> RequestVisit | None:
        """Return the visit that a write adds, unless it is no request or goes to a replica."""
        if not (requests := self._reader.read(socket).requests):
            return None
        node = self._world.names[socket.out.src]
        server = self._world.names[socket.out.dst]
        self._counts.update((node, name) for name in requests)
        if server not in self._programs:
            return None
        if self._programs[server] == self._programs.get(node) and self._may_be_replica(node):
            self.replicas.add(node)
            return None
        if (process := thread.process) not in self._callers:
            self._callers[process] = RequestCallers(process)
        with_value = [name for name, data in requests.items() if self._has_value(data)]
        names = tuple(
            dict.fromkeys([*with_value, *(one for one in requests if " " in one), *requests])
        )
        distance = self._distances.get(node, _BEFORE_ANY_JOB)
        self._distances[node] = 0 if with_value else distance + 1
        callers = self._callers[process].read(thread)
        nth = self._counts[node, names[0]]
        visit = RequestVisit(
            self._step, node, server, names, nth, callers, distance, bool(with_value)
        )
        self.visits.append(visit)
        self._awaited[socket.inn] = visit
        return visit
