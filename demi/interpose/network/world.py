"""Share the network side of the thread and process worlds.

Messages in flight, partitions and pending externals are the same data in both runtimes, so the code to
read, hash, cut and heal them is shared.

A running program's state cannot be read in full, because its threads have local variables. But its
state follows from its inputs, so the state digest covers each node's input history.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Collection, Sequence
from math import inf
from typing import Any
from zlib import crc32

from demi.core.calls import CallTree
from demi.core.events import DELAY, Event, Kind
from demi.core.invariant import Violation
from demi.core.world import Capabilities, RunDiagnostics, Step
from demi.interpose.framing.base import MakeDecoder
from demi.interpose.framing.message_pack import with_message_pack
from demi.interpose.framing.recognize import decode_for_display
from demi.interpose.network.exchanges import LongExchanges
from demi.interpose.network.lifecycle import Lifecycle
from demi.interpose.network.model import Armed, TimerPolicy, may_fire
from demi.interpose.network.nodes import NodePorts
from demi.interpose.network.streams import WirePacket
from demi.interpose.payload import to_json
from demi.machine.lanes import LaneNet

DELIVER = int(Kind.DELIVER)
TIMER = int(Kind.TIMER)
_ORDERED = TimerPolicy("ordered")


class ConnectedWorld(Lifecycle):
    """The base class of `ThreadsWorld` and `ProcessWorld`.

    Attributes:
        kernel: Holds the hosts, each with its input history.
        links: The messages in flight.
        net: The connections.
        paused: The nodes that currently take no steps.
    """

    names: Sequence[str]
    capabilities: Capabilities
    kernel: Any
    _policy: TimerPolicy
    events: list[Event]
    current: Step
    paused: set[int]
    _last: tuple[Event, WirePacket] | None
    links: LaneNet
    calls: CallTree
    net: NodePorts
    _decoder: Callable[[int], MakeDecoder | None]
    _one_machine = False
    _timers_race_until = -inf
    """The virtual time until which timers may overtake other events despite the policy."""
    _condition = ""
    """How this run has departed from the timer policy, or "" if it has not."""
    _overtakings: tuple[tuple[Step, bool, str], ...] = ()
    """The timer that matters most among those which have overtaken something, and the latest. Each is
    given by its step, whether its node is a mere client, and its condition."""
    starts_later: Collection[str] = ()
    """The nodes that stay down until a `start` event."""
    seed = 0
    _log: list[str]
    _show: Callable[[bytes], Any] = staticmethod(decode_for_display)

    def enabled(self) -> Sequence[Event]:
        """Return the events that may happen now."""
        raise NotImplementedError

    def work(self, node: int, function: Callable[[], Any]) -> None:
        """Call `function` on a node, then let the node run until it blocks."""
        raise NotImplementedError

    def later(self, node: int, seconds: float, function: Callable[[], Any]) -> None:
        """Call `function` on a node after `seconds` of that node's virtual time."""
        raise NotImplementedError

    # ---- messages

    def _working(self, node: int) -> Sequence[tuple[str, int]] | None:
        """Return the calls (requests between services) that a node has worked on in this step, or None if
        that is unknown. Subclasses implement this for `CallTree`.
        """
        raise NotImplementedError

    def _no_messages(self) -> None:
        """Create an empty network and call tree for a new run."""
        self.calls = CallTree(self.names, self._decode_packet, self._working)
        self.events = []
        self.paused = set()
        self._timers_race_until = -inf
        self._condition = ""
        self._overtakings = ()
        self._exchanges = LongExchanges()
        self._follows_exchanges = self._policy.word == "ordered"
        aged = self._policy.word == "bounded"
        free = self._policy.word == "free"
        self.links = LaneNet(
            self.events,
            self.calls.notes,
            self.kernel.clocks.__getitem__ if free else None,
            now=self._seconds if aged else None,
        )
        self.net = self.kernel.network = NodePorts(
            self.kernel,
            self.links,
            decoder=self._decoder,
            report=self._report,
            one_machine=self._one_machine,
        )
        self.net.whole = self.seed % 2 == 1

    def boot(self, node: int) -> None:
        """Start the program of a node."""
        raise NotImplementedError

    def _boot_all(self) -> list[list[str]]:
        """Start all nodes but those of `starts_later`, and return the lines that each has logged."""
        logs = []
        for node in range(len(self.names)):
            known = len(self._log)
            if self.names[node] not in self.starts_later:
                self.boot(node)
            logs.append(self._log[known:])
        return logs

    def _seconds(self) -> float:
        """Return the virtual time, under timer policies where all nodes share one clock."""
        raise NotImplementedError

    def _may_fire(self, armed: Armed, deliveries: bool) -> list[Event]:
        """Return the timer events that may fire now; `deliveries` says whether other events are enabled."""
        now = self._seconds()
        since = self.links.waiting_since(self.paused)
        if deliveries and now <= self._timers_race_until:
            racing = {
                key: timer for key, timer in armed.items() if timer[2] <= self._timers_race_until
            }
            return may_fire(_ORDERED, racing, now, False)
        return may_fire(self._policy, armed, now if since is None else since, deliveries)

    def let_timers_race(self, seconds: float) -> None:
        """Let timers overtake messages and ready threads for a while, although they are `ordered`."""
        if self._policy.word == "ordered":
            self._timers_race_until = self._seconds() + seconds

    def _note_overtaking(self, timer: Event) -> None:
        """If a timer fires ahead of a deliverable message or a ready thread, record that as a timing
        condition with which to annotate a later violation.
        """
        waiting = [
            event for event in self.events if event[0] <= TIMER and event[1] not in self.paused
        ]
        if not waiting:
            return
        event = next((event for event in waiting if event[1] == timer[1]), waiting[0])
        node = self.names[event[1]]
        if event[0] == DELIVER:
            overtaken = f"{self.names[event[2]]} > {node} {self.label(event)} arrives"
        else:
            overtaken = f"a ready thread of {node} runs"
        self._condition = f"a timer of {self.names[timer[1]]} expires before {overtaken}"
        is_client = self.names[timer[1]] not in self.net.listening_nodes(self.names)
        self._overtakings = *self._most_telling(), (self.current, is_client, self._condition)

    def _most_telling(self) -> list[tuple[Step, bool, str]]:
        """Return the last overtaking timer that had a visible effect, rather than the tick of a server."""
        ranked = sorted(
            self._overtakings, key=lambda one: (bool(one[0].sent or one[0].log), one[1])
        )
        return ranked[-1:]

    def qualify(self, violation: Violation) -> Violation:
        """Return the violation, annotated with the target's assumptions that this run has broken."""
        condition = self._condition
        if self._overtakings and condition == self._overtakings[-1][2]:
            condition = self._most_telling()[0][2]
        known = [text for text in (violation.detail.condition, condition) if text]
        return violation.with_condition(", and ".join(known)) if self._condition else violation

    def label(self, event: Event) -> str:
        """Return the message type, timer name or input label of an event."""
        raise NotImplementedError

    @property
    def held(self) -> set[tuple[int, int]]:
        """The directions (a, b) that a one-way partition blocks."""
        return self.links.held

    @property
    def cut(self) -> set[tuple[int, int]]:
        """The pairs of nodes that are partitioned in both directions."""
        return self.links.cut

    def diagnostics(self) -> RunDiagnostics:
        """Describe the run so far; see `SupportsDiagnostics`."""
        return RunDiagnostics(
            loopback_only_listeners=[*self.net.out_of_reach],
            blocked_directions=sorted(self.net.blocked),
            listening_nodes=self.net.listening_nodes(self.names),
        )

    def packet(self, event: Event) -> WirePacket:
        """Return the packet of a message that is in flight or has just arrived."""
        if self._last is not None and self._last[0] == event:
            return self._last[1]
        found: WirePacket = self.links.peek(event)
        return found

    def fingerprint(self, event: Event) -> object:
        """Return a delivery's label and bytes, which identify it across runs, or None for other events."""
        if event[0] != DELIVER:
            return None
        packet = self.packet(event)
        return packet.label, packet.data

    def payload(self, event: Event) -> Any:
        """Return the JSON form of a message or of an input's arguments, or None for a timer."""
        if event[0] != DELIVER:
            return None if event[0] == TIMER else self.external(event).args
        return self.payload_of(self.packet(event))

    def payload_of(self, packet: WirePacket) -> Any:
        """Return the content of a message as JSON data."""
        said = self._decode_packet(packet) if packet.data else None
        if not packet.call:
            return said
        return {"call": packet.call, **(said if isinstance(said, dict) else {"data": said})}

    def _decode_packet(self, packet: WirePacket) -> Any:
        """Decode a packet for display as JSON or text, falling back to hexadecimal."""
        read = packet.read if self._show is decode_for_display else None
        try:
            said = to_json((read or self._show)(packet.data))
            return with_message_pack(said)
        except Exception:  # a chunk, or a message of another kind
            return packet.data.hex()

    def in_flight(self, dst: int, src: int) -> Sequence[Event]:
        """Return the delivery events of the messages in flight from `src` to `dst`, oldest first."""
        return self.links.channel(dst, src)

    def channels(self) -> Sequence[tuple[int, int]]:
        """Return the sorted (receiver, sender) pairs of the channels with a message in flight."""
        return self.links.channels()

    # ---- digests

    def _text(self, node: int) -> str:
        """Return a text that identifies a node's state, for digests."""
        raise NotImplementedError

    def _waiting(self) -> object:
        """Return a description of the armed timers, for the state digest."""
        raise NotImplementedError

    def node_digest(self, node: int) -> str:
        """Return a short hexadecimal hash of one node's state."""
        return f"{crc32(self._text(node).encode('utf-8', 'surrogatepass')):08x}"

    @property
    def hidden_state(self) -> str:
        """What `digest` leaves out."""
        return "the memory of its programs"

    def digest(self) -> bytes:
        """Return a 16-byte hash of the nodes, messages in flight, timers, faults and offered inputs."""
        flight = [
            (lane.dst, lane.src, DELAY in lane.holds, [*map(self.fingerprint, lane.queue)])
            for lane in self.links.busy()
        ]
        whole = [
            [self._text(node) for node in range(len(self.names))],
            flight,
            self._waiting(),
            sorted(self.cut),
            sorted(self.held),
            self._outside.waiting(),
            *([sorted(self.paused)] if self.paused else []),
            *self.links.ages(),
            *self.net.waiting(),
        ]
        text = repr(whole).encode("utf-8", "surrogatepass")
        return hashlib.blake2b(text, digest_size=16).digest()

    # ---- what the outside does

    def alive(self, node: int) -> bool:
        """Return whether a node is up."""
        up: bool = self.kernel.hosts[node].up
        return up

    def sever(self, a: int, b: int, one_way: bool) -> None:
        """Partition two nodes, or with `one_way`, hold the messages from a to b."""
        self.net.cut(a, b, one_way)

    def mend(self, a: int, b: int, one_way: bool) -> None:
        """Heal a partition between two nodes."""
        self.net.heal(a, b, one_way)

    def on_time(self, src: int, dst: int) -> None:
        """Release the delayed messages from `src` to `dst`."""
        for lane in self.links.lanes(src, dst):
            self.links.unhold(lane, DELAY)

    def _isolate(self, node: int, off: bool = False) -> None:
        """Disconnect a crashed node; what it already sent arrives, followed by the end of each connection.

        With `off`, its machine has lost power as well.
        """
        self.paused.discard(node)
        self.current.wide = True  # others' connections are not what they were
        self.net.close_crashed_node(self.kernel.hosts[node], off)

    def _report(self, why: str) -> None:
        """Add a warning to the log of the current step."""
        self._log.append(why)
