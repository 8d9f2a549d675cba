"""The depth-first search shared by naive enumeration, classic DPOR and source-DPOR.

The algorithms differ only in what a node tries first (everything, or one event) and in what a race adds
to an earlier node. A search's whole state is its stack of nodes.

An event is in a sleep set (Godefroid, LNCS 1032, 1996) if it was explored from an earlier node and
nothing dependent has happened since, so taking it would repeat an equivalent execution. When a run is
cut off by the step bound, all of its ancestors try every event.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import pairwise

from demi.core.events import Event
from demi.core.world import Step
from demi.dpor.dependence import Footprint
from demi.dpor.execution import Execution
from demi.dpor.state_stack import Mark, Space
from demi.dpor.tally import ExecutionTally, HookCheck, share_of


class SearchFrame:
    """A node on the stack of a depth-first search.

    Attributes:
        asleep: The sleep set with footprints: inherited events, and those already explored from here.
        planned: All events to try here (the backtrack set).
        todo: The planned events not yet tried.
        event: The event that led here.
        tried: How many children were entered.
        doubts: The pending checks of `retry_if_wider`.
    """

    __slots__ = (
        "asleep",
        "doubts",
        "enabled",
        "event",
        "footprint",
        "planned",
        "saved",
        "todo",
        "tried",
    )

    def __init__(
        self,
        enabled: list[Event],
        asleep: dict[Event, Footprint],
        event: Event,
        footprint: Footprint,
        saved: Mark | None,
    ) -> None:
        self.enabled = enabled
        self.asleep = asleep
        self.event = event
        self.footprint = footprint
        self.saved = saved
        self.todo: list[Event] = []
        self.planned: dict[Event, None] = {}
        self.tried = 0
        self.doubts: list[tuple[Event, Footprint, Footprint]] = []

    def plan(self, event: Event) -> None:
        """Add an event to this node's backtrack set."""
        if event not in self.planned:
            self.planned[event] = None
            self.todo.append(event)

    def plan_all(self) -> None:
        """Add all enabled events to this node's backtrack set."""
        for event in self.enabled:
            self.plan(event)

    def plan_without(self, event: Event) -> None:
        """Add another event to this node's backtrack set, because `event` ended the run with a violation.

        A run ends at its first violation, so it does not cover the events that are independent of
        `event`. That event is now asleep, and any other one suffices as a start.
        """
        asleep = self.asleep
        if all(planned in asleep for planned in self.todo):
            for other in self.enabled:
                if other != event and other not in asleep:
                    self.plan(other)
                    return

    def retry_if_wider(self, event: Event, before: Footprint, seen: Footprint) -> None:
        """Add all enabled events to this node's backtrack set if `event`, when taken from here, touches
        more resources than it did in the race being reversed.

        It raced with the step `before`, and touched `seen`. If it touches more from here, trying it
        first no longer stands for the steps that were independent of both. The check waits until it has
        been taken.
        """
        if event in self.asleep:
            if self.asleep[event].may_conflict_beyond(before, seen):
                self.plan_all()
        else:
            self.doubts.append((event, before, seen))

    def settle(self, event: Event, footprint: Footprint) -> None:
        """Put an explored event into the sleep set, and resolve the pending `retry_if_wider` checks
        for it.
        """
        self.asleep[event] = footprint
        if self.doubts:
            if any(
                footprint.may_conflict_beyond(before, seen)
                for racing, before, seen in self.doubts
                if racing == event
            ):
                self.plan_all()
            self.doubts = [doubt for doubt in self.doubts if doubt[0] != event]


class FixedFrame(SearchFrame):
    """A node above the subtree that this search owns. Other workers try all of its events."""

    __slots__ = ()

    def plan(self, event: Event) -> None:
        """Do nothing: other workers explore this node's events."""

    def retry_if_wider(self, event: Event, before: Footprint, seen: Footprint) -> None:
        """Do nothing: other workers explore this node's events."""


OnRace = Callable[[SearchFrame, Execution, int, int], None]
"""A function (node before f, history, f, e) that plans the reversal of a race at that node."""

First = Callable[[list[Event]], Event]
"""The base strategy, which picks the first event to try among those not asleep."""

Node = tuple[Event, dict[Event, Footprint], tuple[Event, ...]]
"""A search node as data: the event that led there, its sleep set and its planned events."""

NO_EVENT: Event = (-1, -1, -1, -1)
NO_FOOTPRINT = Footprint(0, 0, ())


def choose_lowest(events: list[Event]) -> Event:
    """Pick the first event in sorted order. This is the default base strategy."""
    return events[0]


class Walk:
    """A depth-first DPOR search. `base` counts the stack nodes above the subtree that it owns.

    If `Stop` interrupts it, its stack describes the remaining work.
    """

    def __init__(
        self,
        space: Space,
        tally: ExecutionTally,
        on_race: OnRace | None,
        *,
        sleeping: bool = True,
        first: First = choose_lowest,
    ) -> None:
        """Prepare a search of `space`. `on_race` plans the reversal of each race, `sleeping` enables
        sleep sets, and `first` picks the event to try first at each node.
        """
        self.space = space
        self.tally = tally
        self.frames: list[SearchFrame] = []
        self._on_race = on_race
        self.sleeping = sleeping
        self._first = first
        self.base = 0
        self._fresh = False
        self._dependent = space.relation.dependent
        self._plain = space.relation.plain
        self._hook = HookCheck(space) if space.relation.hook is not None else None

    def run(self) -> None:
        """Explore the whole tree. Raises `Stop` if the search ends early."""
        if not self.frames:
            self.tally.start(self.space)
            self._enter(self.space.enabled(), {}, NO_EVENT, NO_FOOTPRINT)
        frames = self.frames
        space = self.space
        base = self.base
        history = space.history
        while len(frames) > base:
            frame = frames[-1]
            event = self._next(frame)
            if event is None:
                self._leave(frame)
                continue
            if self._fresh:
                self._fresh = False
            else:
                space.load(frame.saved, len(history))
            frame.tried += 1
            self._step(frame, event)
            self.tally.check_time(space)

    def begin_at(
        self, path: Sequence[Event], asleep: dict[Event, Footprint], stack: Sequence[Node] = ()
    ) -> None:
        """Restrict the search to the subtree at `path`, starting from a sleep set or a saved `stack`."""
        space = self.space
        self.tally.start(space)
        for event in path:
            self.frames.append(FixedFrame(space.enabled(), {}, event, NO_FOOTPRINT, None))
            space.advance(event)
            if space.violation is not None:
                self.tally.record_violation(space)
        self.base = len(self.frames)
        if stack:
            self._rebuild(stack)
        else:
            last = path[-1] if path else NO_EVENT
            self._enter(space.enabled(), self._renumber_sleep_set(asleep), last, NO_FOOTPRINT)

    @property
    def stack(self) -> list[Node]:
        """The nodes that this search owns, as data from which `rebuild` and `begin_at` can resume."""
        return [
            (
                frame.event,
                dict(frame.asleep),
                tuple(frame.enabled if frame.doubts else frame.planned),
            )
            for frame in self.frames[self.base :]
        ]

    def rebuild(self, stack: Sequence[Node]) -> None:
        """Restore the saved stack of a search of the whole tree, ready for `run`."""
        self.space.start()
        self._rebuild(stack)

    def _rebuild(self, stack: Sequence[Node]) -> None:
        """Replay saved nodes onto the stack. The world must be in the state of the first one."""
        space = self.space
        for depth, (event, asleep, planned) in enumerate(stack):
            footprint = space.advance(event)[0] if depth else NO_FOOTPRINT
            frame = SearchFrame(
                space.enabled(), self._renumber_sleep_set(asleep), event, footprint, space.save()
            )
            following = stack[depth + 1][0] if depth + 1 < len(stack) else None
            for planned_event in planned:
                frame.plan(planned_event)
            frame.todo = [
                saved_event
                for saved_event in planned
                if saved_event not in asleep and saved_event != following
            ]
            frame.tried = len(planned) - len(frame.todo)
            self.frames.append(frame)

    def _renumber_sleep_set(self, asleep: dict[Event, Footprint]) -> dict[Event, Footprint]:
        """Return a saved sleep set with the message-content ids in its footprints recomputed, since each
        process assigns its own ids.
        """
        content = self.space.relation.content
        return {
            q: footprint if footprint.content < 0 else footprint._replace(content=content(q))
            for q, footprint in asleep.items()
        }

    def _next(self, frame: SearchFrame) -> Event | None:
        """Remove and return a node's next planned event that is not asleep, or None."""
        asleep = frame.asleep
        for place, event in enumerate(frame.todo):
            if event not in asleep:
                del frame.todo[: place + 1]
                return event
        frame.todo.clear()
        return None

    def _leave(self, frame: SearchFrame) -> None:
        """Pop a finished node, and put its event into the parent's sleep set."""
        self._fresh = False
        frames = self.frames
        if len(frames) > 1:
            frames[-2].settle(frame.event, frame.footprint)
        frames.pop()
        if frames:
            self.space.history.pop()

    def _step(self, frame: SearchFrame, event: Event) -> None:
        """Take an event from a node, plan the reversal of its races, and enter the child node."""
        space = self.space
        footprint, races = space.advance(event)
        asleep = frame.asleep
        # A sleeping event stays asleep only while the steps taken are independent of it.
        if asleep and self.sleeping:
            if self._plain:
                writes = footprint.writes
                asleep = {q: other for q, other in asleep.items() if not other[0] & writes}
            else:
                dependent = self._dependent
                asleep = {
                    q: other for q, other in asleep.items() if not dependent(other, footprint)
                }
        else:
            asleep = {}
        if races and self._on_race is not None:
            self.reverse(races)
        if space.violation is not None:
            self.tally.record_violation(space)
            frame.plan_without(event)
            # An invariant with memory may have been triggered by any earlier step of this run.
            if space.broke_by_memory():
                owned = self.frames[self.base :]
                for above, below in pairwise(owned):
                    above.plan_without(below.event)
        enabled = space.enabled()
        # Plan before the child is counted, since the search may stop there.
        if self._on_race is not None:
            for gone in space.disabled_events(frame.enabled, enabled):
                frame.plan(gone)
                if space.relation.dynamic:
                    frame.retry_if_wider(gone, footprint, footprint)
            for f, gone in space.over_budget(frame.enabled):
                self._reverse_over_budget(f, gone)
        self._enter(enabled, asleep, event, footprint)

    def _reverse_over_budget(self, f: int, event: Event) -> None:
        """Reverse the race of position `f` with an event that a bound prevented, as if that came last."""
        history = self.space.history
        end = len(history)
        v = history.not_after(f, end)
        footprint = history.relation.footprint(event, Step(event), -1, False)
        cause = history.created_at[event]
        past = history.past[cause] | 1 << cause
        for position in range(end - 1, f, -1):
            if (
                v >> position & 1
                and not past >> position & 1
                and self._dependent(footprint, history.footprints[position])
            ):
                past |= history.past[position] | 1 << position
        # Append the event only for the duration of the race analysis, since it was never executed.
        history.events.append(event)
        history.past.append(past)
        history.footprints.append(footprint)
        assert self._on_race is not None
        self._on_race(self.frames[f], history, f, end)
        del history.events[end:], history.past[end:], history.footprints[end:]

    def reverse(self, races: list[int]) -> None:
        """Plan the reversal of each race of the newest event."""
        history = self.space.history
        frames = self.frames
        newest = len(history.events) - 1
        assert self._on_race is not None
        for f in races:
            self._on_race(frames[f], history, f, newest)

    def _enter(
        self,
        enabled: list[Event],
        asleep: dict[Event, Footprint],
        event: Event,
        footprint: Footprint,
    ) -> None:
        """Push a node, and count it if it is a leaf. It is pushed only once complete, in case of Ctrl-C."""
        space = self.space
        awake = [event for event in enabled if event not in asleep] if asleep else enabled
        frame = SearchFrame(enabled, asleep, event, footprint, None)
        cut = bool(enabled) and len(self.frames) >= space.steps_max
        self._fresh = False
        if awake and not cut:
            moved = False
            if len(awake) > 1:
                frame.saved = space.save()
                moved = self._hook is not None and self._hook.spot_check(frame.saved, awake)
            for chosen in awake if self._on_race is None else [self._first(awake)]:
                frame.plan(chosen)
            self.frames.append(frame)
            self._fresh = not moved
            return
        if cut:  # To miss nothing within the bound, all ancestors try every event.
            space.gate.bit.add("steps")
            for above in self.frames[self.base :]:
                above.plan_all()
        self.frames.append(frame)
        tally = self.tally
        count = (
            tally.count_cut_off if cut else tally.count_blocked if enabled else tally.count_complete
        )
        before = tally.executions, tally.blocked, tally.cut
        try:
            count(space, self.explored_fraction)
        except KeyboardInterrupt:
            # The run may not have been checked yet, so a resumed search repeats it and counts it then.
            tally.executions, tally.blocked, tally.cut = before
            self.frames.pop()
            raise

    def explored_fraction(self) -> float:
        """Estimate the fraction of the tree that is explored, based on what is planned so far."""
        return share_of(
            [
                (frame.tried - 1, frame.tried + len(frame.todo))
                for frame in self.frames[self.base : -1]
            ]
        )
