"""The data of a minimization: candidates, failing runs, replays, bounds, the budget, and what is known.

A candidate is known by what it asks for and how it is matched, and one replay answers for
several: a lenient replay skips what it cannot match without leaving a mark, so every candidate between what
a failed replay used and what it asked for fails too.

Candidates are compared as sets of requested events, each with its place in the run it came from.  For
those beside the best run, what their replay ended in is kept too, so that the certificate need not make it
again.  The budget is checked within a replay too, since one candidate may take for ever.
Not here: replaying (`problem.py`).
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple, Protocol, TypeVar

from demi.core.errors import ContractError, DemiError, TargetError, raised_by_user
from demi.core.events import TIME_PASSES, Event, External
from demi.core.invariant import Violation
from demi.core.world import Step
from demi.scheduler.candidate import Match, RequestedEvent

Candidate = tuple[RequestedEvent, ...]


def homes_of(names: Sequence[str], plan: Candidate) -> list[str]:
    """The node that each event happens at, "" for one that names none."""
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
    """A run that shows the violation: the plan that was really executed, and what broke.

    causes: for each event the position of the one that sent or armed it, or -1.
    chosen: positions of the events that were asked for, where the others come in the ordinary order
    (`scheduler/strategies/deviate.py`); None where every event was asked for.  moments: these events.
    """

    plan: Candidate
    violation: Violation
    causes: tuple[int, ...] = ()
    chosen: tuple[int, ...] | None = None
    moments: tuple[Any, ...] = ()

    @property
    def size(self) -> tuple[int, int]:
        """(external events, events): candidates are ordered by this.  Passing time is no input.

        An event out of turn counts as much as an external one.
        """
        if self.chosen is not None:
            return len(self.chosen), len(self.plan)
        outside = [want.external for want in self.plan if want.external is not None]
        return sum(1 for one in outside if one.label != TIME_PASSES), len(self.plan)


@dataclass(frozen=True, slots=True)
class Bound:
    """What a search has exhausted: no run of fewer than `events` that begins with the first `anchor`.

    states, steps: how many were visited and taken for that.  ordered: with the inputs in their order.
    See `passes/forward_search.py` for the space.
    """

    events: int
    anchor: int
    states: int
    steps: int
    ordered: bool = True


@dataclass(frozen=True, slots=True)
class Trial:
    """One lenient replay.  run: what it executed, if it failed as the original did.

    violation: whatever broke.  absent: positions of the plan that found no match.  refusal: why the
    target could not run it (too slow, an input it does not know), which says nothing about the bug.
    same: the other ways of matching by which the plan would have run exactly like this.
    used: positions of the plan that found a match.
    """

    run: ShorterRun | None
    violation: Violation | None
    absent: tuple[int, ...]
    refusal: str = ""
    same: tuple[Match, ...] = ()
    used: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True)
class Stage:
    """One pass: events before and after, lenient replays and wall seconds it took."""

    name: str
    before: int
    after: int
    replays: int
    seconds: float


@dataclass(frozen=True, slots=True)
class DecidingRace:
    """Positions of two events at `node`; with the second before the first, the run ends with `result`.

    absent: how many events of the run could then not happen.
    """

    node: str
    first: int
    second: int
    result: str
    absent: int


@dataclass(slots=True)
class KnownRun:
    """What passes tell later ones of the same minimization.

    plain: the plainest schedule shows the bug.  whole: the run whose system has no part to spare.
    loosely: smaller systems were tried by type, too.
    graph: the states that searches have met.  begun, searched: what a short and a usual search ended with.
    far: long searches so far; far_events: the length of the run of the last.
    """

    plain: bool = False
    whole: ShorterRun | None = None
    loosely: bool = False
    graph: Any = None
    begun: ShorterRun | None = None
    searched: ShorterRun | None = None
    far: int = 0
    far_events: int = 0


Problem_contra = TypeVar("Problem_contra", contravariant=True)


class OracleLevel(Protocol[Problem_contra]):
    """One more way to ask whether a candidate fails.  name: as it is printed."""

    @property
    def name(self) -> str: ...

    def ask(self, problem: Problem_contra, plan: Candidate) -> ShorterRun | None:
        """A failing run of the plan, or None.  Raises BudgetSpent."""


CLOCK_STRIDE = 256  # steps between looks at the clock


@dataclass(frozen=True, slots=True)
class Budget:
    """When to stop: number of replays and wall seconds; 0 for no limit."""

    replays: int = 0
    seconds: float = 0.0


class BudgetSpent(Exception):
    """The budget is used up; the best so far stands."""


class Spending:
    """What is spent since now.  replays: so many were made."""

    def __init__(self, budget: Budget) -> None:
        self.replays = 0
        self._budget = budget
        self._started = time.monotonic()

    def elapsed(self) -> float:
        """Wall seconds since the start."""
        return time.monotonic() - self._started

    def replay(self) -> None:
        """One replay will be made.  Raises BudgetSpent."""
        budget = self._budget
        if budget.replays and self.replays >= budget.replays:
            raise BudgetSpent
        self.check_time()
        self.replays += 1

    def check_time(self) -> None:
        """Raises BudgetSpent when the seconds are used up."""
        if self._budget.seconds and self.elapsed() >= self._budget.seconds:
            raise BudgetSpent

    def clock(self) -> Clock | None:
        """What ends a replay that outlasts the budget; None where time has no limit."""
        return Clock(self) if self._budget.seconds else None


class Clock:
    """An Observer that looks at the time."""

    def __init__(self, spending: Spending) -> None:
        self._spending = spending
        self._steps = 0

    def began(self, boot: Step) -> None:
        self._steps = 0

    def before(self, event: Event, enabled: Sequence[Event]) -> None:
        self._steps += 1
        if not self._steps % CLOCK_STRIDE:
            self._spending.check_time()

    def after(self, step: Step) -> None:
        """Nothing."""


Key = tuple[object, ...]
States = dict[str, dict[str, Any]]  # node -> field -> value
ENDS_MAX = 1_000  # replays whose end is kept


class CandidateKey:
    """A plan as a question.  way: the one way of matching of all its events, None where they differ."""

    __slots__ = ("_causes", "_what", "key", "plan", "way")

    def __init__(self, plan: Sequence[RequestedEvent]) -> None:
        self.plan = plan
        ways = {w.match for w in plan if w.external is None}
        self.way: Match | None = next(iter(ways)) if len(ways) == 1 else None
        self._what: Key = tuple([(w.choice, w.label, w.content) for w in plan])
        self._causes = _sources(plan)
        self.key = self._key([w.match for w in plan] if len(ways) > 1 else ways)

    def matched(self, way: Match) -> Key:
        """The key of the same plan, matched in another way."""
        return self._key((way,))

    def _key(self, ways: Iterable[Match]) -> Key:
        """By cause, an answer depends on who sent what as well."""
        matches = tuple(ways)
        return (self._what, matches, self._causes if any(one.by_cause for one in matches) else ())


def _sources(plan: Sequence[RequestedEvent]) -> Key:
    """For each event, which of the plan's events sent it (-1: the start), if any did, and the how many-th."""
    index = {want.place: at for at, want in enumerate(plan)}
    index[-1] = -1
    return tuple([(index.get(w.source[0]), *w.source[1:]) if w.source else () for w in plan])


@dataclass(frozen=True, slots=True)
class End:
    """One replay, and what each node showed when it was over, in JSON: the nodes themselves go on."""

    trial: Trial
    states: States


class ReplayAnswer(NamedTuple):
    """A replay of another process.  run: what failed, in whatever way.  fields: of the strategy afterwards.

    refusal: why the target could not run it.  states: what each node showed at the end.
    """

    run: ShorterRun | None
    fields: dict[str, Any]
    refusal: str
    states: States


class CandidateCache:
    """The failing run of each plan that was tried, or None; how the latest that are None ended."""

    def __init__(self) -> None:
        self._runs: dict[Key, ShorterRun | None] = {}
        self._between = SandwichCache()
        self._ends: dict[Key, End] = {}

    def know(self, asked: CandidateKey, lenient_only: bool) -> bool:
        """Is the answer known?  lenient_only: nothing but lenient replay would be asked."""
        if asked.key in self._runs:
            return True
        if lenient_only and asked.way and self._between.answers(asked.plan, asked.way):
            self._runs[asked.key] = None
            return True
        return False

    def answer(self, asked: CandidateKey) -> ShorterRun | None:
        """What is known of it.  Raises KeyError when nothing is."""
        return self._runs[asked.key]

    def learn(self, asked: CandidateKey, trial: Trial, run: ShorterRun | None) -> None:
        """A plan was replayed.  run: the failing run, by that replay or by a higher oracle level."""
        self._runs[asked.key] = run
        if asked.way is None:
            return
        for way in trial.same:
            self._runs[asked.matched(way)] = run
        if trial.same and trial.run is None and not trial.refusal:
            self._between.add(asked.plan, trial.used, trial.same)

    def ended(self, asked: CandidateKey, end: End) -> None:
        """Keep how the replay of a plan ended, unless the target could not run it."""
        if end.trial.refusal or len(self._ends) >= ENDS_MAX:
            return
        self._ends[asked.key] = end
        if asked.way is not None:
            for way in end.trial.same:
                self._ends[asked.matched(way)] = end

    def end(self, asked: CandidateKey) -> End | None:
        """How the replay of that very plan ended, where that is known."""
        return self._ends.get(asked.key)

    def forget_ends(self) -> None:
        """The best run is another now: only plans beside it will be asked for."""
        self._ends.clear()


KEPT_MAX = 200  # failed replays that are remembered, the newest


class SandwichCache:
    """Failed lenient replays of one subject."""

    def __init__(self) -> None:
        self._bits: dict[tuple[object, ...], int] = {}
        self._failed: deque[tuple[int, int, tuple[Match, ...]]] = deque(maxlen=KEPT_MAX)

    def add(
        self, plan: Sequence[RequestedEvent], used: Sequence[int], ways: tuple[Match, ...]
    ) -> None:
        """A replay of the plan failed to fail; it used these positions.  ways: by which it runs so."""
        asked = self._bits_of(plan)
        if asked and len(used) < len(plan):
            self._failed.append((asked, self._bits_of([plan[at] for at in used]), ways))

    def answers(self, plan: Sequence[RequestedEvent], way: Match) -> bool:
        """Is it known that a replay of the plan, matched in that way, shows nothing?"""
        if not self._failed:
            return False
        asked = self._bits_of(plan)
        return bool(asked) and any(
            asked | more == more and asked & used == used and way in ways
            for more, used, ways in self._failed
        )

    def _bits_of(self, plan: Sequence[RequestedEvent]) -> int:
        """The set of its events; 0 when they are not in the order of their places."""
        bits, last = 0, -1
        for want in plan:
            if want.place <= last:
                return 0
            last = want.place
            key = (want.place, want.choice, want.label, want.content, want.source)
            bits |= 1 << self._bits.setdefault(key, len(self._bits))
        return bits


def rejects(error: Exception) -> bool:
    """Does an exception in a candidate say that the target cannot run it?

    Inputs and invariants are written for runs that happen; what they raise in others is no violation and no
    error of the user's.
    """
    return isinstance(error, TargetError | ContractError) or raised_by_user(error)


def reason(error: Exception) -> str:
    """Why the target could not run a candidate, in a line."""
    name = "" if isinstance(error, DemiError) else f"{type(error).__name__}: "
    return f"{name}{error}"
