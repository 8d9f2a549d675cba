"""Remove faults, holds and delay from a failing schedule, as long as it fails in the same way."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from msgspec.structs import replace

from demi.flaky.insertion import can_insert_before, is_end_of_block
from demi.flaky.runs import HoldSchedule, Run
from demi.interpose.processes.holds.model import Hold, Visit, is_in_project
from demi.interpose.processes.holds.statements import is_under_lock
from demi.scheduler.strategies.client_faults import ClientFault

DELAY_STEPS = 0, 0.001, 0.002, 0.003, 0.005, 0.01, 0.02, 0.03, 0.05, 0.1, 0.2, 0.3, 0.5, 1, 2, 5
MAX_RUNS = 120
_MAX_MOVES = 4


def _is_under_lock(visit: Visit) -> bool:
    return is_under_lock(visit.path, visit.place.line)


def _is_statement(visit: Visit) -> bool:
    return can_insert_before(visit.path, visit.place)


def _is_in_epilogue(visit: Visit) -> bool:
    """Return whether a visit is to code that a compiler has put behind the last statement of a block."""
    return is_end_of_block(visit.path, visit.place.line) and not _is_statement(visit)


class Reduction:
    """Reduces one failure.

    Attributes:
        best: The smallest failing run so far.
        is_complete: Whether it has ended by itself, so that removing any one hold makes the test pass.
    """

    def __init__(
        self,
        failure: Run,
        run: Callable[[HoldSchedule], Run],
        may_go_on: Callable[[], bool],
        project: str,
    ) -> None:
        self.best = failure
        self.is_complete = True
        self._run = run
        self._may_go_on = may_go_on
        self._project = project
        self._tried: set[HoldSchedule] = set()

    def _fails(self, schedule: HoldSchedule) -> bool:
        """Run a schedule, and keep it if it fails like the best one."""
        if schedule == self.best.schedule or schedule in self._tried:
            return schedule == self.best.schedule
        if len(self._tried) >= MAX_RUNS or not self._may_go_on():
            self.is_complete = False
            return False
        self._tried.add(schedule)
        run = self._run(schedule)
        is_same = run.outcome.is_failure and run.outcome.key == self.best.outcome.key
        self.best = run if is_same else self.best
        return is_same

    def _fails_with(self, holds: Sequence[Hold]) -> bool:
        return self._fails(self.best.schedule._replace(holds=tuple(holds)))

    @property
    def _holds(self) -> list[Hold]:
        """One hold for each that has taken effect in the best run."""
        return [*dict.fromkeys(taken.hold for taken in self.best.taken)]

    def needs_sum_of_delays(self, plausible: float) -> bool:
        """Bisect the delays of the run, and return whether it fails only by a sum that is not plausible.

        Many delays share a run only to save runs. Together they exceed any timeout of a correct test.
        """
        while len(holds := self._holds) > 1 and sum(hold.seconds for hold in holds) > plausible:
            half = len(holds) // 2
            if not (self._fails_with(holds[half:]) or self._fails_with(holds[:half])):
                return self.is_complete
        return False

    def reduce(self, visits: Sequence[Visit], single_faults: Sequence[ClientFault] = ()) -> Run:
        """Return the smallest failing run.

        Args:
            visits: Those of the default run.
            single_faults: Each of them is tried in place of all the faults of the failure.
        """
        self._remove_draws()
        any(self._fails(self.best.schedule._replace(faults=(one,))) for one in single_faults)
        if self._fails_with(self._holds):
            self._remove_holds()
            self._shorten_delays()
            self._move_into_project(visits)
            # A hold under a lock may only make another thread wait for it. Who gets the lock next is
            # random on a real machine, so a sleep at that line would seldom repeat the failure.
            self._move_forward(visits, _is_under_lock, lambda visit: not _is_under_lock(visit))
            self._move_forward(visits, _is_in_epilogue, _is_statement)
            self._fails_with([replace(hold, rank=0) for hold in self._holds])
            # A debugger counts the visits of all threads together.
            self._fails_with(
                [
                    replace(taken.hold, thread="", visit=taken.visit.overall)
                    if taken.visit.overall != taken.visit.nth
                    else taken.hold
                    for taken in self.best.taken
                ]
            )
        else:
            self.is_complete = False
        self._remove_draws()
        self._fails(self.best.schedule._replace(since=0.0))
        return self.best

    def _remove_draws(self) -> None:
        """Try the default random numbers, and the default order of messages."""
        self._fails(self.best.schedule._replace(chance=0))
        self._fails(self.best.schedule._replace(seed=0))

    def _is_own(self, visit: Visit) -> bool:
        return is_in_project(visit.path, self._project)

    def _remove_holds(self) -> None:
        """Remove ever smaller groups of holds, until no single one can go."""
        if own := [taken.hold for taken in self.best.taken if self._is_own(taken.visit)]:
            self._fails_with(own)
        size = max(1, len(self._holds) // 2)
        while self._holds and self.is_complete:
            start = 0
            count = len(self._holds)
            while start < len(holds := self._holds):
                is_removed = self._fails_with(holds[:start] + holds[start + size :])
                start += 0 if is_removed and len(self._holds) < len(holds) else size
            if size == 1 and len(self._holds) == count:
                break
            size = max(1, min(size, len(self._holds)) // 2)
        self._fails_with(self._holds)

    def _shorten_delays(self) -> None:
        """Find the least delay of each hold by bisection."""
        for index in range(len(self.best.schedule.holds)):
            holds = [*self.best.schedule.holds]
            steps = [step for step in DELAY_STEPS if step < holds[index].seconds]
            while steps:
                middle = (
                    0 if steps[0] == 0 else len(steps) // 2
                )  # No delay at all is another grade.
                holds[index] = replace(holds[index], seconds=float(steps[middle]))
                steps = steps[:middle] if self._fails_with(holds) else steps[middle + 1 :]

    def _move_into_project(self, visits: Sequence[Visit]) -> None:
        """Replace a hold in a library by one at a nearby line of the project, where a sleep can go."""
        for index, taken in enumerate(self.best.taken[:_MAX_MOVES]):
            own = [visit for visit in visits if visit.who == taken.visit.who]
            keys = [(visit.place, visit.nth) for visit in own]
            if self._is_own(taken.visit) or (taken.visit.place, taken.visit.nth) not in keys:
                continue
            at = keys.index((taken.visit.place, taken.visit.nth))
            nearest = sorted(range(len(own)), key=lambda other: abs(other - at - 0.25))
            for visit in [own[other] for other in nearest if self._is_own(own[other])][:_MAX_MOVES]:
                holds = self._holds
                holds[index : index + 1] = [visit.hold(taken.seconds, taken.rank)]
                if self._fails_with(holds):
                    break

    def _move_forward(
        self,
        visits: Sequence[Visit],
        is_misplaced: Callable[[Visit], bool],
        is_suitable: Callable[[Visit], bool],
    ) -> None:
        """Replace each misplaced hold by one at its thread's next suitable line, if the run still fails."""
        for index, taken in enumerate(self.best.taken[:_MAX_MOVES]):
            own = [
                visit for visit in visits if visit.who == taken.visit.who and self._is_own(visit)
            ]
            keys = [(visit.place, visit.nth) for visit in own]
            key = (taken.visit.place, taken.visit.nth)
            if key not in keys or not is_misplaced(taken.visit):
                continue
            later = (one for one in own[keys.index(key) :] if is_suitable(one))
            if visit := next(later, None):
                holds = self._holds
                holds[index : index + 1] = [visit.hold(taken.seconds, taken.rank)]
                self._fails_with(holds)
