"""Define the data of a minimization: candidates, failing runs, bounds, the budget and the caches.

A candidate is identified by the events that it requests and by how they are matched. One replay can
answer for several candidates: a lenient replay skips unmatched requests without any effect, so every
candidate between the events that a replay used and those that it requested gives the same result.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from math import inf
from typing import Any, NamedTuple, Protocol

from demi.core.errors import ContractError, DemiError, TargetError, raised_by_user
from demi.core.events import REST, Event, External
from demi.core.invariant import Violation
from demi.core.world import Step
from demi.faults.recognize import passes_time
from demi.history.clusters.operations_result import OperationsResult
from demi.scheduler.candidate import Match, RequestedEvent

Candidate = tuple[RequestedEvent, ...]


def homes_of(names: Sequence[str], plan: Candidate) -> list[str]:
    """Return the node at which each event happens, or "" for an event without a node."""
    homes = []
    for want in plan:
        choice = want.choice
        if isinstance(choice, External):
            homes.append(choice.nodes[0] if choice.nodes else "")
        else:
            homes.append(names[choice[1]])
    return homes


@dataclass(frozen=True, slots=True)
class ShorterRun:
    """An executed run that reproduces the violation being minimized, with its events and their causes.

    Attributes:
        plan: The events that were really executed.
        causes: For each event, the position of the event that sent or armed it, or -1.
        chosen: The positions of the requested events, if all others happen in the default order (see
            `scheduler/strategies/deviate.py`). None if every event was requested.
        moments: The requested events at those positions.
        course: The `RunSummary` of a cluster's run (see `clusters/candidate.py`).
        waited_seconds: Unless it is 0, the run was ended once its hang had lasted so long. Its violation is
            then only expected, and the run is no result until it is confirmed.
    """

    plan: Candidate
    violation: Violation
    causes: tuple[int, ...] = ()
    chosen: tuple[int, ...] | None = None
    moments: tuple[Any, ...] = ()
    course: Any = field(default=None, compare=False)
    failed_actions: frozenset[str] = field(default=frozenset(), compare=False)
    waited_seconds: float = 0.0

    @property
    def size(self) -> tuple[int, int]:
        """The number of external events and of all events, by which runs are compared.

        The passing of time does not count as an external event. A deviation from the default order
        does, and an input that lets a client rest does not.
        """
        if self.chosen is not None:
            return sum(self.plan[at].label != REST for at in self.chosen), len(self.plan)
        outside = [want.external for want in self.plan if want.external is not None]
        return sum(1 for choice in outside if not passes_time(choice)), len(self.plan)


@dataclass(frozen=True, slots=True)
class Bound:
    """The result of an exhaustive search for shorter failing runs.

    No failing run that begins with the first `anchor` events of the best run has fewer than `events`
    events.

    Attributes:
        states: How many states the search visited.
        steps: How many steps it executed.
        ordered: Whether it kept the inputs in their order. See `passes/forward_search.py`.
    """

    events: int
    anchor: int
    states: int
    steps: int
    ordered: bool = True


@dataclass(frozen=True, slots=True)
class Trial:
    """The result of one lenient replay.

    Attributes:
        run: The executed run, if it failed like the original.
        violation: The violation that occurred, which may be a different one.
        absent: The positions in the plan that matched no event.
        refusal: Why the target could not run the plan, for example an unknown input. This says nothing
            about the bug.
        same: The other matching modes under which the plan would have run identically.
        used: The positions in the plan that matched an event.
    """

    run: ShorterRun | None
    violation: Violation | None
    absent: tuple[int, ...]
    refusal: str = ""
    same: tuple[Match, ...] = ()
    used: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True)
class Stage:
    """The statistics of one pass: events before and after it, its replays and its wall-clock seconds."""

    name: str
    before: int
    after: int
    replays: int
    seconds: float


@dataclass(frozen=True, slots=True)
class DecidingRace:
    """Two events at one node whose order decides the outcome.

    If the event at position `second` runs before the one at `first`, the run ends with `result`, and
    `absent` of its events can no longer happen.
    """

    node: str
    first: int
    second: int
    result: str
    absent: int


@dataclass(slots=True)
class KnownRun:
    """Results that passes leave for later passes, so that work is not repeated.

    Attributes:
        plain: The default schedule shows the bug in no more events than the original, so it is kept.
        whole: The run for which no part of the system could be removed.
        loosely: Smaller systems were also tried with messages matched by type.
        graph: The states that forward searches have visited.
        begun: The run with which the last short search ended.
        searched: The run with which the last full search ended.
        far: The number of long searches so far.
        far_events: The length of the run at the last long search.
        seconds_to_fail: The virtual time from the original's last input or fault to its violation.
        is_replaced: The best run has faults that the original did not have.
        removals: The scripted runs of the last certificate, each of which lacks one input or fault.
        operations: What became of the operations of a workload.
        rounds: For each listed operation of the best run, the number of its client's round.
        listed: The run of which lists of steps have last been tried.
        certificate: That of a run with listed operations, whose removals have all been tried.
        fails_under_plain: The default schedule shows the bug, in however many events.
    """

    plain: bool = False
    whole: ShorterRun | None = None
    loosely: bool = False
    graph: Any = None
    begun: ShorterRun | None = None
    searched: ShorterRun | None = None
    far: int = 0
    far_events: int = 0
    seconds_to_fail: float = 0.0
    is_replaced: bool = False
    removals: list[Any] = field(default_factory=list)
    fails_under_plain: bool = False
    operations: OperationsResult | None = None
    rounds: Sequence[int] = ()
    listed: ShorterRun | None = None
    certificate: tuple[Any, ...] = ()


class OracleLevel[Problem](Protocol):
    """A more expensive test of a candidate, tried when lenient replay finds no violation."""

    @property
    def name(self) -> str:
        """The name by which options and reports refer to this level."""

    def ask(self, problem: Problem, plan: Candidate) -> ShorterRun | None:
        """Return a failing run of the plan, or None. Raises BudgetSpent."""


CLOCK_STRIDE = 256  # steps between looks at the clock
MAX_RESERVED_SHARE = 0.3  # of a time limit; the rest is for reducing. It is a guess.


@dataclass(frozen=True, slots=True)
class Budget:
    """The limits of a minimization, in replays and wall-clock seconds. 0 means no limit."""

    replays: int = 0
    seconds: float = 0.0

    def without(self, seconds: float) -> Budget:
        """Return what is left after some time. A moment always is, since 0 would mean no limit."""
        return replace(self, seconds=self.seconds and max(self.seconds - seconds, 1e-6))


class BudgetSpent(Exception):
    """The budget is used up, and the best run so far is the result."""


class Spending:
    """Counts the replays and the time of a minimization against its budget."""

    def __init__(self, budget: Budget) -> None:
        self.replays = 0
        self.usable_share = 1.0
        """The part of the replays that may be spent now, or inf if the time does not count either."""
        self._reserved_seconds = 0.0
        self._budget = budget
        self._started = time.monotonic()

    def elapsed(self) -> float:
        return time.monotonic() - self._started

    def replay(self) -> None:
        """Count a replay that is about to start. Raises BudgetSpent if the budget does not allow it."""
        budget = self._budget
        if budget.replays and self.replays >= self.usable_share * budget.replays:
            raise BudgetSpent
        self.check_time()
        self.replays += 1

    def check_time(self) -> None:
        if self.usable_share < inf and self.is_out_of_time:
            raise BudgetSpent

    @property
    def is_out_of_time(self) -> bool:
        return 0 < self._budget.seconds <= self.elapsed() + self._reserved_seconds

    def reserve(self, seconds: float) -> None:
        """Keep so much time back from now on, but never most of it."""
        self._reserved_seconds = min(seconds, MAX_RESERVED_SHARE * self._budget.seconds)

    def clock(self) -> TimeLimitObserver | None:
        """Return an observer that aborts a replay when time is up, or None without a time limit."""
        return TimeLimitObserver(self) if self._budget.seconds else None


class TimeLimitObserver:
    """An observer that checks the time budget during a replay, since one candidate may never end."""

    def __init__(self, spending: Spending) -> None:
        self._spending = spending
        self._steps = 0

    def began(self, boot: Step) -> None:
        self._steps = 0

    def before(self, event: Event, enabled: Sequence[Event]) -> None:
        """Check the time budget every `CLOCK_STRIDE` steps. Raise BudgetSpent if it is used up."""
        self._steps += 1
        if not self._steps % CLOCK_STRIDE:
            self._spending.check_time()

    def after(self, step: Step) -> None:
        """Do nothing; the time is checked before steps."""


Key = tuple[object, ...]
States = dict[str, dict[str, Any]]  # node -> field -> value
ENDS_MAX = 1_000  # replays whose end is kept


class CandidateKey:
    """The cache key of a plan. `way` is the matching mode of all its events, or None if they differ."""

    __slots__ = ("_causes", "_what", "key", "plan", "way")

    def __init__(self, plan: Sequence[RequestedEvent]) -> None:
        self.plan = plan
        ways = {w.match for w in plan if w.external is None}
        self.way: Match | None = next(iter(ways)) if len(ways) == 1 else None
        self._what: Key = tuple([(w.choice, w.label, w.content) for w in plan])
        self._causes = _sources(plan)
        self.key = self._key([w.match for w in plan] if len(ways) > 1 else ways)

    def with_matching(self, way: Match) -> Key:
        return self._key((way,))

    def _key(self, ways: Iterable[Match]) -> Key:
        """Build a key. When messages are matched by cause, it includes which event sent each."""
        matches = tuple(ways)
        return (
            self._what,
            matches,
            self._causes if any(match.by_cause for match in matches) else (),
        )


def _sources(plan: Sequence[RequestedEvent]) -> Key:
    """For each event, return the position of its sender (-1: the start) and its index among the sends."""
    index = {want.place: index for index, want in enumerate(plan)}
    index[-1] = -1
    return tuple([(index.get(w.source[0]), *w.source[1:]) if w.source else () for w in plan])


@dataclass(frozen=True, slots=True)
class End:
    """How a replay ended, with a JSON copy of each node's final state."""

    trial: Trial
    states: States


class ReplayAnswer(NamedTuple):
    """The result of a replay in a worker process.

    Attributes:
        run: The run, if it violated any invariant.
        fields: The attributes of the strategy after the replay.
        refusal: Why the target could not run the plan.
        states: The final state of each node.
    """

    run: ShorterRun | None
    fields: dict[str, object]
    refusal: str
    states: States


class CandidateCache:
    """Remembers the result of every tested plan, and the final states of recent passing ones."""

    def __init__(self) -> None:
        self._runs: dict[Key, ShorterRun | None] = {}
        self._between = SandwichCache()
        self._ends: dict[Key, End] = {}

    def is_known(self, asked: CandidateKey, lenient_only: bool) -> bool:
        """Return whether the result of a plan is known.

        With `lenient_only`, the result may also be inferred from the replay of a larger plan.
        """
        if asked.key in self._runs:
            return True
        if lenient_only and asked.way and self._between.implies_pass(asked.plan, asked.way):
            self._runs[asked.key] = None
            return True
        return False

    def answer(self, asked: CandidateKey) -> ShorterRun | None:
        """Return the failing run of a plan, or None if it passed. Raises KeyError if it is unknown."""
        return self._runs[asked.key]

    def learn(self, asked: CandidateKey, trial: Trial, run: ShorterRun | None) -> None:
        """Store the result of a replay. `run` is the failing run, found by any oracle level."""
        self._runs[asked.key] = run
        if asked.way is None:
            return
        for way in trial.same:
            self._runs[asked.with_matching(way)] = run
        if trial.same and trial.run is None and not trial.refusal:
            self._between.add(asked.plan, trial.used, trial.same)

    def store_ending(self, asked: CandidateKey, end: End) -> None:
        """Store how the replay of a plan ended, unless the target could not run it."""
        if end.trial.refusal or len(self._ends) >= ENDS_MAX:
            return
        self._ends[asked.key] = end
        if asked.way is not None:
            for way in end.trial.same:
                self._ends[asked.with_matching(way)] = end

    def end(self, asked: CandidateKey) -> End | None:
        """Return how the replay of exactly this plan ended, if that is known."""
        return self._ends.get(asked.key)

    def forget_ends(self) -> None:
        """Drop the final states. They are needed only for neighbours of the best run, which has
        changed.
        """
        self._ends.clear()


KEPT_MAX = 200  # failed replays that are remembered, the newest


class SandwichCache:
    """A cache that predicts passing replays. If a replay passed and skipped some of its requested events,
    a plan that omits only skipped events passes too.
    """

    def __init__(self) -> None:
        self._bits: dict[tuple[object, ...], int] = {}
        self._passed: deque[tuple[int, int, tuple[Match, ...]]] = deque(maxlen=KEPT_MAX)

    def add(
        self, plan: Sequence[RequestedEvent], used: Sequence[int], ways: tuple[Match, ...]
    ) -> None:
        """Record a replay without the violation, the positions that it used and its matching modes."""
        asked = self._bits_of(plan)
        if asked and len(used) < len(plan):
            self._passed.append((asked, self._bits_of([plan[position] for position in used]), ways))

    def implies_pass(self, plan: Sequence[RequestedEvent], way: Match) -> bool:
        """Return whether a replay of the plan under this matching mode is known to show no violation."""
        if not self._passed:
            return False
        asked = self._bits_of(plan)
        return bool(asked) and any(
            asked | more == more and asked & used == used and way in ways
            for more, used, ways in self._passed
        )

    def _bits_of(self, plan: Sequence[RequestedEvent]) -> int:
        """Return the plan's events as a bit set, or 0 if they are not in their original order."""
        bits = 0
        last = -1
        for want in plan:
            if want.place <= last:
                return 0
            last = want.place
            key = (want.place, want.choice, want.label, want.content, want.source)
            bits |= 1 << self._bits.setdefault(key, len(self._bits))
        return bits


def is_rejection(error: Exception) -> bool:
    """Return whether an exception means that the target cannot run a candidate.

    Inputs and invariants are written for runs that can really happen. An exception that they raise in a
    shortened run is neither a violation nor the user's mistake.
    """
    return isinstance(error, TargetError | ContractError) or raised_by_user(error)


def reason(error: Exception) -> str:
    """Describe in one line why the target could not run a candidate."""
    name = "" if isinstance(error, DemiError) else f"{type(error).__name__}: "
    return f"{name}{error}"
