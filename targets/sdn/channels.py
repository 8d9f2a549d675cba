"""The control network: switch-to-controller connections, and datagrams between controllers.

A channel is a (controller, switch) pair. When it closes, its messages in flight are lost and both ends
notice, as with TCP. A switch may also reconnect before the controller notices; the old channel is then
half-open until an event closes it. Cutting a control link closes its channel until the link heals.
"""

from __future__ import annotations

from collections.abc import Sequence

from demi.core.errors import TargetError
from demi.core.events import Event
from demi.core.invariant import Failure
from demi.interpose.notices import Notices
from demi.targets.sdn.check.fates import islands
from demi.targets.sdn.clock import CLOCK, RECONNECT, Clock
from demi.targets.sdn.controllers.call_sites import Stack
from demi.targets.sdn.controllers.interface import Between, Controller, Talks, Trouble
from demi.targets.sdn.controllers.observed import Informed
from demi.targets.sdn.controllers.wrapped import sender_of
from demi.targets.sdn.flight import control_link
from demi.targets.sdn.openflow import v1_0
from demi.targets.sdn.openflow.wire import VERSION, Malformed, NotSimulated, Type, pack, split
from demi.targets.sdn.reading import Reading

HALF_OPEN_MAX = 3  # old connections of one switch at one controller: more of them show nothing new
BACKOFF_SECONDS = 1.0, 2.0, 4.0, 8.0
"""How long Open vSwitch waits before it connects again. The last one repeats."""
_SHOWN_LINES = 5
_BAD_PACKET = 1, 12  # The error of a packet-out that has no packet.
FATAL = frozenset(("exception", "died", "escape", "stuck", "start"))


class Channels(Reading):
    """The part of `NetworkWorld` that connects switches and controllers.

    Attributes:
        open: The (controller, switch) pairs that have a connection.
        half_open: For each pair, how many old connections the controller still considers open.
        parted: The control links that are cut, as (controller, switch or controller).
        absent: The control links that do not exist at all.
        homes: With in-band control, the switch that each controller is attached to.
        talkers: The controllers that exchange datagrams.
        by_dpid: The node index of each datapath id.
        translators: The translator of each connection on which OpenFlow 1.0 is spoken.
        senders: The application's stack for each message that a controller has sent in this run.
        hang_ups: How often each connection has ended by itself.
        redialling: The connections that have so ended, and that their switch will open again.
        has_buffers: Whether switches buffer packets under OpenFlow 1.0.
        exceptions: `fail` if an exception of a controller ends the run, or `log`.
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
    translators: dict[tuple[int, int], v1_0.Translator]
    senders: dict[Event, Stack]
    hang_ups: dict[tuple[int, int], int]
    redialling: set[tuple[int, int]]
    has_buffers: bool
    exceptions: str
    notices: Notices
    _rest: dict[tuple[int, int], bytes]

    def connect(self, node: int, switch: int) -> None:
        """Open the control channel from a running switch to a live controller, unless the link is cut."""
        dpid = self.topology.dpids[self.names[switch]]
        if (node, switch) in self.open or (node, switch) in self.parted:
            return
        if not self.controllers[node].connect(dpid):
            return
        self.open.add((node, switch))
        self._rest.pop((node, switch), None)
        self.translators.pop((node, switch), None)
        self.push(switch, node, pack(Type.HELLO))
        self.run(node)

    def reopen(self, node: int, switch: int) -> None:
        """Reconnect a switch, leaving its old connection half-open at the controller."""
        if not self.may_reopen(node, switch):
            return
        if self.controllers[node].leave(self.topology.dpids[self.names[switch]]):
            self._drop_channel(node, switch)
            self.half_open[node, switch] = self.half_open.get((node, switch), 0) + 1
            self.connect(node, switch)

    def may_reopen(self, node: int, switch: int) -> bool:
        """Return whether a switch can reconnect and leave one more half-open connection at this
        controller.
        """
        few = self.half_open.get((node, switch), 0) < HALF_OPEN_MAX
        return (node, switch) in self.open and few and self.controllers[node].exact

    def lapse(self, node: int, switch: int) -> None:
        """Let the controller notice that its oldest half-open connection to a switch has closed."""
        if (node, switch) in self.half_open:
            self.half_open[node, switch] -= 1
            if not self.half_open[node, switch]:
                del self.half_open[node, switch]
            self.controllers[node].lapse(self.topology.dpids[self.names[switch]])
            if node not in self.paused:
                self.run(node)

    def disconnect(self, node: int, switch: int) -> None:
        """Close a control channel, drop its messages in flight, and let the controller notice."""
        if (node, switch) not in self.open:
            return
        self._drop_channel(node, switch)
        if self.controllers[node].alive:
            self.controllers[node].disconnect(self.topology.dpids[self.names[switch]])
            if node not in self.paused:
                self.run(node)

    def _hang_up(self, node: int, switch: int) -> None:
        """Close a channel that one of its ends has given up. The switch connects again after a while."""
        was_open = (node, switch) in self.open
        self.disconnect(node, switch)
        if not was_open:
            return
        earlier = self.hang_ups.get((node, switch), 0)
        self.hang_ups[node, switch] = earlier + 1
        self.redialling.add((node, switch))
        deadline = self.clock.now + BACKOFF_SECONDS[min(earlier, len(BACKOFF_SECONDS) - 1)]
        if earlier < len(
            BACKOFF_SECONDS
        ):  # Otherwise a controller that always hangs up would never rest.
            self.clock.horizon = max(self.clock.horizon, deadline + self.clock.settle)
        self.clock.set(switch, RECONNECT, deadline, self.current)

    def redial(self, switch: int) -> None:
        """Open the channels of a switch again that have ended by themselves."""
        for node in range(len(self.controllers)):
            if (node, switch) in self.redialling:
                self.redialling.remove((node, switch))
                if self.controllers[node].alive and node not in self.paused:
                    self.catch_up(self.controllers[node])
                    self.connect(node, switch)

    def _drop_channel(self, node: int, switch: int) -> None:
        """Remove the switch's side of a control channel, with its messages in flight and its role."""
        self.current.wide = True  # This changes the switch too, even if nothing is in flight.
        self.open.discard((node, switch))
        self.release(node, switch)
        self.lose(node, switch)
        self.lose(switch, node)
        it = self.wiring.switches[self.names[switch]]
        if it is not None:
            it.roles.pop(node, None)
            it.async_masks.pop(node, None)

    # ---- links of the control network

    def part(self, node: int, other: int) -> None:
        """Cut a control link, which closes its connection and drops its messages in flight."""
        self.parted.add((node, other))
        self.disconnect(node, other)
        self.lose(node, other)
        self.lose(other, node)

    def join(self, node: int, other: int) -> None:
        """Heal a control link, and reconnect the switch at its end."""
        self.parted.discard((node, other))
        if other >= len(self.controllers) and self.wiring.switches[self.names[other]] is not None:
            self.connect(node, other)

    def follow_cables(self) -> None:
        """With in-band control, cut or heal each control link to match the connectivity of the data
        network.
        """
        parts = islands(self.wiring)
        components = [parts.get(name) for name in (*self.homes, *self.topology.switches)]
        for node in range(len(self.homes)):
            for other in range(node + 1, len(components)):
                link = (node, other)
                if components[node] is None or components[node] != components[other]:
                    self.part(*link)
                elif link in self.parted and link not in self.absent:
                    self.join(*link)

    def pass_on(self, node: int) -> None:
        """Put a controller's datagrams to other controllers in flight, and drop the undeliverable ones."""
        for name, message in self.talkers[node].said():
            other = self.index.get(name, -1)
            if other in self.talkers and control_link(node, other) not in self.parted:
                self.push(node, other, message)

    def hear(self, node: int, peer: int, message: Between) -> None:
        """Deliver a datagram from controller `peer` to controller `node`, and let that one react."""
        if self.controllers[node].alive:
            self.catch_up(self.controllers[node])
            self.talkers[node].hear(self.names[peer], message)
            self.run(node)

    # ---- a controller runs

    def catch_up(self, controller: Controller, now: float | None = None) -> None:
        """Advance a controller's clock to `now`, by default the network's virtual time."""
        behind = (self.clock.now if now is None else now) - controller.now
        # Its sends may have taken its clock past the timer that is firing.
        if behind > 0 or (now is not None and controller.exact):
            controller.advance(max(behind, 0.0))

    def run(self, node: int) -> None:
        """Run a controller until it is quiescent, and put its output in flight."""
        controller = self.controllers[node]
        controller.quiesce()
        self.collect(node)

    def collect(self, node: int) -> None:
        """Collect a controller's messages, closed channels, next timer, errors and log lines into this
        step.
        """
        controller = self.controllers[node]
        for dpid, data in controller.collect():
            switch = self.by_dpid.get(dpid, -1)
            stack = sender_of(controller, dpid, data)
            if (node, switch) in self.open:
                self._receive(node, switch, data, stack)
        if node in self.talkers:
            self.pass_on(node)
        for dpid in controller.closed():
            self._hang_up(node, self.by_dpid[dpid])
        self.clock.set(node, CLOCK, controller.deadline(), self.current)
        for trouble in controller.errors():
            if trouble.kind == "escape":  # It is no defect.
                raise TargetError(trouble.text, where=trouble.where, remedy=trouble.remedy)
            if trouble.kind == "exception" and self.exceptions == "log":
                line = f"ERROR {trouble.where} raised {trouble.text}"
                self.current.log = (*self.current.log, line)
            elif trouble.kind in FATAL and self.current.failure is None:
                self.current.failure = self._failure(node, trouble)
        lines = controller.log()
        if lines:
            self.current.log = (*self.current.log, *lines)

    def _receive(self, node: int, switch: int, data: bytes, stack: Stack) -> None:
        """Split a controller's output into OpenFlow messages for a switch.

        Malformed output closes the channel.
        """
        try:
            whole, rest = split(self._rest.get((node, switch), b"") + data)
        except Malformed as problem:
            self.current.log = (*self.current.log, f"{self.names[switch]} hangs up: {problem}")
            self._hang_up(node, switch)
            return
        self._rest[node, switch] = rest
        for message in whole:
            if message[1] in (Type.HELLO, Type.ERROR):
                self._negotiate(node, switch, message)
            translator = self.translators.get((node, switch))
            translated, mistake = translator.to_switch(message) if translator else ([message], "")
            if mistake:
                self.note_refusal(switch, "a message", Malformed(mistake))
            self.senders[self.push(node, switch, b"".join(translated))] = stack

    def _negotiate(self, node: int, switch: int, message: bytes) -> None:
        """Choose the version of a connection from the controller's hello. Raises TargetError if it fails."""
        version = message[0]
        is_hello = message[1] == Type.HELLO
        if is_hello and version == v1_0.VERSION:
            if isinstance(self.controllers[node], Informed):
                raise TargetError(
                    f"{self.names[node]} speaks OpenFlow 1.0, but --replay-orders and --eventual need 1.3",
                    remedy="remove that option, or let the controller offer 1.3",
                )
            self.translators[node, switch] = v1_0.Translator(
                self.wiring.table_size, self.has_buffers
            )
        has_refused = not is_hello and message[8:12] == bytes(4)  # HELLO_FAILED, INCOMPATIBLE
        if has_refused or (is_hello and v1_0.VERSION < version < VERSION):
            spoken = f"OpenFlow 1.{version - 1}" if is_hello else "only other versions of OpenFlow"
            output = [*self.current.log, *self.controllers[node].log()]
            raise TargetError(
                f"{self.names[node]} speaks {spoken}, but the simulated switches speak 1.0 and 1.3",
                where=" / ".join(output[-_SHOWN_LINES:]),
                remedy="let it offer one of those; in Ryu, that is the list OFP_VERSIONS",
            )

    def note_refusal(self, switch: int, what: str, problem: Malformed) -> None:
        """Report that a switch has refused a message.

        Raises TargetError if a real switch would have obeyed it, since the run would blame the controller.
        """
        if isinstance(problem, NotSimulated):
            raise TargetError(
                f"{self.names[switch]} cannot carry out {what}: {problem}",
                remedy="demi does not simulate this; test the controller without that feature",
            )
        self.current.log = (*self.current.log, f"{self.names[switch]} refuses {what}: {problem}")
        self.notices.add(f"a switch has refused {what}: {problem}")
        speaks_1_0 = any(link[1] == switch for link in self.translators)
        if problem.code == _BAD_PACKET and speaks_1_0 and not self.has_buffers:
            self.traffic.lacks_buffers = True
            self.notices.add("the controller seems to rely on packet buffers: pass --buffers")

    def _failure(self, node: int, trouble: Trouble) -> Failure:
        """Convert a controller's error report into a `Failure` of its node."""
        kind, _, text = trouble.text.partition(":")
        known = trouble.kind == "exception" and kind.isidentifier()
        error = kind if known else trouble.kind
        function = trouble.where.rsplit(":", 1)[0].rsplit(".", 1)[-1]
        said = text.strip() if known else trouble.text
        if trouble.caller and self.traffic.is_real:
            said = "; ".join(filter(None, (said, f"called from {trouble.caller}")))
        if trouble.remedy:
            said = f"{said}; {trouble.remedy}"
        return Failure(self.names[node], error, trouble.where, said, function, trouble.line)
