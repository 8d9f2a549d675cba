"""The dependence relation of DPOR: which pairs of steps may not be swapped.

A step reads and writes resources, such as a node, a channel's tail, a link or a budget. Two steps are
dependent if one writes what the other touches. This footprint is a function of the step's causal past,
so it stays valid while the step is in a sleep set.

A target's `commutes` hook removes only the conflict at the node itself. In worlds other than actors,
and with slow links, a fault, a failing step or a `wide` step conflicts with everything.

Under ordered timers all nodes share a clock, which each delivery advances by the same small amount. Such
increments commute, so a step that only advances the clock counts as reading one global resource. A step
that looks at the clock or sets a timer writes it, and so does a timer, whose turn depends on all others.
Only the runtime can tell these apart, and whether its nodes share anything else: see `SupportsContainment`.

Two steps of one node commute if its world divides the node's state into parts: see `SupportsNodeParts`.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, NamedTuple, Protocol, cast, runtime_checkable

from demi.core.events import FIRST_EXTERNAL, Event, External, Kind
from demi.core.world import Step, World, supports
from demi.interpose.actors.faults import is_delay
from demi.interpose.actors.world import actors
from demi.interpose.network.model import is_continuation

DELIVER = int(Kind.DELIVER)
TIMER = int(Kind.TIMER)
INJECT = int(Kind.INJECT)
CRASH = int(Kind.CRASH)
DROP = int(Kind.DROP)
DUPLICATE = int(Kind.DUPLICATE)
GOES_ON = -1
NODE_PARTS = 8
LINKS = (int(Kind.CUT), int(Kind.HEAL))

Process = tuple[int, ...]
Hook = Callable[[str, Any, str, Any], bool]


def kind_of(event: Event) -> int:
    """Return the kind under which an event counts against the bounds. An event that resumes a preempted
    node counts as `GOES_ON`, not as a timer.
    """
    return GOES_ON if is_continuation(event) else event[0]


class NeedWider(Exception):
    """Raised to restart a search with a wider dependence relation, in which sends on one channel conflict.

    This is needed if a node sends in another's name, if the hook's view of a message differs between
    runs, or if an invariant asks whether the system is quiescent.
    """


def may_change_quiescence(step: Step) -> bool:
    """Return whether a step could begin or end quiescence, in some order of independent steps.

    A message or timer that causes another one keeps the system busy before and after it. An external
    event matters only if it sends, arms, cancels or drops something.
    """
    leads_on = bool(step.sent) or any(timer not in step.cancelled for timer in step.armed)
    if step.event[0] < FIRST_EXTERNAL:
        return not leads_on
    return leads_on or bool(step.cancelled or step.lost)


class Footprint(NamedTuple):
    """The resources that a step has touched.

    Attributes:
        writes, reads: Bit sets of resources.
        process: The step's process; two steps of one process never race.
        content: The number of its message content for the hook, or -1 if the hook does not apply.
        pushed: The channels that it sent on, if only the hook needs them.
    """

    writes: int
    reads: int
    process: Process
    content: int = -1
    pushed: int = 0

    def may_conflict_beyond(self, footprint: Footprint, other: Footprint) -> bool:
        """Return whether this footprint may conflict with a step that is independent of both `footprint`
        and `other`, for example because it touches a resource that they do not.
        """
        writes = footprint.writes | other.writes
        return bool(
            self.writes & ~writes
            or self.reads & ~(writes | footprint.reads | other.reads)
            or self.content != other.content
            or self.pushed & ~other.pushed
        )


class TableAccess(NamedTuple):
    """The database tables that a step has read, and those that it has written or locked."""

    reads: frozenset[str]
    writes: frozenset[str]


@runtime_checkable
class SupportsTables(Protocol):
    """A world of clients and databases, in which steps of different clients conflict only through tables."""

    def last_table_access(self) -> TableAccess:
        """Return what the last step did."""


@runtime_checkable
class SupportsContainment(Protocol):
    """A world that knows when a step under ordered timers has shared nothing with other nodes."""

    def is_contained(self, step: Step) -> bool:
        """Return whether the delivery or input that has just happened would have done the same before or
        after any such step of another node. The answer may depend only on the step's causal past.

        An input is contained only while no timer is armed: what it sends would hold that timer back.
        """


@runtime_checkable
class SupportsFileLocks(Protocol):
    """A world whose nodes can lock files that other nodes see."""

    def holds_file_lock(self, node: int) -> bool:
        """Return whether a node holds a lock now."""


@runtime_checkable
class SupportsNodeParts(Protocol):
    """A world with FIFO channels that divides the state of a node into up to `NODE_PARTS` parts."""

    def parts_touched(self, step: Step) -> tuple[int, int] | None:
        """Return the bit sets of the parts that the delivery which has just happened has read and written,
        or None for all of its node. The answer may depend only on the step's causal past.

        Two such deliveries commute unless they conflict on a part, or take from or send on one channel.
        """


class Relation:
    """The dependence relation of one world under one program.

    Attributes:
        externals: All external events that will be offered.
        budgets: The kinds of event whose number is bounded, so that any two compete.
        watched: Whether steps that change what invariants see depend on each other.
        plain: Whether steps touch only their node and there is no hook, which allows shortcuts.
        tails: Whether sends touch the tail of their channel; see `NeedWider`.
        clocked: Whether all nodes share one clock.
        between_timers: Whether steps of different nodes may commute although they do.
        dynamic: Whether a step's footprint depends on the state that it runs in.
    """

    def __init__(
        self,
        world: World,
        externals: Sequence[External],
        *,
        hook: Hook | None = None,
        budgets: frozenset[int] = frozenset(),
        watched: bool = False,
        tails: bool = False,
        final_inputs: bool = False,
    ) -> None:
        """Assign a bit to each resource on which steps can conflict, such as nodes, links and channels.
        `hook` is the target's `commutes` function, and `final_inputs` says whether some inputs wait for all
        other events. The class docstring describes the other arguments.
        """
        can = world.capabilities
        self._world = world
        self._nodes = count = len(world.names)
        self.model = can.network
        self.names = tuple(world.names)
        self.budgets = budgets
        self.watched = watched
        kinds = {external.kind for external in externals}
        self.precise = actors(world) is not None
        self.clocked = can.timers != "free"
        self.between_timers = can.timers == "ordered" and supports(world, SupportsContainment)
        self._locks = world if self.between_timers and supports(world, SupportsFileLocks) else None
        self._has_lock = False
        self._divided = world if supports(world, SupportsNodeParts) else None
        self._faults = not self.precise or any(is_delay(external) for external in externals)
        self._links = self.precise and bool(kinds & {Kind.CUT, Kind.HEAL})
        self._disturbed = self.precise and bool(kinds & {Kind.DROP, Kind.DUPLICATE})
        self.tails = tails or self._disturbed
        self.hook = hook if self.model in ("fifo", "bag") and self.precise else None
        self.hook_ignored = hook is not None and self.hook is None
        # Resource bits, in order: nodes; link, head and tail of each channel; each node's inbox; the
        # rest.
        pairs = count * count
        self._link0 = count
        self._head0 = count + pairs
        self._tail0 = count + 2 * pairs
        inbox0 = count + 3 * pairs
        self._inbox0 = inbox0
        self._budget0 = inbox0 + count
        self._view = 1 << (self._budget0 + 16)
        self._global = 1 << (self._budget0 + 17)
        self._part0 = self._budget0 + 18
        self.plain = not (
            self.tails
            or self.hook
            or self._links
            or budgets
            or watched
            or self._faults
            or self.clocked
            or final_inputs
        ) and self.model in ("fifo", "bag", "causal")
        self.dynamic = (
            self.tails or watched or self._faults or self.between_timers or self.model == "mailbox"
        )
        self._contents: dict[tuple[str, object], int] = {}
        self._known: list[tuple[str, object]] = []
        self._commute: dict[tuple[int, int], bool] = {}
        self._database = world if isinstance(world, SupportsTables) else None
        self._table_bits: dict[str, int] = {}
        self._processes: dict[Event, Process] = {}
        self._plain_feet: dict[Event, Footprint] = {}
        self._heard: dict[tuple[Event, int], tuple[int, int]] = {}

    @property
    def is_total(self) -> bool:
        """Whether all steps depend on each other, so that no order is skipped."""
        return self.clocked and not self.between_timers and self._database is None

    # ---- what a step touches

    def take(self, event: Event) -> Step:
        """Execute an event whose footprint will be asked for.

        A step that begins or ends with a file lock held conflicts with all others. That covers the steps
        that merely try the lock, which cannot be seen.
        """
        locks = self._locks
        node = event[1]
        if locks is None or node < 0:
            return self._world.take(event)
        had_lock = locks.holds_file_lock(node)
        step = self._world.take(event)
        self._has_lock = had_lock or locks.holds_file_lock(node)
        return step

    def content(self, event: Event) -> int:
        """Return a small number that identifies a pending message's or input's content, for calls of the
        target's `commutes` hook. Return -1 for other events.
        """
        kind = event[0]
        world = self._world
        if kind == DELIVER:
            key: tuple[str, object] = (world.label(event), world.fingerprint(event))
        elif kind == INJECT:
            external = world.external(event)
            key = (external.label, _freeze(external.args))
        else:
            return -1
        number = self._contents.get(key)
        if number is None:
            number = self._contents[key] = len(self._known)
            shown = external.args if kind == INJECT else key[1]
            self._known.append((key[0], shown))
        return number

    def footprint(self, event: Event, step: Step, content: int, changed: bool) -> Footprint:
        """Compute the footprint of an executed step.

        Args:
            content: The event's content number, taken before it ran.
            changed: Whether the step changed what invariants see.
        """
        if self._database is not None:
            reads, writes = map(self._bits_of_tables, self._database.last_table_access())
            return Footprint(writes | 1 << event[2], reads, self.process(event))
        if self.plain:
            footprint = self._plain_feet.get(event)
            if footprint is None:
                footprint = self._plain_feet[event] = Footprint(
                    1 << event[1], 0, self.process(event)
                )
            return footprint
        kind = event[0]
        writes, reads = self._kind_footprint(event)
        if self.budgets and kind_of(event) in self.budgets:
            writes |= 1 << (self._budget0 + kind)
        for node in step.involved:
            writes |= 1 << node
        if changed:
            writes |= self._view
        if self._faults or self.clocked:
            alone = self._is_node_local(event, step) and (
                not self.clocked or self._is_contained(step)
            )
            reads, writes = (
                (reads | self._global, writes) if alone else (reads, writes | self._global)
            )
        tails, pushed = self._send_footprint(step)
        if self._divided is not None and (parts := self._divided.parts_touched(step)):
            # It reads the node as a whole, so that it still conflicts with the node's other steps.
            _, node, peer, _ = event
            first = self._part0 + node * NODE_PARTS
            head = self._head0 + node * self._nodes + peer
            reads |= 1 << node | parts[0] << first
            writes = writes & ~(1 << node) | parts[1] << first | 1 << head
            tails |= pushed << self._tail0
        content = self._hook_content(event, content, step, pushed)
        return Footprint(writes | tails, reads, self.process(event), content, pushed)

    def _bits_of_tables(self, tables: frozenset[str]) -> int:
        """Return the resource bit mask of some database tables, allocating a new bit for each table on
        first use.
        """
        bits = self._table_bits
        return sum(
            bits.setdefault(name, self._global << (len(bits) + 1)) for name in sorted(tables)
        )

    def _kind_footprint(self, event: Event) -> tuple[int, int]:
        """Return the resources that an event writes and reads by its kind, regardless of its handler."""
        kind, node, peer, _ = event
        writes = 1 << node
        reads = 0
        if kind == DELIVER:
            channel = node * self._nodes + peer
            if self._links:
                reads |= 1 << (self._link0 + channel)
            if self._disturbed:
                writes |= 1 << (self._head0 + channel)
        elif kind in LINKS:
            writes = self._link_writes(event)
        elif kind in (DROP, DUPLICATE):
            writes = self._disturbance_writes(event)
        return writes, reads

    def _hook_content(self, event: Event, content: int, step: Step, pushed: int) -> int:
        """Return `content` if the target's `commutes` hook may be applied to this step, or -1 if the step
        changed timers, failed or received nothing.

        Raises NeedWider if the same message behaves differently in different runs.
        """
        if content < 0:
            return content
        plain = not (step.armed or step.cancelled or step.failure) and step.received
        now = (content if plain else -1, pushed)
        if not self.dynamic and self._heard.setdefault((event, content), now) != now:
            raise NeedWider
        return now[0]

    def _send_footprint(self, step: Step) -> tuple[int, int]:
        """Return the resources that a step's sends write, and the channels sent on."""
        writes = pushed = 0
        for kind, dst, src, _ in step.sent:
            if kind == DELIVER:
                channel = dst * self._nodes + src
                pushed |= 1 << channel
                if self.tails:
                    writes |= 1 << (self._tail0 + channel)
                if self.model == "mailbox":
                    writes |= 1 << (self._inbox0 + dst)
        return writes, pushed

    def _is_node_local(self, event: Event, step: Step) -> bool:
        """Return whether a step affected only its own node, for worlds without precise footprints."""
        foreign = any(sent[2] != event[1] for sent in step.sent)
        more = step.wide or step.failure or step.lost or foreign
        return event[0] in (DELIVER, TIMER, INJECT) and not more

    def _is_contained(self, step: Step) -> bool:
        """Return whether a step has left the shared clock and all other shared things alone."""
        if not self.between_timers or step.event[0] == TIMER or self._has_lock:
            return False
        return cast(SupportsContainment, self._world).is_contained(step)

    def _link_writes(self, event: Event) -> int:
        """Return the resources that cutting or healing a link writes."""
        if not self.precise:
            return self._global
        external = self._world.external(event)
        a, b = (self._world.names.index(name) for name in external.nodes)
        writes = 1 << (self._link0 + b * self._nodes + a)
        return writes if external.one_way else writes | 1 << (self._link0 + a * self._nodes + b)

    def _disturbance_writes(self, event: Event) -> int:
        """Return the resources that dropping or duplicating a message writes."""
        if not self.precise:
            return self._global
        external = self._world.external(event)
        src, dst = (self._world.names.index(name) for name in external.nodes)
        channel = dst * self._nodes + src
        writes = 1 << (self._head0 + channel) | 1 << (self._tail0 + channel)
        # It also changes which other messages may arrive, and what the sender knows.
        if self.model in ("causal", "mailbox"):
            writes |= 1 << dst | 1 << src | 1 << (self._inbox0 + dst)
        return writes

    def process(self, event: Event) -> Process:
        """Return an event's process in the sense of the DPOR papers: its channel or inbox, or else itself."""
        found = self._processes.get(event)
        if found is None:
            kind, node, peer, _ = event
            if (
                kind == DELIVER and self.model == "streams"
            ):  # Each connection is one process; datagrams are unordered.
                lane = event[3] >> 20
                found = (kind, node, peer, lane) if lane else event
            elif kind == DELIVER and self.model != "bag":
                found = (kind, node) if self.model == "mailbox" else (kind, node, peer)
            else:
                found = event
            self._processes[event] = found
        return found

    # ---- the relation

    def dependent(self, a: Footprint, b: Footprint) -> bool:
        """Return whether two steps are dependent, so that they may not be swapped."""
        aw, ar, ap, ac, apushed = a
        bw, br, bp, bc, bpushed = b
        # Two steps conflict on a resource that one of them writes and the other reads or writes.
        common = aw & (bw | br) | ar & bw
        if not common:
            return False
        # The `commutes` hook may only excuse a conflict on exactly one resource, which must be a node
        # (the low bits), and only if the contents of both steps are known.
        if ac < 0 or bc < 0 or common & (common - 1) or common >> self._nodes:
            return True
        # Steps of one process keep their order, and two sends on one channel would change its order.
        if ap == bp or apushed & bpushed:
            return True
        pair = (ac, bc)
        commute = self._commute.get(pair)
        return not (self.ask_commutes_hook(ac, bc) if commute is None else commute)

    def ask_commutes_hook(self, a: int, b: int) -> bool:
        """Return whether the `commutes` hook accepts two contents in both orders, and cache the answer."""
        assert self.hook is not None
        label_a, msg_a = self._known[a]
        label_b, msg_b = self._known[b]
        commute = bool(self.hook(label_a, msg_a, label_b, msg_b)) and bool(
            self.hook(label_b, msg_b, label_a, msg_a)
        )
        self._commute[a, b] = self._commute[b, a] = commute
        return commute


def _freeze(args: object) -> object:
    """Convert nested dictionaries and lists to hashable tuples."""
    if isinstance(args, dict):
        return tuple(sorted((key, _freeze(value)) for key, value in args.items()))
    return tuple(_freeze(part) for part in args) if isinstance(args, list) else args
