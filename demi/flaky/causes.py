"""Test what causes a failure: its holds, or the random numbers of its run.

A hold also changes which thread gets which random number. That a run passes without it therefore does not
show that the order matters. Both are compared under other random numbers.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import takewhile
from math import comb
from typing import NamedTuple

from demi.core.locations import CodePoint
from demi.flaky.outcomes import Ending
from demi.flaky.runs import HoldSchedule, Run
from demi.interpose.processes.holds.go_draws import MAX_DRAWS, Draw, FixedDraws
from demi.interpose.random_stream import Stream

_SIGNIFICANCE = 0.05
_FIRST_CONTROLS = 6
_MIN_TRIALS = 3
"""If all of these fail, and none of the first controls, that is significant."""
_MAX_TRIALS = 8
_MAX_CONTROLS = 64
_DRAW_TRIALS = 8
_MAX_LINES = 12
_SEED_BITS = 31


class Odds(NamedTuple):
    """Under other random numbers, `failures` of `trials` with the holds have failed, and none of `controls`
    without them.
    """

    failures: int
    trials: int
    controls: int

    @property
    def shows_cause(self) -> bool:
        """Whether the holds make a difference, by Fisher's exact test."""
        by_chance = comb(self.trials, self.failures) / comb(
            self.trials + self.controls, self.failures
        )
        return by_chance < _SIGNIFICANCE


def with_new_numbers(schedule: HoldSchedule, random: Stream, varies_select: bool) -> HoldSchedule:
    """Return a schedule with other random numbers, and perhaps other choices of Go's `select`."""
    seed = random.getrandbits(_SEED_BITS) + 1 if varies_select else schedule.seed
    return schedule._replace(seed=seed, chance=random.getrandbits(_SEED_BITS) + 1)


class CauseTest:
    """The experiments on one failure.

    Attributes:
        plain_failure: A run that has failed alike without any hold, once there is one.
    """

    def __init__(
        self,
        failure: Run,
        run: Callable[[HoldSchedule], Run],
        may_go_on: Callable[[], bool],
        random: Stream,
        varies_select: bool,
    ) -> None:
        self.plain_failure: Run | None = None
        self._failure = failure
        self._run = run
        self._may_go_on = may_go_on
        self._random = random
        self._varies_select = varies_select
        self._controls = 0

    def _is_alike(self, run: Run) -> bool:
        return run.outcome.is_failure and run.outcome.key == self._failure.outcome.key

    def _run_anew(self, schedule: HoldSchedule) -> Run:
        return self._run(with_new_numbers(schedule, self._random, self._varies_select))

    def run_controls(self, total: int = _FIRST_CONTROLS) -> None:
        """Run the test without holds until it fails alike, or has done so this often in all."""
        plain = self._failure.schedule._replace(holds=(), since=0.0)
        while self.plain_failure is None and self._controls < total and self._may_go_on():
            run = self._run_anew(plain)
            self._controls += 1
            if self._is_alike(run):
                self.plain_failure = run

    def measure_odds(self, reduced: Run) -> Odds:
        """Try the holds under other random numbers, and add controls while the result is open.

        The result means nothing if one of those has become `plain_failure`.
        """
        failures = 0
        trials = 0
        while trials < _MAX_TRIALS and failures < _MIN_TRIALS and self._may_go_on():
            failures += self._is_alike(self._run_anew(reduced.schedule))
            trials += 1
        for total in range(self._controls + 1, _MAX_CONTROLS + 1):
            if not Odds(failures, trials, self._controls).shows_cause:
                self.run_controls(total)
        return Odds(failures, trials, self._controls)

    def find_deciding_draw(self, reduced: Run) -> tuple[CodePoint, ...]:
        """Return the line whose numbers from Go's `math/rand` alone decide a failure, and its callers.

        The result is empty if no line does.
        """
        if not self._may_go_on():
            return ()
        recorded = self._run(reduced.schedule._replace(draws=FixedDraws()))
        if not self._is_alike(recorded) or len(recorded.draws) >= MAX_DRAWS:
            return ()
        by_line: dict[CodePoint, list[Draw]] = {}
        for draw in recorded.draws:
            if draw.stack:
                by_line.setdefault(draw.stack[0], []).append(draw)
        for line in [*reversed(by_line)][:_MAX_LINES]:
            values = tuple(draw.value for draw in by_line[line])
            if self._decides(reduced.schedule, FixedDraws(line, values)):
                levels = zip(*(draw.stack for draw in by_line[line]), strict=False)
                return tuple(same[0] for same in takewhile(lambda each: len({*each}) == 1, levels))
        return ()

    def _decides(self, schedule: HoldSchedule, fixed: FixedDraws) -> bool:
        """Return whether a line's numbers fail the test whatever the others are, and other numbers at that
        line alone let it pass.
        """
        for _ in range(_DRAW_TRIALS):
            if not (
                self._may_go_on() and self._is_alike(self._run_anew(schedule._replace(draws=fixed)))
            ):
                return False
        for _ in range(_DRAW_TRIALS):
            others = fixed._replace(
                values=tuple(self._random.getrandbits(64) for _ in fixed.values)
            )
            if not self._may_go_on():
                break
            if self._run(schedule._replace(draws=others)).outcome.ending is Ending.PASSED:
                return True
        return False
