"""The tally: what a search has counted, when it must stop, how much is left, and its violating runs.

While a tree is walked depth-first, the share of it that lies behind is the sum over the
current path of (children done / children known) times the share of each node, so the size of the rest
follows from the count so far; an estimate that grows only when new races are found.

Estimating search trees: Knuth, Mathematics of Computation 1975; weighted backtrack estimator: Kilby,
Slaney, Thiebaux, Walsh, AAAI 2006.

A violating run is kept as a schedule that any replay follows.  In an exploration by turns
(`demi/interpose/asyncio/timers.py`) the turns of one event become that event again, with an input `interrupt`
before it where something came between.

What a target claims by `commutes` is tried on the way, both orders from one checkpoint: a hook that lies
makes exploration silently incomplete.  Every claim is tried the first times it comes up, then ever more
rarely; that is no proof.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from enum import Enum

from demi.core.errors import ContractError
from demi.core.events import FIRST_EXTERNAL, Event, External, Kind
from demi.core.invariant import Violation
from demi.dpor.dependence import DELIVER, GOES_ON, INJECT, kind_of
from demi.dpor.state_stack import Mark, Space, verify
from demi.scheduler.execute import Scripted, execute
from demi.scheduler.record import Taken


def as_schedule(space: Space) -> tuple[Taken, ...]:
    """The current run of a search by turns, for a world that runs each event to rest.

    The world is run again, and left where it was.
    """
    if not space.setup.interruptions:
        return space.choices()
    here, violation, events = space.save(), space.violation, list(space.history.events)
    stopped = _again(space, events)
    taken = [
        space.world.external(event) if event[0] >= FIRST_EXTERNAL else event for event in events
    ]
    known = [one for one in (*space.prefix, *space.externals) if isinstance(one, External)]
    subject, seed = space.setup.subject, space.setup.seed
    names = space.world.names
    for rows in (_merged(events, stopped), _one_by_one(events, stopped)):
        number = Counter([external.stem for external in known])
        choices: list[Taken] = list(space.prefix)
        for at, turns in rows:
            if turns:
                choices.append(_interrupt(names[events[at][1]], turns, number))
            choices.append(taken[at])
        found = execute(subject, Scripted(choices), seed).violation
        if found is not None and violation and found.fingerprint == violation.fingerprint:
            break
    _again(space, events)
    space.stay(here)
    return tuple(choices)


def _again(space: Space, events: Sequence[Event]) -> list[bool]:
    """Run the events once more; for each, whether it left its node between two turns."""
    space.start()
    return [space.repeat(at, event).stopped for at, event in enumerate(events)]


Rows = Iterator[tuple[int, int]]
"""(position of an event, after how many turns it is interrupted; 0: it is not)."""


def _merged(events: Sequence[Event], stopped: Sequence[bool]) -> Rows:
    """Each event with the turns that follow it at its node."""
    for at, event in enumerate(events):
        if kind_of(event) == GOES_ON:
            continue
        turns, last = 1, at
        for later in range(at + 1, len(events)):
            if events[later][1] != event[1]:
                continue
            if kind_of(events[later]) != GOES_ON:
                break
            turns, last = turns + 1, later
        yield at, turns if stopped[last] else 0


def _one_by_one(events: Sequence[Event], stopped: Sequence[bool]) -> Rows:
    """Every turn as it was, where other nodes did something meanwhile that matters (one clock for all)."""
    for at in range(len(events)):
        yield at, int(stopped[at])


def _interrupt(node: str, turns: int, number: Counter[str]) -> External:
    one = External(Kind.INJECT, (node,), "interrupt", {"turns": turns})
    number[one.stem] += 1
    return External(one.kind, one.nodes, one.label, one.args, number[one.stem])


OVER = 1e-9  # seconds that are left when the time is up: 0 is no limit
CHECK_EVERY = 64  # leaves between two reports, or
CHECK_SECONDS = 1.0  # where they take longer
VERIFY_FIRST = 3  # executions that are run twice; after that those whose number is a power of two


class Stop(Exception):
    """The search ends here.  The reason is in the tally."""


class SearchEnd(Enum):
    """Why a search ended."""

    DONE = "everything explored"
    VIOLATION = "violation"
    EXECUTIONS = "max_executions"
    SECONDS = "seconds"
    INTERRUPTED = "interrupted"
    GONE = "the machines that explored no longer answer"
    BLOCKED = "too many blocked runs"


@dataclass(frozen=True, slots=True)
class SearchProgress:
    """estimate: executions in all as it looks now; 0 while unknown.  share: of the tree, 0 to 1.

    states: found so far by a stateful search, which has no executions; steps are its transitions.
    violations: their fingerprints.  cut: runs that reached the bound on their length.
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
    """Counts leaves.  keep: violations to collect before stopping, 0 to go on to the end.

    on_leaf sees every maximal execution while it is the current run.  quit_blocked: stop when the share
    of blocked runs passes this after `BLOCKED_MIN` runs; 1.0 never does.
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

    def maximal(self, space: Space, shares: Callable[[], float]) -> None:
        """A complete execution."""
        self.executions += 1
        if self._on_leaf is not None:
            self._on_leaf(space)
        if self.executions == self._verify_at:
            few = self.executions < VERIFY_FIRST
            self._verify_at = self.executions + 1 if few else self.executions * 2
            verify(space, nodes=self.executions == 1)
        self._leaf(space, shares)

    def sleeping(self, space: Space, shares: Callable[[], float]) -> None:
        """A run that sleep sets blocked."""
        self.blocked += 1
        runs = self.executions + self.blocked
        if runs > self.BLOCKED_MIN and self.blocked > self._quit_blocked * runs:
            self.stop(SearchEnd.BLOCKED)
        self._leaf(space, shares)

    def cut_off(self, space: Space, shares: Callable[[], float]) -> None:
        """A run that reached the bound on its length."""
        self.cut += 1
        if self._on_leaf is not None:
            self._on_leaf(space)
        self._leaf(space, shares)

    def _leaf(self, space: Space, shares: Callable[[], float]) -> None:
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
                        self.executions, self.blocked, space.total, now - self._started, share,
                        estimate, 0, tuple(self.violations), self.cut,
                    )
                )  # fmt: skip
        if self._deadline is not None and now >= self._deadline:
            self.stop(SearchEnd.SECONDS)

    def start(self, space: Space) -> None:
        """Go to the initial state, which may be broken already."""
        space.start()
        if space.violation is not None:
            self.violated(space)

    def violated(self, space: Space) -> None:
        """The last step broke something, which ends the run; the first one per fingerprint is kept."""
        assert space.violation is not None
        self.depth = max(self.depth, len(space.history))
        name = space.violation.fingerprint
        if name not in self.violations:
            self.violations[name] = (space.violation, as_schedule(space))
        if self._keep and len(self.violations) >= self._keep:
            self.executions += 1
            self.stop(SearchEnd.VIOLATION)

    def stop(self, why: SearchEnd) -> None:
        """End the search."""
        self.ended = why
        raise Stop

    def seconds(self) -> float:
        """Since the start."""
        return time.monotonic() - self._started


def share_of(path: Sequence[tuple[int, int]]) -> float:
    """The share of a tree that lies behind: per level (children done, children known)."""
    behind, here = 0.0, 1.0
    for done, known in path:
        if known:
            behind += here * done / known
            here /= known
    return behind + here


LOOKS_FIRST = 200  # nodes of the search that are looked at; then one in `LOOK_EVERY`
LOOK_EVERY = 64
TRIES_PER_CLAIM = 3  # different states in which one pair of contents is tried


class HookCheck:
    """Tries claims at nodes of a search."""

    def __init__(self, space: Space) -> None:
        self._space = space
        self._looks = 0
        self._tried: dict[tuple[int, int], int] = {}

    def look(self, saved: Mark, events: list[Event]) -> bool:
        """Try claims about enabled events; True when the world has moved.  Raises ContractError."""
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
                for one in (a, b):
                    if one not in content:
                        if moved:
                            self._back(saved)
                        content[one] = relation.content(one)
                pair = (content[a], content[b])
                if self._tried.get(pair, 0) < TRIES_PER_CLAIM and relation.asked(*pair):
                    self._tried[pair] = self._tried.get(pair, 0) + 1
                    self._try(saved, a, b)
                    moved = True
        return moved

    def _back(self, saved: Mark) -> None:
        space = self._space
        space.load(saved, len(space.history))

    def _try(self, saved: Mark, a: Event, b: Event) -> None:
        world = self._space.world
        outcomes = []
        for order in ((a, b), (b, a)):
            self._back(saved)
            if not world.allowed(order[0]):
                return
            labels = [world.label(one) for one in order]
            steps = [world.take(one) for one in order if world.allowed(one)]
            if len(steps) < 2 or any(s.armed or s.cancelled or s.failure for s in steps):
                self._back(saved)
                return  # taken as dependent anyway
            sent = {step.event: list(step.sent) for step in steps}
            outcomes.append((sent, world.digest()))
        self._back(saved)
        (sent, digest), (sent_too, digest_too) = outcomes
        channels = [{one[1:3] for one in sent[event]} for event in (a, b)]
        if channels[0] & channels[1]:
            return  # both send on one channel: taken as dependent anyway
        if digest != digest_too or sent != sent_too:
            raise ContractError(
                f"commutes is wrong: {labels[1]} and {labels[0]} at {world.names[a[1]]} do not commute",
                where=f"after {len(self._space.history)} steps of an execution",
                remedy="they must lead to the same state and send the same messages in both orders",
            )
