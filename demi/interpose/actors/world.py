"""Define `ActorWorld`, in which each step is one handler call of one node.

The enabled events are one sorted list that every operation keeps up to date, so a step costs only as
much as it changes. A message to a crashed node or across a cut link is lost in a step that runs no
handler. A handler that raises crashes its node, and the messages that it had sent stay in flight.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from demi.confinement.scope import confine_target, is_refusal, known_escapes
from demi.core.errors import ContractError, DemiError, TargetError
from demi.core.events import Event, External, Kind, remove_sorted
from demi.core.invariant import Duty
from demi.core.world import Capabilities, RunDiagnostics, Step, World, node_names
from demi.faults.kinds import BY_LABEL, Runtime
from demi.faults.recognize import resolve_name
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
_TRIGGERS = {int(Kind.TIMER): "a timer", int(Kind.INJECT): "an input"}
MACHINES = {"causal": 2}
"""The version that traces state for a network model, if it is not 1."""
TimerCall = tuple[str, float | None]
"""The name of a timer and the seconds for which a handler armed it, or None if it cancelled it."""


def actors(world: World) -> ActorWorld | None:
    """Return the world if it consists of actors, whose steps provably touch one node each."""
    return world if isinstance(world, ActorWorld) else None


def plain_actors(world: World) -> ActorWorld | None:
    """Return the world if it is exactly an `ActorWorld`, to whose state no subclass has added."""
    return world if type(world) is ActorWorld else None


class ActorWorld(ActorState, ActorsInside):
    """A world of `Node` objects.

    Args:
        nodes: The factory of each node, by name.
        observe: Returns what invariants see of a node, preferably a NamedTuple of immutable values.
            The default is a copy of its fields.
        network: The delivery order; see `Capabilities`, which also explains `timers` and `lossy`.
        inputs: For each label, a function from an input's arguments to the message that the node
            receives. The default message is `(label, args)`.
        autostart: Start all nodes in `reset`, instead of by START events.
        escapes: The real resources that the nodes may use: socket or file.

    Raises:
        TargetError: A node name is invalid, or a constructor raises.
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
        escapes: Sequence[str] = (),
    ) -> None:
        """Validate the node names, and set up the network, the timer policy and a context for each node.
        The class docstring describes the arguments.
        """
        confine_target(known_escapes(escapes))
        self.names: Sequence[str] = node_names(nodes)
        self.capabilities = Capabilities(
            network, timers, lossy, checkpoint=True, machine=MACHINES.get(network, 1)
        )
        self.freezer = Freezer()
        self._canon = Canon(self.freezer)
        self.seed = 0
        self.timer_calls: list[TimerCall] | None = None  # recorded while the step cache is learning
        self.reads_clock = False  # once a node has read its clock, the time is part of the state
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
        self._empty_network = self.network.save()  # the state of the empty network
        self._timer_names: dict[int, str] = {}  # They outlive a reset, as checkpoints do.
        self.reset(0)

    # ---- the life of a run

    def reset(self, seed: int) -> Step:
        """Start a new run, and return the effects of starting the nodes."""
        self.seed = seed
        count = len(self.names)
        self.events.clear()
        self.network.load(self._empty_network)
        self._nodes: list[Node | None] = [None] * count
        for context in self._contexts:
            context.begin(seed)
        self._saved: list[NodeSaved | None] = [None] * count  # None: changed since
        self._marks: list[bytes | None] = [None] * count  # the same for `digest`
        self._armed: Armed = {}
        self._armings: dict[tuple[int, int], int] = {}
        self._late: dict[tuple[int, int], tuple[int, int]] = {}
        self._clocks = [0.0] * count
        self.clock_read_at = -1.0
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
        """Return the events that can happen next, under the timer policy and any delays."""
        events = self.events
        if self._late:
            late = set(self._late.values())
            events = [
                event for event in events if event[0] != DELIVER or (event[1], event[2]) not in late
            ]
        if self._free:
            return events
        middle = bisect_left(events, (TIMER, -1, -1, -1))
        timers = may_fire(self._policy, self._armed, max(self._clocks), middle > 0)
        return events[:middle] + timers + events[middle:] if timers else events

    def node_time(self, node: int) -> float:
        """Return the virtual time of a node in seconds."""
        return self.clock(node)

    def due(self, event: Event) -> float:
        """Return the virtual time in seconds at which an armed timer is due."""
        return self._armed[event[1], event[2]][2]

    def allowed(self, event: Event) -> bool:
        """Return whether an event may happen now."""
        kind = event[0]
        if kind == DELIVER:
            late = self._late and (event[1], event[2]) in self._late.values()
            return not late and self.network.allowed(event)
        events = self.enabled() if kind == TIMER else self.events
        position = bisect_left(events, event)
        return position < len(events) and events[position] == event

    def step(self, event: Event) -> Step:
        """Execute an event if it is allowed, and return the resulting step."""
        if not self.allowed(event):
            return Step(event, False)
        return self.take(event)

    def take(self, event: Event) -> Step:
        """Execute an event that is known to be enabled. This is the hot path of a search."""
        self.current = step = Step(event)
        kind, node, peer, _ = event
        if kind == DELIVER:
            lost: list[Event] = []
            arrive = self._take  # calling a local is faster
            self.delivered = packet = arrive(event, lost)
            if lost:
                step.lost = lost
            self._clocks[node] += DELIVERY_SECONDS
            actor = self._nodes[node]
            if actor is None or (self.cut and (peer, node) in self.cut):
                step.received = False
                self.network.note_lost()
            else:
                if type(packet) is Serialized:
                    packet = self._open_unchanged(packet, event)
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

    def is_contained(self, step: Step) -> bool:
        """Return whether the last step shared nothing with other nodes; see `SupportsContainment`."""
        uses_time = step.armed or step.cancelled or self._step_with_clock is step
        return not uses_time and (step.event[0] == DELIVER or not self._armed)

    def place(
        self, nodes: Mapping[str, Mapping[str, Any]], messages: Sequence[tuple[str, str, Any]]
    ) -> None:
        """Set fields of nodes and add messages, giving a state that need not be reachable."""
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
        """Return the view of the nodes that invariants read."""
        return self._view

    def close(self) -> None:
        """Do nothing: actors hold no resources."""

    # ---- the effects of handlers, called by their context

    def index_of(self, name: str, sender: str) -> int:
        """Return the index of a node name. Raise ContractError for an unknown one."""
        found = self.index.get(name)
        if found is None:
            raise ContractError(
                f"{sender} sends to unknown node {name!r}",
                where=self._where(),
                remedy="nodes: " + ", ".join(self.names),
            )
        return found

    def serialized(self, node: int, msg: object) -> Serialized:
        """Freeze a mutable message as it is at the time of sending."""
        return serialize(msg, f"sent by {self._where()}")

    def arm(self, node: int, name: str, after: float) -> None:
        """Arm a timer, replacing an earlier arming."""
        slot = timer_slot(name)
        key = (node, slot)
        if self.timer_calls is not None:
            self.timer_calls.append((name, after))
        armed = self._armed
        step = self.current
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
        """Remove an armed timer, and record the cancellation in the current step."""
        n, _, _ = self._armed.pop(key)
        event = (TIMER, key[0], key[1], n)
        if self._free:
            remove_sorted(self.events, event)
        step = self.current
        step.cancelled = [*step.cancelled, event]

    def logged(self, text: str) -> None:
        """Record a log line of the running handler."""
        step = self.current
        step.log = [*step.log, str(text)]

    # ---- steps other than deliveries

    def _fire(self, event: Event) -> None:
        """Fire a timer: run the node's `on_timer` handler, or end a link's delay."""
        _, node, slot, _ = event
        name = self._unarm(event)
        if self._late.pop((node, slot), None) is None:
            self.run(node, "on_timer", name)
        else:
            self.current.wide = True

    def _unarm(self, event: Event) -> str:
        """Remove a timer that fires, advance the node's clock to it, and return its name."""
        _, node, slot, _ = event
        _, name, deadline = self._armed.pop((node, slot))
        if self._free:
            remove_sorted(self.events, event)
        self._clocks[node] = max(self.clock(node) + DELIVERY_SECONDS, deadline)
        return name

    def delay(self, src: int, dst: int, seconds: float) -> None:
        """Hold back all messages from `src` to `dst` for some time, even if `dst` crashes meanwhile."""
        name = f"delay({self.names[src]})"
        self.arm(dst, name, seconds)
        self._late[dst, timer_slot(name)] = (dst, src)
        self.current.wide = True

    def delayed(self, src: int, dst: int) -> bool:
        """Return whether messages from `src` to `dst` are being held back."""
        return (dst, src) in self._late.values()

    def run(self, node: int, handler: str, *args: object) -> None:
        """Run one handler of a node that is up; an exception crashes the node."""
        actor = self._nodes[node]
        self._saved[node] = self._marks[node] = None
        try:
            getattr(actor, handler)(self._contexts[node], *args)
        except BaseException as error:
            self.fail(node, error)

    def start(self, node: int, handler: str) -> None:
        """Create a new node object, and call its `on_start` or `on_restart` handler."""
        try:
            self._nodes[node] = self._factories[node]()
        except (Exception, SystemExit) as error:
            raise TargetError(
                f"the constructor of node {self.names[node]} raised {type(error).__name__}: {error}",
                where=place_of(error.__traceback__),
                remedy=(
                    "keep constructors free of side effects, and move code that may fail to"
                    " on_start"
                ),
            ) from error
        self._contexts[node].rewind(None)
        self.run(node, handler)

    def stop(self, node: int) -> None:
        """Crash a node, which loses its volatile state and its timers."""
        self._nodes[node] = None
        self._saved[node] = self._marks[node] = None
        for key in sorted(key for key in self._armed if key[0] == node):
            if key not in self._late:
                self._disarm(key)
        self._view.forget(node)
        self._outside.refresh()

    def fail(self, node: int, error: BaseException) -> None:
        """Crash the node whose handler has raised, and record the failure."""
        if isinstance(error, (DemiError, KeyboardInterrupt)):
            raise error
        if is_refusal(error):
            raise ContractError(
                f"{self.names[node]} has tried to reach something outside its run: {error}",
                where=place_of(error.__traceback__),
                remedy="keep the data in the node, or in a folder from tempfile; or allow it with"
                ' demi.actors(..., escapes=["file"]) or "socket"',
            ) from error
        self.current.failure = failure_of(self.names[node], error)
        self.stop(node)

    def diagnostics(self) -> RunDiagnostics:
        """Describe the run so far; see `SupportsDiagnostics`."""
        return RunDiagnostics(
            listening_nodes=[
                name
                for name, node in zip(self.names, self._nodes, strict=True)
                if getattr(type(node), "on_message", Node.on_message) is not Node.on_message
            ]
        )

    def alive(self, node: int) -> bool:
        """Return whether a node is up."""
        return self._nodes[node] is not None

    def _open_unchanged(self, packet: Serialized, event: Event) -> Any:
        """Deserialize a delivered message. Raises ContractError if its sender has modified it since."""
        if not packet.unchanged():
            src = self.names[event[2]]
            dst = self.names[event[1]]
            raise ContractError(
                f"{src} changed a message after sending it to {dst}",
                where=self._where(),
                remedy="send a tuple or a frozen dataclass, or a copy",
            )
        return packet.open()

    def _where(self) -> str:
        """Describe the running handler, as in `n1, on message 2 from n2`."""
        kind, node, peer, n = self.current.event
        if node < 0:
            return "the start of a node"
        on = (
            f"message {n + 1} from {self.names[peer]}"
            if kind == DELIVER
            else _TRIGGERS.get(kind, "")
        )
        return f"{self.names[node]}, on {on or Kind(kind).name.lower()}"

    # ---- external events

    def offer(self, externals: Sequence[External]) -> list[Event]:
        """Offer external events, and return their scheduler events."""
        return self._outside.offer(externals)

    def withdraw(self, event: Event) -> None:
        """Withdraw an external event that was offered and not yet taken."""
        self._outside.withdraw(event)

    def resolve_name(self, external: External) -> External:
        """Tell an input from a fault of the same name. If no inputs are declared, any label is one."""
        return resolve_name(external, Runtime.ACTORS, self._inputs or BY_LABEL)

    def input(self, external: External) -> Any:
        """Return the message for an input event. Raise TargetError for an unknown input."""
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
