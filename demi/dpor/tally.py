"""Count the runs of a search, decide when it stops, estimate its size and keep its violations.

The explored fraction of the tree is estimated from the current path (Knuth, Mathematics of Computation
1975; Kilby, Slaney, Thiebaux and Walsh, AAAI 2006). A violating run is kept as a schedule that any
replay can follow.

A wrong `commutes` hook would make exploration silently incomplete, so its claims are spot-checked by
running both orders: always at first, and then ever more rarely.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from enum import Enum

from demi.core.errors import ContractError
from demi.core.events import FIRST_EXTERNAL, Event, External
from demi.core.invariant import Violation
from demi.core.world import TURNS
from demi.dpor.dependence import DELIVER, GOES_ON, INJECT, kind_of
from demi.dpor.state_stack import Mark, Space, verify
from demi.faults import kinds
from demi.scheduler.execute import Scripted, execute
from demi.scheduler.record import Taken


def as_schedule(space: Space) -> tuple[Taken, ...]:
    """Convert the current run to a schedule for a world that runs each event to quiescence.

    Separate event loop turns become one event with an `interrupt` input. The world's state is
    preserved.
    """
    if not space.setup.interruptions:
        return space.choices()
    here = space.save()
    violation = space.violation
    events = list(space.history.events)
    stopped = _replay_stops(space, events)
    taken = [
        space.world.external(event) if event[0] >= FIRST_EXTERNAL else event for event in events
    ]
    known = [item for item in (*space.prefix, *space.externals) if isinstance(item, External)]
    subject = space.setup.subject
    seed = space.setup.seed
    names = space.world.names
    for rows in (_merge_turns(events, stopped), _separate_turns(events, stopped)):
        number = Counter([external.stem for external in known])
        choices: list[Taken] = list(space.prefix)
        for index, turns in rows:
            if turns:
                choices.append(_interrupt(names[events[index][1]], turns, number))
            choices.append(taken[index])
        found = execute(subject, Scripted(choices), seed).violation
        if found is not None and violation and found.fingerprint == violation.fingerprint:
            break
    _replay_stops(space, events)
    space.stay(here)
    return tuple(choices)


def _replay_stops(space: Space, events: Sequence[Event]) -> list[bool]:
    """Re-execute the events, and return for each whether it left its node between two turns."""
    space.start()
    return [space.repeat(index, event).stopped for index, event in enumerate(events)]


Rows = Iterator[tuple[int, int]]
"""Pairs of an event's position and the number of turns after which it is interrupted (0: never)."""


def _merge_turns(events: Sequence[Event], stopped: Sequence[bool]) -> Rows:
    """Merge each event with the later turns of its node, and yield where it was interrupted."""
    for index, event in enumerate(events):
        if kind_of(event) == GOES_ON:
            continue
        turns = 1
        last = index
        for later in range(index + 1, len(events)):
            if events[later][1] != event[1]:
                continue
            if kind_of(events[later]) != GOES_ON:
                break
            turns = turns + 1
            last = later
        yield index, turns if stopped[last] else 0


def _separate_turns(events: Sequence[Event], stopped: Sequence[bool]) -> Rows:
    """Yield every turn separately, for runs in which other nodes' steps between turns matter."""
    for index in range(len(events)):
        yield index, int(stopped[index])


def _interrupt(node: str, turns: int, number: Counter[str]) -> External:
    """Build the next numbered input that interrupts a node after `turns` turns."""
    stem = kinds.PREEMPTION.at(node).stem
    number[stem] += 1
    return kinds.PREEMPTION.at(node, args={TURNS: turns}, nth=number[stem])


OVER = 1e-9  # The time left once the limit has passed. It cannot be 0, which means no limit.
CHECK_EVERY = 64  # Progress is reported after this many runs,
CHECK_SECONDS = 1.0  # or after this many seconds.
GRACE_SECONDS = 3.0  # So long after the time limit, a search stops in the middle of a run.
VERIFY_FIRST = 3  # This many executions are repeated as a check, and after them ever fewer.


class Stop(Exception):
    """Raised to end a search early. The tally's `ended` gives the reason."""


class SearchEnd(Enum):
    """Why a search ended."""

    DONE = "everything explored"
    VIOLATION = "violation"
    EXECUTIONS = "max_executions"
    SECONDS = "seconds"
    MEMORY = "memory"
    INTERRUPTED = "interrupted"
    GONE = "the workers of the exploration no longer respond"
    BLOCKED = "too many blocked runs"


@dataclass(frozen=True, slots=True)
class SearchProgress:
    """A progress report of a running search.

    Attributes:
        share: The estimated explored fraction, from 0 to 1.
        estimate: The estimated total number of executions, or 0 if unknown.
        states: The states found by a stateful search, whose `steps` are transitions.
        violations: The fingerprints found so far.
        cut: The runs that hit the step bound.
    """

    executions: int
    blocked: int
    steps: int
    seconds: float
    share: float
    estimate: int
    states: int = 0
    violations: tuple[str, ...] = ()
    cut: int = 0


Leaf = Callable[["Space"], None]
Report = Callable[[SearchProgress], None]


class ExecutionTally:
    """Counts the runs of a search, and stops it at its limits.

    Attributes:
        keep: How many violations to collect before stopping, or 0 for all.
        on_leaf: Is called for every maximal execution, while it is the current run.
        quit_blocked: The fraction of blocked runs at which to stop, after `BLOCKED_MIN` runs.
    """

    BLOCKED_MIN = 400

    def __init__(
        self,
        *,
        max_executions: int = 0,
        seconds: float = 0.0,
        keep: int = 1,
        on_leaf: Leaf | None = None,
        progress: Report | None = None,
        quit_blocked: float = 1.0,
        verify: bool = True,
    ) -> None:
        """Start the clock of a search that stops after `max_executions` runs, `seconds` or `keep`
        violations, where 0 means no limit. With `verify`, some runs are repeated to check determinism.
        """
        self.executions = self.blocked = self.cut = 0
        self.violations: dict[str, tuple[Violation, tuple[Taken, ...]]] = {}
        self.ended = SearchEnd.DONE
        self.depth = 0
        self.classes = 0
        self._max = max_executions
        self._started = self._looked = time.monotonic()
        self._deadline = self._started + seconds if seconds else None
        self._keep = keep
        self._on_leaf = on_leaf
        self._progress = progress
        self._quit_blocked = quit_blocked
        self._verify_at = 1 if verify else 0
        self._leaves = 0

    def count_complete(self, space: Space, shares: Callable[[], float]) -> None:
        """Count a complete execution, and occasionally repeat it to check determinism."""
        self.executions += 1
        if self._on_leaf is not None:
            self._on_leaf(space)
        if self.executions == self._verify_at and not self._is_overdue():
            few = self.executions < VERIFY_FIRST
            self._verify_at = self.executions + 1 if few else self.executions * 2
            verify(space, nodes=self.executions == 1)
        self._finish_run(space, shares)

    def count_blocked(self, space: Space, shares: Callable[[], float]) -> None:
        """Count a run that was blocked by sleep sets, and stop if there are too many."""
        self.blocked += 1
        runs = self.executions + self.blocked
        if runs > self.BLOCKED_MIN and self.blocked > self._quit_blocked * runs:
            self.stop(SearchEnd.BLOCKED)
        self._finish_run(space, shares)

    def count_cut_off(self, space: Space, shares: Callable[[], float]) -> None:
        """Count a run that hit the step bound."""
        self.cut += 1
        if self._on_leaf is not None:
            self._on_leaf(space)
        self._finish_run(space, shares)

    def _finish_run(self, space: Space, shares: Callable[[], float]) -> None:
        """Update the depth, report progress and enforce the limits, at the end of any run."""
        self._leaves += 1
        self.depth = max(self.depth, len(space.history))
        if self._max and self.executions + self.blocked + self.cut >= self._max:
            self.stop(SearchEnd.EXECUTIONS)
        now = time.monotonic()
        if self._leaves % CHECK_EVERY == 0 or now >= self._looked + CHECK_SECONDS:
            self._looked = now
            if self._progress is not None:
                share = shares()
                estimate = round((self.executions + self.cut) / share) if share > 0 else 0
                self._progress(
                    SearchProgress(
                        self.executions,
                        self.blocked,
                        space.total,
                        now - self._started,
                        share,
                        estimate,
                        0,
                        tuple(self.violations),
                        self.cut,
                    )
                )
        if self._deadline is not None and now >= self._deadline:
            self.stop(SearchEnd.SECONDS)

    def _is_overdue(self) -> bool:
        return self._deadline is not None and time.monotonic() >= self._deadline + GRACE_SECONDS

    def check_time(self, space: Space) -> None:
        """Stop between two steps if the time is up, since one run of real programs can take minutes."""
        if self._deadline is not None and self._is_overdue():
            self.depth = max(self.depth, len(space.history))
            self.stop(SearchEnd.SECONDS)

    def start(self, space: Space) -> None:
        """Go to the initial state, and record a violation if it already has one."""
        space.start()
        if space.violation is not None:
            self.record_violation(space)

    def record_violation(self, space: Space) -> None:
        """Record the current violation if its fingerprint is new, and stop if there are enough."""
        assert space.violation is not None
        self.depth = max(self.depth, len(space.history))
        name = space.violation.fingerprint
        if name not in self.violations:
            self.violations[name] = (space.violation, as_schedule(space))
        if self._keep and len(self.violations) >= self._keep:
            self.executions += 1
            self.stop(SearchEnd.VIOLATION)

    def stop(self, why: SearchEnd) -> None:
        """End the search for the given reason, by raising `Stop`."""
        self.ended = why
        raise Stop

    def seconds(self) -> float:
        """Return the seconds since the search started."""
        return time.monotonic() - self._started


def share_of(path: Sequence[tuple[int, int]]) -> float:
    """Estimate the explored fraction of a tree from (children done, children known) at each level."""
    behind = 0.0
    here = 1.0
    for done, known in path:
        if known:
            behind += here * done / known
            here /= known
    return behind + here


LOOKS_FIRST = 200  # This many search nodes are checked, and after them one in `LOOK_EVERY`.
LOOK_EVERY = 64
TRIES_PER_CLAIM = 3  # How many different states each pair of contents is checked in.


class HookCheck:
    """Spot-checks a target's `commutes` hook by running both orders of two events."""

    def __init__(self, space: Space) -> None:
        self._space = space
        self._looks = 0
        self._tried: dict[tuple[int, int], int] = {}

    def spot_check(self, saved: Mark, events: list[Event]) -> bool:
        """Occasionally run both orders of enabled events that the target's `commutes` hook declares
        independent. Return whether any were run, in which case the caller must restore the position
        `saved`.

        Raises ContractError if a claim is wrong.
        """
        self._looks += 1
        if self._looks > LOOKS_FIRST and self._looks % LOOK_EVERY:
            return False
        relation = self._space.relation
        moved = False
        waiting = [e for e in events if e[0] in (DELIVER, INJECT)]
        content: dict[Event, int] = {}
        for place, a in enumerate(waiting):
            for b in waiting[place + 1 :]:
                if a[1] != b[1] or relation.process(a) == relation.process(b):
                    continue
                for event in (a, b):
                    if event not in content:
                        if moved:
                            self._restore(saved)
                        content[event] = relation.content(event)
                pair = (content[a], content[b])
                if self._tried.get(pair, 0) < TRIES_PER_CLAIM and relation.ask_commutes_hook(*pair):
                    self._tried[pair] = self._tried.get(pair, 0) + 1
                    self._compare_orders(saved, a, b)
                    moved = True
        return moved

    def _restore(self, saved: Mark) -> None:
        """Return the world to a saved position."""
        space = self._space
        space.load(saved, len(space.history))

    def _compare_orders(self, saved: Mark, a: Event, b: Event) -> None:
        """Run two events in both orders, and raise ContractError if the states or sends differ."""
        world = self._space.world
        outcomes = []
        for order in ((a, b), (b, a)):
            self._restore(saved)
            if not world.allowed(order[0]):
                return
            labels = [world.label(ordered) for ordered in order]
            steps = [world.take(ordered) for ordered in order if world.allowed(ordered)]
            if len(steps) < 2 or any(s.armed or s.cancelled or s.failure for s in steps):
                self._restore(saved)
                return  # Such steps count as dependent anyway.
            sent = {step.event: list(step.sent) for step in steps}
            outcomes.append((sent, world.digest()))
        self._restore(saved)
        (sent, digest), (sent_too, digest_too) = outcomes
        channels = [{message[1:3] for message in sent[event]} for event in (a, b)]
        if channels[0] & channels[1]:
            return  # Both send on one channel, so they count as dependent anyway.
        if digest != digest_too or sent != sent_too:
            raise ContractError(
                f"the target's `commutes` function is wrong:"
                f" {labels[1]} and {labels[0]} at {world.names[a[1]]}"
                " do not commute",
                where=f"after {len(self._space.history)} steps of an execution",
                remedy="they must lead to the same state and send the same messages in both orders",
            )
