"""Propose the holds of runs from the visits of source lines in an ordinary run.

Each method named in `HoldPlanner.plans` is a row of the table of tactics. `demi test` takes their plans in
the order of `by_order` and `by_delay`, and `demi fuzz` deals them to some runs of processes. The tuning
numbers are guesses that `benchmarks/libraries/flaky.py` has not contradicted.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import islice, zip_longest
from typing import NamedTuple

from demi.interpose.processes.agent.demi_holds import LIBRARY_PLACES, kind_of
from demi.interpose.processes.holds.model import (
    EVERY_VISIT,
    LOOPBACK,
    Hold,
    Place,
    Visit,
)
from demi.interpose.random_stream import Stream
from demi.scheduler.strategies.holding import CROSS, GATHER, GIVE_WAY, LAG, MIX, SWEEP

DELAYS = 0.1, 0.01, 1.0
"""The delays that are tried, in seconds. A long one can hide a failure that a short one shows."""
_MAX_YIELDING_KINDS = 6
_MAX_YIELDING_THREADS = 4
_MAX_DELAYED_GROUPS = 6
_DRAWS_PER_PLACE = 40
_SYNCHRONIZING_WEIGHT = 4
_RANKS = 4
_SEED_BITS = 31


class HoldPlan(NamedTuple):
    """The holds of one run. If `seed` is not 0, it decides the order of messages and Go's `select`."""

    tactic: str
    holds: tuple[Hold, ...]
    seed: int = 0


class HoldPlanner:
    """Makes the plans for one test, or for one node.

    Args:
        visits: Those of the default run.
        is_compiled: The places are in machine code, where runs are cheap and a survey counts every visit.
        has_choices: A seed changes the run, through messages or through Go's `select`.
        is_endless: The user has said when to stop, so the draws never run out.
    """

    def __init__(
        self,
        visits: Sequence[Visit],
        seed: int,
        *,
        is_compiled: bool,
        has_choices: bool,
        is_endless: bool = False,
    ) -> None:
        self._visits = visits
        self._random = Stream(seed)
        self._is_compiled = is_compiled
        self._has_choices = has_choices
        self._is_endless = is_endless
        self._latest: dict[tuple[Place, str], Visit] = {}
        self.learn(visits)

    @classmethod
    def for_node(cls, visits: Sequence[Visit]) -> HoldPlanner:
        """Return the planner for a node of a target, whose strategy decides everything but the holds."""
        is_compiled = not any(visit.path.endswith(".py") for visit in visits)
        return cls(visits, 0, is_compiled=is_compiled, has_choices=False)

    def learn(self, visits: Sequence[Visit]) -> None:
        """Let later draws use the places that a run has reached."""
        for visit in visits:
            self._latest[visit.place, visit.thread] = visit

    @property
    def places(self) -> frozenset[Place]:
        """The places that runs have reached."""
        return frozenset(place for place, _ in self._latest)

    @property
    def is_concurrent(self) -> bool:
        """Whether anything in the test can happen in another order."""
        threads = {visit.who for visit in self._visits}
        is_contended = any(visit.is_contended for visit in self._visits)
        return len(threads) > 1 or is_contended or self._has_choices

    def _seed(self) -> int:
        return self._random.getrandbits(_SEED_BITS) + 1 if self._has_choices else 0

    def plans(self, tactic: str) -> Iterator[HoldPlan]:
        """Yield the plans of one tactic."""
        makers: dict[str, Callable[[], Iterator[HoldPlan]]] = {
            GIVE_WAY: self._yielding,
            SWEEP: partial(self._sweeps, in_one_thread=True),
            GATHER: self._gatherings,
            CROSS: self._crossings,
            MIX: self._draws,
            LAG: partial(self.by_delay, DELAYS[0]),
        }
        return makers[tactic]()

    def by_order(self) -> Iterator[HoldPlan]:
        """Yield the plans in which no time is lost. A cheap finding about timing could hide a better one."""
        if not self.is_concurrent:
            return
        sweeps = self._sweeps()
        draws = self._draws()
        yielding = [*self._yielding()]
        yield from yielding[:_MAX_YIELDING_KINDS]
        rest = iter(yielding[_MAX_YIELDING_KINDS:])
        turns = [sweeps, self._gatherings(), draws]
        turns += [draws] if self._is_compiled else [self._crossings(), sweeps, rest]
        for plans in zip_longest(*turns):
            yield from filter(None, plans)

    def _yielding(self) -> Iterator[HoldPlan]:
        """Let each kind of thread always give way, and then single threads of one kind."""
        threads = [*dict.fromkeys(one.thread for one in self._visits if one.is_contended)]
        threads = [name for name in threads if name]
        kinds: dict[str, list[str]] = {}
        for name in threads:
            kinds.setdefault(kind_of(name), []).append(name)
        groups = [names[0] if len(names) == 1 else kind for kind, names in kinds.items()]
        singles = [names[:_MAX_YIELDING_THREADS] for names in kinds.values() if len(names) > 1]
        for name in [*groups, *(name for names in singles for name in names)]:
            yield HoldPlan(GIVE_WAY, (Hold(thread=name),))

    def _sweeps(self, in_one_thread: bool = False) -> Iterator[HoldPlan]:
        """Hold at each contended visit once, at the project's own lines first.

        A window is what one thread executes between two switches. Only one hold of a window can show
        what it does, so a run takes one from each of several windows. Holds of several threads can
        cancel each other, which is left to `_draws` to make up for only where runs are cheap.
        """
        random = self._random
        windows: list[list[Visit]] = [[]]
        for visit in self._visits:
            if visit.follows_switch or visit.place.file == LOOPBACK:
                windows.append([])
            if visit.is_contended:
                windows[-1].append(visit)
        for window in windows:
            window.sort(key=lambda one: (one.is_own, -one.nth, one.synchronizes, random.random()))
        while windows := [window for window in windows if window]:
            count = random.choice((1, 1, 2, 4)) + len(windows) // 20
            chosen = random.sample(windows, min(len(windows), count))
            if in_one_thread:
                chosen = [window for window in chosen if window[-1].who == chosen[0][-1].who]
            yield HoldPlan(SWEEP, tuple(window.pop().hold() for window in chosen))

    def _gatherings(self) -> Iterator[HoldPlan]:
        """Hold all threads that run the same line, so that each has done what comes before it."""
        threads: dict[Place, set[str]] = {}
        for visit in self._visits:
            if visit.place.is_line and visit.is_own:
                threads.setdefault(visit.place, set()).add(visit.who)
        shared = [place for place, names in threads.items() if len(names) > 1]
        for place in self._random.sample(shared, len(shared)):
            yield HoldPlan(GATHER, (Hold(*place, EVERY_VISIT),))

    def _crossings(self) -> Iterator[HoldPlan]:
        """Let one thread give way, and stop another in the middle of the work that it then begins.

        In the default run that work may come only when the first thread is long past.
        """
        first = {(one.place, kind_of(one.thread)): one for one in reversed(self._visits)}
        pairs = [
            (plan.holds[0], visit)
            for plan in islice(self._yielding(), _MAX_YIELDING_KINDS)
            for (place, kind), visit in first.items()
            if place.is_line and kind != kind_of(plan.holds[0].thread)
        ]
        pairs.sort(key=lambda pair: (not pair[1].is_own, self._random.random()))
        for yielding, visit in pairs:
            yield HoldPlan(CROSS, (yielding, Hold(*visit.place, EVERY_VISIT, rank=1)))

    def _draws(self) -> Iterator[HoldPlan]:
        """Combine holds at random, also at visits that only another hold makes contended."""
        random = self._random
        made = 0
        per_place = _DRAWS_PER_PLACE if self._is_compiled else _DRAWS_PER_PLACE // 10
        while self._is_endless or made < per_place * max(len(self._latest), 1):
            made += 1
            known = [*self._latest.values()]
            weights = [
                (_SYNCHRONIZING_WEIGHT if one.synchronizes else 1) * (1 + 2 * one.is_own)
                for one in known
            ]
            count = int((max(4, len(known) // 12) + 1) ** random.random()) + (not self._is_compiled)
            holds = []
            for visit in random.choices(known, weights, k=count) if known else ():
                nth = random.randint(1, visit.nth + (visit.nth > 1))
                nth = EVERY_VISIT if visit.nth > 1 and random.random() < 0.3 else nth
                holds.append(visit._replace(nth=nth).hold(rank=random.randrange(_RANKS)))
            if self._is_compiled and self._visits and random.random() < 0.5:
                # The other threads get to finish before the program's last line ends them.
                holds.append(self._visits[-1].hold(rank=_RANKS))
            yield HoldPlan(MIX, tuple(holds), self._seed())

    def find_longest_pause(self) -> float:
        """Return the most virtual time that has passed between two visits of one thread."""
        latest: dict[str, float] = {}
        longest = 0.0
        for visit in self._visits:
            longest = max(longest, visit.seconds - latest.get(visit.who, visit.seconds))
            latest[visit.who] = visit.seconds
        return longest

    def by_delay(self, longest: float, order: Sequence[float] = DELAYS) -> Iterator[HoldPlan]:
        """Yield plans in which threads lose time: after a wake-up or a look at the clock, where a piece
        of work begins, and in the project's own lines. The lengths in `order` take turns.
        """
        early = [visit for visit in self._visits if visit.nth < 3]
        timed = [
            one for one in early if one.follows_switch or one.follows_clock or one.synchronizes
        ]
        starts = [one for one in early if one.place.function in LIBRARY_PLACES]
        chosen = [*dict.fromkeys([*timed, *starts, *(one for one in early if one.is_own)])]
        if not (self.is_concurrent or any(one.follows_clock for one in early[1:])):
            return
        passes = [self._delaying(chosen, delay) for delay in order if delay <= longest]
        for plans in zip_longest(*passes):
            yield from filter(None, plans)
        # An early delay can keep a thread from ever reaching the later ones of its run.
        for visit in self._random.sample(chosen, len(chosen)) if passes else ():
            yield HoldPlan(LAG, (visit.hold(min(DELAYS[0], longest)),))

    def _delaying(self, visits: Sequence[Visit], delay: float) -> Iterator[HoldPlan]:
        """Delay at each visit once. Delays of several threads can cancel each other, so a run has few."""
        random = self._random
        numbers: dict[str, int] = {}
        threads: dict[int, list[Visit]] = {}
        for visit in random.sample(visits, len(visits)):
            number = numbers.setdefault(visit.who, len(numbers))
            threads.setdefault(number % _MAX_DELAYED_GROUPS, []).append(visit)
        left = [iter(own) for own in threads.values()]
        size = 1 + len(visits) // 12
        while left:
            own = left.pop(random.randrange(len(left)))
            if chosen := [*islice(own, random.randint(1, 2 * size))]:
                left.append(own)
                yield HoldPlan(LAG, tuple(visit.hold(delay) for visit in chosen), self._seed())
