"""The control network: connections of switches with controllers, and datagrams between controllers.

A channel is the pair (controller, switch); what was in flight on it goes with it, and
both ends learn of its end by themselves, as over TCP.  A switch may also come again before the controller
learns of the end: the old channel is half open then, and ends by an event of its own.  A link of this
network is cut by itself: its channel ends, and there is none until the link is whole again.

Not here: what a switch or a controller does with a message (`world.py`).
"""

from __future__ import annotations

from collections.abc import Sequence

from demi.core.invariant import Failure
from demi.targets.sdn.check.fates import islands
from demi.targets.sdn.clock import CLOCK, Clock
from demi.targets.sdn.controllers.interface import Between, Controller, Talks, Trouble
from demi.targets.sdn.flight import control_link
from demi.targets.sdn.openflow.wire import Malformed, Type, pack, split
from demi.targets.sdn.reading import Reading

HALF_OPEN_MAX = 3  # old connections of one switch at one controller: more of them show nothing new
FATAL = frozenset(("exception", "died", "escape", "stuck", "start"))


class Channels(Reading):
    """The part of `NetworkWorld` that speaks with controllers.

    open: (controller, switch) with a connection.  half_open: of how many old ones, too, the controller has
    not seen the end.  parted: links of the control network that are cut, (controller, switch or controller).
    absent: those that there never are.  homes: for each controller the switch where it is, in band.
    talkers: controllers that send datagrams to others.  by_dpid: the node of a switch.
    """

    by_dpid: dict[int, int]
    clock: Clock
    controllers: Sequence[Controller]
    index: dict[str, int]
    absent: frozenset[tuple[int, int]]
    half_open: dict[tuple[int, int], int]
    homes: Sequence[str]
    parted: set[tuple[int, int]]
    talkers: dict[int, Talks]
    _rest: dict[tuple[int, int], bytes]

    def connect(self, node: int, switch: int) -> None:
        """A switch that is up opens its channel to a controller that is alive."""
        dpid = self.topology.dpids[self.names[switch]]
        if (node, switch) in self.open or (node, switch) in self.parted:
            return
        if not self.controllers[node].connect(dpid):
            return
        self.open.add((node, switch))
        self._rest.pop((node, switch), None)
        self.push(switch, node, pack(Type.HELLO))
        self.run(node)

    def reopen(self, node: int, switch: int) -> None:
        """The switch connects again; the controller still has the old connection, and may write to it."""
        if not self.may_reopen(node, switch):
            return
        if self.controllers[node].leave(self.topology.dpids[self.names[switch]]):
            self._forget(node, switch)
            self.half_open[node, switch] = self.half_open.get((node, switch), 0) + 1
            self.connect(node, switch)

    def may_reopen(self, node: int, switch: int) -> bool:
        """Is there a connection, to a controller that may have one more of that switch?"""
        few = self.half_open.get((node, switch), 0) < HALF_OPEN_MAX
        return (node, switch) in self.open and few and self.controllers[node].exact

    def lapse(self, node: int, switch: int) -> None:
        """The controller sees the end of the oldest half-open connection."""
        if (node, switch) in self.half_open:
            self.half_open[node, switch] -= 1
            if not self.half_open[node, switch]:
                del self.half_open[node, switch]
            self.controllers[node].lapse(self.topology.dpids[self.names[switch]])
            if node not in self.paused:
                self.run(node)

    def disconnect(self, node: int, switch: int) -> None:
        """The channel is gone, with what was in flight; the controller sees the end of it."""
        if (node, switch) not in self.open:
            return
        self._forget(node, switch)
        if self.controllers[node].alive:
            self.controllers[node].disconnect(self.topology.dpids[self.names[switch]])
            if node not in self.paused:
                self.run(node)

    def _forget(self, node: int, switch: int) -> None:
        """The switch has no connection to that controller any more."""
        self.open.discard((node, switch))
        self.release(node, switch)
        self.lose(node, switch)
        self.lose(switch, node)
        it = self.wiring.switches[self.names[switch]]
        if it is not None:
            it.roles.pop(node, None)

    # ---- links of the control network

    def part(self, node: int, other: int) -> None:
        """The link is cut: what is in flight on it is lost, and a connection over it ends at both ends."""
        self.parted.add((node, other))
        self.disconnect(node, other)
        self.lose(node, other)
        self.lose(other, node)

    def join(self, node: int, other: int) -> None:
        """The link is whole again, and a switch connects over it."""
        self.parted.discard((node, other))
        if other >= len(self.controllers) and self.wiring.switches[self.names[other]] is not None:
            self.connect(node, other)

    def follow_cables(self) -> None:
        """In band, a link is whole while working cables lead from end to end."""
        parts = islands(self.wiring)
        at = [parts.get(name) for name in (*self.homes, *self.topology.switches)]
        for node in range(len(self.homes)):
            for other in range(node + 1, len(at)):
                link = (node, other)
                if at[node] is None or at[node] != at[other]:
                    self.part(*link)
                elif link in self.parted and link not in self.absent:
                    self.join(*link)

    def pass_on(self, node: int) -> None:
        """What a controller sent to others is put in flight; datagrams to nobody are lost."""
        for name, message in self.talkers[node].said():
            other = self.index.get(name, -1)
            if other in self.talkers and control_link(node, other) not in self.parted:
                self.push(node, other, message)

    def hear(self, node: int, peer: int, message: Between) -> None:
        """A datagram of another controller arrives."""
        if self.controllers[node].alive:
            self.catch_up(self.controllers[node])
            self.talkers[node].hear(self.names[peer], message)
            self.run(node)

    # ---- a controller runs

    def catch_up(self, controller: Controller, now: float | None = None) -> None:
        behind = (self.clock.now if now is None else now) - controller.now
        if behind > 0:
            controller.advance(behind)

    def run(self, node: int) -> None:
        """A controller runs to rest and what it wrote is put in flight."""
        controller = self.controllers[node]
        controller.quiesce()
        self.collect(node)

    def collect(self, node: int) -> None:
        controller = self.controllers[node]
        for dpid, data in controller.collect():
            switch = self.by_dpid.get(dpid, -1)
            if (node, switch) in self.open:
                self._receive(node, switch, data)
        if node in self.talkers:
            self.pass_on(node)
        for dpid in controller.closed():
            self.disconnect(node, self.by_dpid[dpid])
        self.clock.set(node, CLOCK, controller.deadline(), self.current)
        for trouble in controller.errors():
            if trouble.kind in FATAL and self.current.failure is None:
                self.current.failure = self._failure(node, trouble)
        lines = controller.log()
        if lines:
            self.current.log = (*self.current.log, *lines)

    def _receive(self, node: int, switch: int, data: bytes) -> None:
        """Bytes of a controller, cut into messages; a stream that cannot be cut is closed."""
        try:
            whole, rest = split(self._rest.get((node, switch), b"") + data)
        except Malformed as problem:
            self.current.log = (*self.current.log, f"{self.names[switch]} hangs up: {problem}")
            self.disconnect(node, switch)
            return
        self._rest[node, switch] = rest
        for message in whole:
            self.push(node, switch, message)

    def _failure(self, node: int, trouble: Trouble) -> Failure:
        kind, _, text = trouble.text.partition(":")
        known = trouble.kind == "exception" and kind.isidentifier()
        error = kind if known else trouble.kind
        function = trouble.where.rsplit(":", 1)[0].rsplit(".", 1)[-1]
        said = text.strip() if known else trouble.text
        if trouble.remedy:
            said = f"{said}; {trouble.remedy}"
        return Failure(self.names[node], error, trouble.where, said, function, trouble.line)
