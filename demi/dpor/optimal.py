"""Optimal DPOR with wakeup trees: algorithm 2 of Abdulla, Aronis, Jonsson and Sagonas (POPL 2014).

Planning the whole continuation that reverses a race avoids runs blocked by sleep sets, so exactly one
execution per class is started. Races are analysed over the whole trace at each maximal execution;
analysing only the new suffix would lose classes when sends depend on state.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from demi.core.events import Event
from demi.dpor.dependence import Footprint
from demi.dpor.depth_first import NO_EVENT, NO_FOOTPRINT, First, choose_lowest
from demi.dpor.execution import Execution
from demi.dpor.state_stack import Mark, Space, probe
from demi.dpor.tally import ExecutionTally, HookCheck, share_of


class NeedSource(Exception):
    """Restarts the search with source-DPOR, because wakeup trees do not support the bounds in effect."""


@dataclass(slots=True)
class WakeupBranch:
    """One planned step of a wakeup tree, with the subtree planned after it."""

    event: Event
    footprint: Footprint
    below: list[WakeupBranch] = field(default_factory=list)


@dataclass(slots=True)
class WakeupNode:
    """A node on the stack of optimal DPOR.

    Attributes:
        asleep: The sleep set, including the events already explored from here.
        tree: The wakeup tree.
        broke: The sleeping events that caused a violation. Their runs ended there, so they cover only
            the runs that contain them.
    """

    enabled: list[Event]
    asleep: dict[Event, Footprint]
    tree: list[WakeupBranch]
    broke: frozenset[Event] = frozenset()
    saved: Mark | None = None
    races: list[int] = field(default_factory=list)  # The races of the step taken from here.
    gone: list[Event] = field(default_factory=list)  # The events that this step disabled.
    tried: int = 0
    probed: dict[tuple[Event, ...], Footprint | None] = field(default_factory=dict)


class Sequence:
    """A subsequence of the current execution that is to be inserted into a wakeup tree (v in the
    optimal-DPOR paper), stored as a bit set of positions.
    """

    __slots__ = ("history", "members", "reads", "where", "writes")

    def __init__(self, history: Execution, members: int) -> None:
        """Select the events of a history whose positions are set in the bit set `members`."""
        self.history = history
        self.members = members
        self.where = {}
        writes = reads = 0
        events = history.events
        footprints = history.footprints
        rest = members
        while rest:
            low = rest & -rest
            position = low.bit_length() - 1
            self.where[events[position]] = position
            footprint = footprints[position]
            writes |= footprint[0]
            reads |= footprint[1]
            rest ^= low
        self.writes = writes
        self.reads = reads

    def weak_initial(self, event: Event, footprint: Footprint) -> int:
        """Test whether an event is a weak initial of this sequence v, that is, whether it can be executed
        first without reordering dependent steps.

        Returns its position if it is an initial, -1 if it is independent of all of v, and -2 otherwise.
        """
        position = self.where.get(event, -1)
        history = self.history
        members = self.members
        if position >= 0 and members >> position & 1:
            return -2 if history.past[position] & members else position
        if not (footprint[0] & (self.writes | self.reads) or footprint[1] & self.writes):
            return -1
        dependent = history.relation.dependent
        footprints = history.footprints
        rest = members
        while rest:
            low = rest & -rest
            if dependent(footprint, footprints[low.bit_length() - 1]):
                return -2
            rest ^= low
        return -1


def insert(v: Sequence, level: list[WakeupBranch]) -> bool:
    """Insert a continuation into a wakeup tree unless an equivalent one is there; return whether it
    was added.
    """
    while True:
        for branch in level:
            position = v.weak_initial(branch.event, branch.footprint)
            if position == -2:
                continue
            if position >= 0:
                v.members ^= 1 << position
            # A leaf or a fully matched prefix means that this branch already leads to an equivalent run.
            if not branch.below or not v.members:
                return False
            level = branch.below
            break
        else:
            _append(v, level)
            return True


def _append(v: Sequence, level: list[WakeupBranch]) -> None:
    """Add the remaining events of a continuation as a new branch of a wakeup tree."""
    history = v.history
    rest = v.members
    while rest:
        low = rest & -rest
        position = low.bit_length() - 1
        branch = WakeupBranch(history.events[position], history.footprints[position])
        level.append(branch)
        level = branch.below
        rest ^= low


Planned = tuple[Event, Footprint, tuple["Planned", ...]]
"""A wakeup tree branch as plain data."""
Saved = tuple[Event, dict[Event, Footprint], tuple[Planned, ...], frozenset[Event]]
"""A node as plain data: its incoming event, sleep set, wakeup tree and violating events."""


def _tree_to_data(tree: list[WakeupBranch]) -> tuple[Planned, ...]:
    """Convert a wakeup tree to nested tuples, for saving."""
    return tuple([(branch.event, branch.footprint, _tree_to_data(branch.below)) for branch in tree])


def _tree_from_data(tree: tuple[Planned, ...]) -> list[WakeupBranch]:
    """Rebuild a wakeup tree from nested tuples."""
    return [
        WakeupBranch(event, footprint, _tree_from_data(below)) for event, footprint, below in tree
    ]


class OptimalWalk:
    """An optimal-DPOR search. If `Stop` interrupts it, its stack describes the remaining work."""

    def __init__(self, space: Space, tally: ExecutionTally, first: First = choose_lowest) -> None:
        self.space = space
        self.tally = tally
        self.frames: list[WakeupNode] = []
        self._first = first
        self._fresh = False
        self._hook = HookCheck(space) if space.relation.hook is not None else None

    def run(self) -> None:
        """Explore the whole tree. Raises `Stop` if the search ends early."""
        if self.space.relation.budgets:
            raise NeedSource
        if not self.frames:
            self.tally.start(self.space)
            self._enter({}, [])
        while self.frames:
            node = self.frames[-1]
            if not node.tree:
                self._leave()
            elif node.tree[0].event in node.asleep or node.tree[0].event not in node.enabled:
                del node.tree[0]
            else:
                self._step(node)
                self.tally.check_time(self.space)

    @property
    def stack(self) -> list[Saved]:
        """The search's nodes as data, from which `rebuild` can resume."""
        events = (NO_EVENT, *self.space.history.events)
        return [
            (event, dict(node.asleep), _tree_to_data(node.tree), node.broke)
            for event, node in zip(events, self.frames, strict=False)
        ]

    def rebuild(self, stack: list[Saved]) -> None:
        """Restore the stack of an earlier search, ready for `run`.

        If the stack ends in a finished run, its races are analysed, since the earlier search may not
        have.
        """
        space = self.space
        space.start()
        awake: list[Event] = []
        for event, asleep, tree, broke in stack:
            if self.frames:
                self.frames[-1].tree[0].below = []  # The next saved node holds this subtree.
                self.frames[-1].races = space.advance(event)[1]
            enabled = space.enabled()
            node = WakeupNode(enabled, dict(asleep), _tree_from_data(tree), broke)
            awake = [event for event in enabled if event not in node.asleep]
            if self.frames:
                self.frames[-1].gone = space.disabled_events(self.frames[-1].enabled, enabled)
            if len(enabled) > 1 or tree:
                node.saved = space.save()
            self.frames.append(node)
        if not awake:
            self._reverse_races()

    def _leave(self) -> None:
        """Pop a finished node, and put its event into the parent's sleep set."""
        self._fresh = False
        if len(self.frames) > 1:
            above = self.frames[-2]
            event = above.tree[0].event
            above.asleep[event] = self.space.history.footprints[-1]
            self.frames.pop()
            del above.tree[0]
            self.space.history.pop()
            if event in above.broke:
                self._plan_without(above)
        else:
            self.frames.pop()

    def _plan_without(self, node: WakeupNode) -> None:
        """Plan some other event after one that caused a violation; see `SearchFrame.plan_without`."""
        if all(branch.event in node.asleep for branch in node.tree):
            awake = [other for other in node.enabled if other not in node.asleep]
            if awake:
                node.tree.append(WakeupBranch(self._first(awake), NO_FOOTPRINT))

    def _step(self, node: WakeupNode) -> None:
        """Take the first branch of a node's wakeup tree, and enter the child node."""
        space = self.space
        if self._fresh:
            self._fresh = False
        else:
            space.load(node.saved, len(space.history))
        branch = node.tree[0]
        node.tried += 1
        footprint, node.races = space.advance(branch.event)
        branch.footprint = footprint
        dependent = space.relation.dependent
        asleep = {q: other for q, other in node.asleep.items() if not dependent(other, footprint)}
        broke = (
            frozenset([broken for broken in node.broke if broken in asleep])
            if node.broke
            else node.broke
        )
        if space.violation is not None:
            self.tally.record_violation(space)
            for frame in self.frames if space.broke_by_memory() else [node]:
                frame.broke |= {frame.tree[0].event}
        self._enter(asleep, branch.below, branch, broke)

    def _enter(
        self,
        asleep: dict[Event, Footprint],
        tree: list[WakeupBranch],
        branch: WakeupBranch | None = None,
        broke: frozenset[Event] = frozenset(),
    ) -> None:
        """Push a node, and analyse its run if it is a leaf.

        It is pushed only once complete, in case of Ctrl-C.

        `branch`, which led here, stays visible to `insert`, without its subtree.
        """
        space = self.space
        enabled = space.enabled()
        node = WakeupNode(enabled, asleep, tree, broke)
        awake = [event for event in enabled if event not in asleep]
        if self.frames:
            above = self.frames[-1]
            above.gone = space.disabled_events(above.enabled, enabled)
        if enabled and len(self.frames) >= space.steps_max:
            raise NeedSource
        moved = False
        if len(awake) > 1:
            node.saved = space.save()
            moved = self._hook is not None and self._hook.spot_check(node.saved, awake)
        if awake and not tree:
            tree.append(WakeupBranch(self._first(awake), NO_FOOTPRINT))
        self.frames.append(node)
        if branch is not None:
            branch.below = []
        self._fresh = bool(awake) and not moved
        if not awake:
            tally = self.tally
            count = tally.count_blocked if enabled else tally.count_complete
            before = tally.executions, tally.blocked
            try:
                count(space, self.explored_fraction)
            except KeyboardInterrupt:
                # The run may not have been checked yet, so a resumed search repeats it and counts it then.
                tally.executions, tally.blocked = before
                self.frames.pop()
                raise
            self._reverse_races()
            tree.clear()

    # ---- races

    def _reverse_races(self) -> None:
        """Plan the reversal of every race in the finished run."""
        history = self.space.history
        end = len(history)
        frames = self.frames
        past = history.past
        dynamic = history.relation.dynamic
        for e in range(end):
            for f in frames[e].races:
                node = frames[f]
                v = history.not_after(f, end)
                if not dynamic:
                    event = history.events[e]
                    if not past[e] & v and (event in node.asleep or event not in node.enabled):
                        continue  # Either this initial was already explored, or only f enables e.
                    self._plan(node, Sequence(history, v | 1 << e))
                elif not self._has_sleeping_initial(node, v):
                    seen = NO_FOOTPRINT if history.relation.precise else history.footprints[e]
                    self._plan_probed(f, v, history.events[e], history.cause[e], seen)
        for f in range(end):
            for event in frames[f].gone:
                self._plan_disabled(f, event)

    def _plan(self, node: WakeupNode, v: Sequence) -> None:
        """Insert a continuation into a node's wakeup tree, unless a sleeping event covers it."""
        for event, footprint in node.asleep.items():
            position = v.weak_initial(event, footprint)
            # An independent sleeping event covers v only if its run went on, and did not end in a violation.
            if position >= 0 or (position == -1 and event not in node.broke):
                return
        insert(v, node.tree)

    def _has_sleeping_initial(self, node: WakeupNode, v: int) -> bool:
        """Return whether an initial of the continuation `v` is in the node's sleep set."""
        history = self.space.history
        return any(history.events[position] in node.asleep for position in history.initials(v))

    def _plan_disabled(self, f: int, event: Event) -> None:
        """Reverse the race of position `f` with an event that it disabled, placing that event as
        late as possible.
        """
        history = self.space.history
        v = history.not_after(f, len(history))
        if self._has_sleeping_initial(self.frames[f], v):
            return
        while not self._plan_probed(f, v, event, history.created_at.get(event, -1)) and v:
            last = v.bit_length() - 1  # This step may also disable the event, so retry without it.
            v &= ~(1 << last)

    def _plan_probed(
        self, f: int, v: int, event: Event, cause: int, seen: Footprint = NO_FOOTPRINT
    ) -> bool:
        """Add the steps in the bit set `v`, followed by `event`, to the wakeup tree of the node before
        position `f`. Return False if a trial run shows that `event` is not enabled after them.

        The event's footprint comes from a trial run, widened by `seen`, its footprint after `f`.
        """
        history = self.space.history
        footprint = self._probe(f, v, event)
        if footprint is None:
            return False
        footprint = footprint._replace(
            writes=footprint.writes | seen.writes, reads=footprint.reads | seen.reads
        )
        past = history.past[cause] | 1 << cause if cause >= 0 else 0
        for position in range(len(history) - 1, f, -1):
            if (
                v >> position & 1
                and not past >> position & 1
                and history.relation.dependent(footprint, history.footprints[position])
            ):
                past |= history.past[position] | 1 << position
        self._plan_last(f, v, event, footprint, past)
        return True

    def _plan_last(
        self, f: int, members: int, event: Event, footprint: Footprint, past: int
    ) -> None:
        """Add the steps in the bit set `members`, followed by an event that is not in the history, to the
        wakeup tree of the node before position `f`. `past` has that event's happens-before predecessors.
        """
        history = self.space.history
        end = len(self.space.history)
        history.events.append(event)  # Temporarily treat the event as the last of the history.
        history.footprints.append(footprint)
        history.past.append(past)
        self._plan(self.frames[f], Sequence(history, members | 1 << end))
        del history.events[end:], history.footprints[end:], history.past[end:]

    def _probe(self, f: int, v: int, event: Event) -> Footprint | None:
        """Return an event's footprint after running `v` from the node before `f`, or None if it is
        disabled.
        """
        space = self.space
        node = self.frames[f]
        history = self.space.history
        before = [
            history.events[position] for position in range(f, len(history)) if v >> position & 1
        ]
        key = (event, *before)
        if key not in node.probed:
            node.probed[key] = probe(space, node.saved, f, before, event)
        return node.probed[key]

    def explored_fraction(self) -> float:
        """Estimate the fraction of the tree that is explored, based on what is planned so far."""
        return share_of(
            [(n.tried - 1, n.tried + max(0, len(n.tree) - 1)) for n in self.frames[:-1]]
        )
