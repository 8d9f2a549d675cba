"""The actor adapter, demi's side: a world of plain classes, one handler call per step.

The enabled events are one sorted list that every send, arming and arrival keeps up to
date, so a step costs what it changes and not what is pending.

A message that reaches a node that is down, or crosses a cut link, is a step that runs no handler and
loses the message.  A handler that raises crashes its node; what it sent before is in flight.
Not here: choosing, recording, naming; the network and timers (`interpose/network`), faults
and inputs (`__init__.py`), digests and checkpoints (`state.py`).
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from demi.core.errors import ContractError, DemiError, TargetError
from demi.core.events import Event, External, Kind, remove_sorted
from demi.core.invariant import Duty
from demi.core.world import Capabilities, Step, World, node_names
from demi.interpose.actors.faults import ActorFaults, is_delay
from demi.interpose.actors.inspection import ActorsInside
from demi.interpose.actors.node import Context, Node
from demi.interpose.actors.state import BOOT, ActorState, NodeSaved
from demi.interpose.canonical import Canon
from demi.interpose.network.delivery import make_network
from demi.interpose.network.model import (
    DELIVERY_SECONDS,
    TIMER,
    Armed,
    may_fire,
    parse_policy,
    timer_slot,
)
from demi.interpose.node_view import CachingView
from demi.interpose.payload import Freezer, Serialized, serialize
from demi.interpose.python.call_sites import failure_of, place_of

DELIVER = int(Kind.DELIVER)
_ON = {int(Kind.TIMER): "a timer", int(Kind.INJECT): "an input"}
MACHINES = {"causal": 2}
"""See `Capabilities`; on machine 1 a message that was lost still taught its receiver."""
TimerCall = tuple[str, float | None]
"""A timer that a handler arms for so many seconds, or disarms."""


def actors(world: World) -> ActorWorld | None:
    """A world of actors as one: its steps touch one node provably, and its state can be read and set."""
    return world if isinstance(world, ActorWorld) else None


def plain_actors(world: World) -> ActorWorld | None:
    """The same, where no subclass may have added to the state."""
    return world if type(world) is ActorWorld else None


class ActorWorld(ActorState, ActorsInside):
    """A World of `Node` objects.

    nodes: name -> factory of the node.  observe(node): what invariants and viewers see, best a
    NamedTuple of immutable values; without it, a copy of the fields.  network, timers, lossy: see
    `demi/interpose/network`.
    inputs: label -> args -> message, for INJECT externals; without it, the message is (label, args).
    autostart: every node is started by `reset`; otherwise START externals do it.

    Raises TargetError for a bad name or a constructor that raises; a handler's ContractError ends the
    run.
    """

    def __init__(
        self,
        nodes: Mapping[str, Callable[[], Node]],
        *,
        observe: Callable[[Any], Any] | None = None,
        network: str = "fifo",
        timers: str = "free",
        lossy: bool = False,
        inputs: Mapping[str, Callable[[Any], Any]] | None = None,
        autostart: bool = True,
    ) -> None:
        self.names: Sequence[str] = node_names(nodes)
        self.capabilities = Capabilities(
            network, timers, lossy, checkpoint=True, machine=MACHINES.get(network, 1)
        )
        self.freezer = Freezer()
        self._canon = Canon(self.freezer)
        self.seed = 0
        self.timer_calls: list[TimerCall] | None = None  # of handlers, while somebody wants them
        self.reads_clock = False  # some node has read its clock, which is state from then on
        self.index = {name: i for i, name in enumerate(self.names)}
        self._factories = tuple(nodes.values())
        self._observe = observe or self._fields
        self._policy = parse_policy(timers)
        self._free = self._policy.word == "free"
        self._inputs = dict(inputs or {})
        self._autostart = autostart
        self._contexts = [
            Context(self, i, name, [peer for peer in self.names if peer != name])
            for i, name in enumerate(self.names)
        ]
        self._known_marks: dict[int, tuple[object, bytes]] = {}
        self._rests: dict[tuple[object, ...], bytes] = {}
        self._shown: dict[int, tuple[object, Any]] = {}
        self._prints: dict[int, tuple[object, object]] = {}
        self.events: list[Event] = []
        self.network = make_network(network, self.events, len(self.names), lossy)
        self.push, self._take = self.network.push, self.network.take
        self._silence = self.network.save()  # before anything was sent
        self._timer_names: dict[int, str] = {}  # They outlive a reset, as checkpoints do.
        self.reset(0)

    # ---- the life of a run

    def reset(self, seed: int) -> Step:
        """Start over; returns what starting the nodes did."""
        self.seed = seed
        count = len(self.names)
        self.events.clear()
        self.network.load(self._silence)
        self._nodes: list[Node | None] = [None] * count
        for context in self._contexts:
            context.begin(seed)
        self._saved: list[NodeSaved | None] = [None] * count  # None: changed since
        self._marks: list[bytes | None] = [None] * count  # the same for `digest`
        self._armed: Armed = {}
        self._armings: dict[tuple[int, int], int] = {}
        self._late: dict[tuple[int, int], tuple[int, int]] = {}
        self._clocks = [0.0] * count
        self.cut: frozenset[tuple[int, int]] = frozenset()
        self.promised: frozenset[Duty] = frozenset()
        self._view = CachingView(
            self.names,
            self._nodes,
            self._observe,
            self.enabled,
            self.moment,
            self.freezer.immutable,
        )
        self.current = step = Step(BOOT)
        self.delivered = None
        self._outside = ActorFaults(self)
        if self._autostart:
            for node in range(count):
                known = len(step.log)
                self.start(node, "on_start")
                if len(step.log) > known:
                    quiet = [()] * (node - len(step.boot_logs))
                    step.boot_logs = [*step.boot_logs, *quiet, step.log[known:]]
        self._view.touched = range(count)
        return step

    def enabled(self) -> Sequence[Event]:
        events = self.events
        if self._late:
            late = set(self._late.values())
            events = [one for one in events if one[0] != DELIVER or (one[1], one[2]) not in late]
        if self._free:
            return events
        middle = bisect_left(events, (TIMER, -1, -1, -1))
        timers = may_fire(self._policy, self._armed, max(self._clocks), middle > 0)
        return events[:middle] + timers + events[middle:] if timers else events

    def node_time(self, node: int) -> float:
        """Return the virtual time of a node in seconds."""
        return self.clock(node)

    def due(self, event: Event) -> float:
        """When an armed timer is due, in virtual seconds."""
        return self._armed[event[1], event[2]][2]

    def allowed(self, event: Event) -> bool:
        kind = event[0]
        if kind == DELIVER:
            late = self._late and (event[1], event[2]) in self._late.values()
            return not late and self.network.allowed(event)
        events = self.enabled() if kind == TIMER else self.events
        at = bisect_left(events, event)
        return at < len(events) and events[at] == event

    def step(self, event: Event) -> Step:
        if not self.allowed(event):
            return Step(event, False)
        return self.take(event)

    def take(self, event: Event) -> Step:
        """`step` for an event known to be enabled: the hot path of random exploration."""
        self.current = step = Step(event)
        kind, node, peer, _ = event
        if kind == DELIVER:
            lost: list[Event] = []
            arrive = self._take  # a local, as in `Context.send`
            self.delivered = packet = arrive(event, lost)
            if lost:
                step.lost = lost
            self._clocks[node] += DELIVERY_SECONDS
            actor = self._nodes[node]
            if actor is None or (self.cut and (peer, node) in self.cut):
                step.received = False
                self.network.missed()
            else:
                if type(packet) is Serialized:
                    packet = self._opened(packet, event)
                self._saved[node] = self._marks[node] = None
                try:
                    actor.on_message(self._contexts[node], self.names[peer], packet)
                except BaseException as error:
                    self.fail(node, error)
            self._view.stepped(node)
        elif kind == TIMER:
            self._fire(event)
            self._view.stepped(node)
        else:
            self._outside.take(event)
            self._view.forget(node)
            self._view.touched = (node,)
        if self._outside.watching:
            self._outside.refresh()
        return step

    def place(
        self, nodes: Mapping[str, Mapping[str, Any]], messages: Sequence[tuple[str, str, Any]]
    ) -> None:
        """Go on from a state that no run needs to reach: fields of nodes, and messages in flight."""
        for name, fields in nodes.items():
            node = self.index_of(name, "a state")
            for field, value in fields.items():
                setattr(self._nodes[node], field, value)
            self._saved[node] = self._marks[node] = None
            self._view.forget(node)
        for sender, receiver, message in messages:
            to = self.index_of(receiver, "a state")
            packet = message if self.freezer.immutable(message) else self.serialized(to, message)
            self.push(self.index_of(sender, "a state"), to, packet)
        self._view.touched = range(len(self.names))

    def observe(self) -> CachingView:
        return self._view

    def close(self) -> None:
        """Nothing is open outside memory."""

    # ---- what handlers do, called by their context

    def index_of(self, name: str, sender: str) -> int:
        """The index of a node name.  Raises ContractError for an unknown one."""
        found = self.index.get(name)
        if found is None:
            raise ContractError(
                f"{sender} sends to unknown node {name!r}",
                where=self._where(),
                remedy="nodes: " + ", ".join(self.names),
            )
        return found

    def serialized(self, node: int, msg: Any) -> Serialized:
        """A mutable message frozen at the send."""
        return serialize(msg, f"sent by {self._where()}")

    def arm(self, node: int, name: str, after: float) -> None:
        """Arm a timer, replacing an earlier arming."""
        slot = timer_slot(name)
        key = (node, slot)
        if self.timer_calls is not None:
            self.timer_calls.append((name, after))
        armed, step = self._armed, self.current
        before = armed.get(key)
        n = self._armings.get(key, 0)
        self._armings[key] = n + 1
        event = (TIMER, node, slot, n)
        if before is not None:
            old = (TIMER, node, slot, before[0])
            step.cancelled = [*step.cancelled, old]
            if self._free:  # the new arming takes the same place in the canonical order
                self.events[bisect_left(self.events, old)] = event
        else:
            self._timer_names[slot] = name
            if self._free:
                insort(self.events, event)
        armed[key] = (n, name, self.clock(node) + after)
        step.armed = [*step.armed, event]

    def disarm(self, node: int, name: str) -> None:
        """Disarm a timer if it is armed."""
        key = (node, timer_slot(name))
        if self.timer_calls is not None:
            self.timer_calls.append((name, None))
        if key in self._armed:
            self._disarm(key)

    def _disarm(self, key: tuple[int, int]) -> None:
        n, _, _ = self._armed.pop(key)
        event = (TIMER, key[0], key[1], n)
        if self._free:
            remove_sorted(self.events, event)
        step = self.current
        step.cancelled = [*step.cancelled, event]

    def logged(self, text: str) -> None:
        """A log line of the running handler."""
        step = self.current
        step.log = [*step.log, str(text)]

    # ---- steps other than deliveries

    def _fire(self, event: Event) -> None:
        _, node, slot, _ = event
        name = self._unarm(event)
        if self._late.pop((node, slot), None) is None:
            self.run(node, "on_timer", name)
        else:
            self.current.wide = True

    def _unarm(self, event: Event) -> str:
        """The timer's time has come; returns its name."""
        _, node, slot, _ = event
        _, name, deadline = self._armed.pop((node, slot))
        if self._free:
            remove_sorted(self.events, event)
        self._clocks[node] = max(self.clock(node) + DELIVERY_SECONDS, deadline)
        return name

    def delay(self, src: int, dst: int, seconds: float) -> None:
        """What is and comes on its way from src to dst waits for so long, whatever happens to dst."""
        name = f"delay({self.names[src]})"
        self.arm(dst, name, seconds)
        self._late[dst, timer_slot(name)] = (dst, src)
        self.current.wide = True

    def delayed(self, src: int, dst: int) -> bool:
        return (dst, src) in self._late.values()

    def run(self, node: int, handler: str, *args: Any) -> None:
        """Run one handler of a node that is up; an exception crashes the node."""
        actor = self._nodes[node]
        self._saved[node] = self._marks[node] = None
        try:
            getattr(actor, handler)(self._contexts[node], *args)
        except BaseException as error:
            self.fail(node, error)

    def start(self, node: int, handler: str) -> None:
        """A new node object; `handler` is on_start or on_restart."""
        try:
            self._nodes[node] = self._factories[node]()
        except (Exception, SystemExit) as error:
            raise TargetError(
                f"the constructor of node {self.names[node]} raised {type(error).__name__}: {error}",
                where=place_of(error.__traceback__),
                remedy="construct nodes without effects; use on_start for what may fail",
            ) from error
        self._contexts[node].rewind(None)
        self.run(node, handler)

    def stop(self, node: int) -> None:
        """The node loses its volatile state and its timers."""
        self._nodes[node] = None
        self._saved[node] = self._marks[node] = None
        for key in sorted(key for key in self._armed if key[0] == node):
            if key not in self._late:
                self._disarm(key)
        self._view.forget(node)
        self._outside.refresh()

    def fail(self, node: int, error: BaseException) -> None:
        """A handler raised: the node is down."""
        if isinstance(error, (DemiError, KeyboardInterrupt)):
            raise error
        self.current.failure = failure_of(self.names[node], error)
        self.stop(node)

    def alive(self, node: int) -> bool:
        return self._nodes[node] is not None

    def _opened(self, packet: Serialized, event: Event) -> Any:
        if not packet.unchanged():
            src, dst = self.names[event[2]], self.names[event[1]]
            raise ContractError(
                f"{src} changed a message after sending it to {dst}",
                where=self._where(),
                remedy="send a tuple or a frozen dataclass, or a copy",
            )
        return packet.open()

    def _where(self) -> str:
        """`n1, on message 2 from n2`: the handler that is running."""
        kind, node, peer, n = self.current.event
        if node < 0:
            return "the start of a node"
        on = f"message {n + 1} from {self.names[peer]}" if kind == DELIVER else _ON.get(kind, "")
        return f"{self.names[node]}, on {on or Kind(kind).name.lower()}"

    # ---- what the outside does

    def offer(self, externals: Sequence[External]) -> list[Event]:
        return self._outside.offer(externals)

    def withdraw(self, event: Event) -> None:
        self._outside.withdraw(event)

    def input(self, external: External) -> Any:
        """The message of an INJECT.  Raises TargetError for an unknown input."""
        if not self._inputs or is_delay(external):
            return (external.label, external.args)
        make = self._inputs.get(external.label)
        if make is None:
            raise TargetError(
                f"the target has no input {external.label!r}",
                where=external.id,
                remedy="known: " + ", ".join(sorted(self._inputs)),
            )
        return make(external.args)
