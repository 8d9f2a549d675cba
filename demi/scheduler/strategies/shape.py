"""Describe what the ordinary runs of a target look like, so that a search can aim at their parts.

A search that draws a step number below the step limit wastes most draws on a short run, and one that
draws a count of statements wastes them on loops. A `RunShape` lists the kinds of steps and the places
in the code instead, so that each of them can have its turn. `demi/fuzzer/survey.py` makes the runs.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Collection, Hashable, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any, NamedTuple, Protocol, runtime_checkable

from demi.core.events import Event, Kind
from demi.core.world import (
    POLL_PLACE,
    RUNNING_PLACE,
    STATEMENTS,
    PlaceVisit,
    Step,
    SupportsPlaces,
    SupportsSharedClock,
    World,
    diagnostics_of,
    supports,
)
from demi.faults.recognize import is_interrupt
from demi.interpose.network.model import is_continuation
from demi.scheduler.strategies.races import PlaceKey, find_rivals, find_windows

StepKind = tuple[int, int, int, str]
"""The kind of event, the node, the sender of a message (else -1), and the label without numbers."""

UNSEEN_TIMEOUT_TURNS = 4
"""How many turns are assumed for a timeout that has expired in no ordinary run."""

_NUMBERS = re.compile(r"\.?\d+")


@runtime_checkable
class HasWorkers(Protocol):
    """A world that knows how many server workers could accept the connection of an event."""

    def workers(self, event: Event) -> int:
        """Return how many workers of a server could accept the connection that an event opens."""


def kind_of(world: World, event: Event) -> StepKind:
    """Return the key that groups similar steps: the event's kind, its node, its sender (or -1) and its
    label without numbers.
    """
    sender = event[2] if event[0] == Kind.DELIVER else -1
    return event[0], event[1], sender, _without_numbers(world.label(event))


def timer_kind(node: int, name: str) -> StepKind:
    """Return the kind of the step that a node's timer with this name begins."""
    return Kind.TIMER, node, -1, _without_numbers(name)


class Meeting(NamedTuple):
    """Two kinds of steps of one event loop, of which the second can begin between two turns of the first."""

    first: StepKind
    second: StepKind


@lru_cache(maxsize=4096)
def _without_numbers(label: str) -> str:
    """Return a label without its numbers, so that similar steps get the same kind."""
    return _NUMBERS.sub("", label)


@dataclass(slots=True)
class KindStats:
    """Statistics about one kind of step, collected from runs with the default schedule."""

    count: int = 0
    """The most steps of this kind in one run."""
    can_wait: bool = False
    """It is a message or a ready thread, so it can be delayed."""
    has_company: bool = False
    """Another message, an input or a ready thread could have gone first."""
    races_timer: bool = False
    """A timer was armed when it happened."""
    loop_turns: int = 0
    """The most turns of an event loop that it ran, in a process or an asyncio service."""
    cancels: bool = False
    """It has cancelled a task of an asyncio service."""
    origins: set[str] = field(default_factory=set)
    """The labels of the inputs that have caused a step of this kind. Only asyncio services record them."""


@dataclass(slots=True)
class PlaceStats:
    """Statistics about one code location at which a thread can be preempted."""

    node: int
    name: str
    kinds: dict[StepKind, None] = field(default_factory=dict)
    """The kinds of steps that reach it, as an ordered set."""
    visits_per_step: int = 0
    conflicts: bool = False
    """It, or the statement before it, uses something that two threads use and one of them writes."""
    matters: bool = False
    """Its node has several threads, and it does more than read a file that nobody writes."""
    rivals: set[str] = field(default_factory=set)
    """The places of its node with which it races; see `find_rivals`."""
    is_window: bool = False
    """It lies between a check and an action that relies on it; see `find_windows`."""
    has_company: bool = False
    """Another thread of its node may run while one is preempted here."""
    visits_per_run: int = 0


@dataclass(slots=True)
class RunShape:
    """The length, kinds of steps and preemption points of a target's runs, collected before a search.

    Its dictionaries are in the order of first appearance.
    """

    runs: int = 0
    events: int = 0
    """The steps of all those runs together."""
    visits: int = 0
    """Their visits of places together."""
    length: int = 0
    """The most steps that a run took before it ended or only timers fired without effect."""
    startup: int = 0
    """The steps until the first messages had all been delivered."""
    kinds: dict[StepKind, KindStats] = field(default_factory=dict)
    places: dict[tuple[int, str], PlaceStats] = field(default_factory=dict)
    meetings: dict[Meeting, None] = field(default_factory=dict)
    """The meetings that event loops allow, as an ordered set."""
    executed_modules: dict[str, int] = field(default_factory=dict)
    """The bytes of source of each module that Python threads have executed."""
    contested_imports: dict[str, int] = field(default_factory=dict)
    """The bytes of lazily imported source of each package from which several threads import."""
    client_faults: tuple[Sequence[Any], Sequence[Any]] = (), ()
    """The first round of the faults of its scripts, and the later ones."""
    enumerated_choices: frozenset[str] = frozenset()
    """The target's faults for which those stand wherever they can hit, so that no run has to draw them."""
    links: set[tuple[str, str]] = field(default_factory=set)
    """The senders and receivers of the messages of real programs."""
    crashed_runs: int = 0
    steps_to_end: int = 0
    """If a threaded program ends only after the step limit: the steps that it needs. Otherwise 0."""
    finished_programs: tuple[str, ...] = ()
    """The nodes whose main function has returned in the first run."""
    logs_errors: bool = False
    """A program has logged a programming error in the first run."""
    needs_time_slices: bool = False
    """A thread that never waits has kept another one from running."""
    starts_event_loop: bool = False
    """A threaded program runs an event loop before the first event."""
    late_starters: set[int] = field(default_factory=set)
    """The asyncio services that set their state only after some events."""
    has_workers: bool = False
    """Several workers of a server could have accepted one connection."""
    has_unfinished_programs: bool = False
    """A process that is meant to exit was running when the recording began."""
    nodes_with_lines: set[int] = field(default_factory=set)
    """The processes whose threads could be held before source lines."""
    lines: dict[int, list[Any]] = field(default_factory=dict)
    """Where the world has places at such lines: each node's visits of them in the first run."""
    hold_plans: dict[str, list[Any]] = field(default_factory=dict)
    """What each tactic of holds makes of those, once it has been asked."""

    def turns_of(self, kind: StepKind) -> int:
        """Return after how many turns a step of an event loop can be interrupted at most."""
        if kind in self.kinds:
            return self.kinds[kind].loop_turns
        return UNSEEN_TIMEOUT_TURNS if kind[0] == Kind.TIMER else 0

    def cancels(self, kind: StepKind) -> bool:
        """Return whether a kind of step cancels a task, or is a timeout that has never expired."""
        return self.kinds[kind].cancels if kind in self.kinds else kind[0] == Kind.TIMER

    def may_cancel(self, meeting: Meeting) -> bool:
        """Return whether one of the events of a meeting may cancel a task."""
        return self.cancels(meeting.first) or self.cancels(meeting.second)


class ShapeRecorder:
    """An observer that adds one run to a `RunShape`. Call `finish` when the run is over."""

    def __init__(self, world: World, shape: RunShape) -> None:
        self._world = world
        self._shape = shape
        self._step_visits: list[PlaceVisit] = []
        self._run_visits: list[PlaceVisit] = []
        self._counts = Counter[StepKind]()
        self._visit_counts = Counter[PlaceKey]()
        self._timers: set[Event] = set()
        self._kind: StepKind | None = None
        self._steps = 0
        self._signalled: Collection[tuple[int, int]] = ()
        self._has_delivered = self._has_crashed = False

    def began(self, boot: Step) -> None:
        """Start recording the preemption points of a run, and note the timers of its start-up."""
        if supports(self._world, SupportsPlaces):
            self._world.record_places(self._step_visits)
        track_timers(self._timers, boot)
        self._has_crashed = boot.failure is not None
        has_processes = supports(self._world, SupportsSharedClock)
        if has_processes:
            self._shape.has_unfinished_programs |= bool(
                diagnostics_of(self._world).unfinished_programs
            )

    def before(self, event: Event, enabled: Sequence[Event]) -> None:
        """Count the chosen event's kind of step, and note when the start-up is over."""
        shape = self._shape
        if self._has_delivered and not shape.startup and enabled[0][0] != Kind.DELIVER:
            shape.startup = self._steps
        self._has_delivered |= event[0] == Kind.DELIVER
        kind = kind_of(self._world, event)
        if event[0] == Kind.DELIVER and not shape.has_workers and supports(self._world, HasWorkers):
            shape.has_workers = self._world.workers(event) > 1
        interrupts = event[0] == Kind.INJECT and is_interrupt(self._world.external(event))
        self._kind = None if interrupts else kind
        if self._kind is not None:
            self._counts[kind] += 1
            stats = shape.kinds.setdefault(kind, KindStats())
            stats.count = max(stats.count, self._counts[kind])
            stats.can_wait = event[0] == Kind.DELIVER or is_continuation(event)
            stats.races_timer |= bool(self._timers)
            stats.has_company = stats.has_company or any(
                other != event and (other[0] != Kind.TIMER or is_continuation(other))
                for other in enabled
            )

    def after(self, step: Step) -> None:
        """Add a finished step to the run's length, together with the preemption points that it passed."""
        self._steps += 1
        self._take_lines()
        self._has_crashed |= step.failure is not None
        track_timers(self._timers, step)
        uses_shared_state = any(visit.writes for visit in self._step_visits)
        if step.event[0] != Kind.TIMER or step.sent or step.log or uses_shared_state:
            self._shape.length = max(self._shape.length, self._steps)
        if self._kind is not None:
            self._add_visits(self._kind)
        self._step_visits.clear()

    def _take_lines(self) -> None:
        """Move the last step's visits of the source lines of processes into the shape."""
        shape = self._shape
        visits = self._step_visits
        shape.nodes_with_lines.update(visit.node for visit in visits if visit.has_lines)
        for visit in visits if not shape.runs else ():
            if visit.line is not None:
                shape.lines.setdefault(visit.node, []).append(visit.line)
        visits[:] = [visit for visit in visits if visit.line is None]

    def _add_visits(self, kind: StepKind) -> None:
        """Add the preemption points that the last step passed to the shape."""
        shape = self._shape
        for key, count in Counter(visit[:2] for visit in self._step_visits).items():
            if key[1] == POLL_PLACE:
                shape.kinds[kind].loop_turns = max(shape.kinds[kind].loop_turns, count)
            elif key[1] != RUNNING_PLACE:
                place = shape.places.setdefault(key, PlaceStats(*key))
                place.kinds[kind] = None
                self._visit_counts[key] += count
                place.visits_per_step = max(place.visits_per_step, count)
        self._run_visits += dict.fromkeys(self._step_visits)

    def finish(self) -> None:
        """Work out at which places the threads of this run conflict."""
        if self._world.capabilities.turns == STATEMENTS:
            self._add_thread_facts()
        self._add_races()
        self._shape.runs += 1
        self._shape.visits += len(self._run_visits)
        visits = dict.fromkeys(self._run_visits)
        threads = defaultdict[int, set[int]](set)
        users = defaultdict[Hashable, set[int]](set)
        written: set[Hashable] = set()
        for visit in visits:
            threads[visit.node].add(visit.thread)
            written.update((visit.node, name) for name in visit.writes)
            for name in (*visit.reads, *visit.writes):
                users[visit.node, name].add(visit.thread)
        after_conflict: set[tuple[int, int]] = set()  # threads whose last statement has conflicted
        for visit in visits:
            place = self._shape.places.get(visit[:2])
            if place is not None and len(threads[visit.node]) > 1:
                changing = written & {(visit.node, name) for name in (*visit.reads, *visit.writes)}
                place.matters |= bool(changing) or not visit.only_reads
                conflicts = any(len(users[name]) > 1 for name in changing)
                thread = (visit.node, visit.thread)
                # What a thread has just read goes stale before its next statement, whatever that is.
                place.conflicts |= conflicts or thread in after_conflict
                after_conflict.discard(thread)
                if (
                    conflicts
                    and self._world.capabilities.turns == STATEMENTS
                    and _names_state(visit)
                ):
                    after_conflict.add(thread)

    def _add_thread_facts(self) -> None:
        """Add what a run of Python threads has executed, and how it has ended."""
        shape = self._shape
        facts = diagnostics_of(self._world)
        shape.executed_modules.update(facts.executed_modules)
        shape.starts_event_loop |= facts.starts_event_loop
        shape.contested_imports.update(facts.contested_imports)
        shape.crashed_runs += self._has_crashed
        shape.needs_time_slices |= facts.needs_time_slices
        if not shape.runs:
            shape.finished_programs = tuple(facts.finished_programs)
            shape.logs_errors = facts.has_logged_error
        self._signalled = facts.interrupted_threads

    def _add_races(self) -> None:
        """Add where the threads of this run have raced, as far as their visits say what they access."""
        shape = self._shape
        self._run_visits = [visit for visit in self._run_visits if visit[:2] in shape.places]
        racing = find_rivals(self._run_visits)
        for key, rivals in racing.items():
            shape.places[key].rivals |= rivals
        for key in find_windows(self._run_visits, racing):
            shape.places[key].is_window = True
        for key, count in self._visit_counts.items():
            shape.places[key].visits_per_run = max(shape.places[key].visits_per_run, count)
        for visit in self._run_visits:
            shape.places[visit[:2]].has_company |= not visit.is_alone
            # An exception or a signal handler can meet any state that the thread has half changed.
            if (visit.node, visit.thread) in self._signalled and visit.writes:
                shape.places[visit[:2]].rivals.add(visit.place)


def _names_state(visit: PlaceVisit) -> bool:
    """Return whether a visited preemption point reads or writes a named variable or attribute, as opposed
    to only a lock.
    """
    return any(isinstance(name, str) for name in (*visit.reads, *visit.writes))


def track_timers(timers: set[Event], step: Step) -> None:
    """Update a set of armed timers with a step. Threads that are ready to resume do not count."""
    timers.discard(step.event)
    timers.difference_update(step.cancelled)
    timers.update(event for event in step.armed if not is_continuation(event))
