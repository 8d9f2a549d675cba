"""Search a test under the faults of its servers, as well as under other schedules."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from itertools import chain

from demi.core.connection_effects import Effect
from demi.core.invariant import Severity
from demi.core.locations import CodePoint
from demi.core.real_time import SLOWDOWN
from demi.flaky.causes import Odds
from demi.flaky.outcomes import Ending, Outcome
from demi.flaky.reaction import find_reaction
from demi.flaky.runs import HoldSchedule, Run, Runner
from demi.flaky.search import CALL_COST, Budget, HoldSearch, Status
from demi.fuzzer.client_faults import RECOVERY_MOMENTS, Combination, FaultCombinations, in_turns
from demi.interpose.processes.faults.client_faults import GIVES_UP, NO_TIMEOUT
from demi.interpose.processes.holds.node import Survey
from demi.scheduler.strategies.client_faults import ClientFault, Moment
from demi.trace.model import REACTION, with_footer_key

RESTART_CPU_SECONDS = 20.0 * SLOWDOWN
"""A run may use so much more processor time for each start of a server."""
LASTING_CPU_SECONDS = 5.0 * SLOWDOWN
"""And so much for any other fault, during which a client may poll."""
FAULTS_PER_ORDER = 3
"""After the first round, so many runs have faults for each that has another order."""
COST_WITH_SERVERS = 60.0
"""The default budget of the later rounds, in estimated CPU seconds of the test and its servers."""
ENDED_BY_MEASURED_TIME = (
    "used far more processor time than expected, which ended its later rounds;"
    " give -n to make the same runs on every machine"
)
_Schedules = Iterator[tuple[str, HoldSchedule]]


class FaultSearch(HoldSearch):
    """The search of one test with `--faults`. By default it finishes the first round, whatever that costs."""

    def __init__(
        self, runner: Runner, test: str, budget: Budget, on_run: Callable[[int], object] = int
    ) -> None:
        super().__init__(runner, test, budget, on_run)
        self._combinations: FaultCombinations | None = None
        self._moments: Sequence[Moment] = ()
        """The moments at which a connection could have failed in the run without faults."""
        self._first_round: set[Combination] = set()
        self._recoveries: list[list[Combination]] = [[], [], []]
        """The combinations with a second fault, by their rank."""
        self._doubtful: dict[str, tuple[int, Run]] = {}
        """The first run of each doubt, with its number."""
        self._unfinished: dict[Effect, str] = {}
        self._completed = Counter[Effect]()
        self._keeps_doubts = False
        self._cpu_of_first_round = 0.0
        self._cost_of_servers = 0.0

    def _search(self, first: Run, survey: Survey, cpu_seconds: float) -> None:
        result = self._result
        super()._search(first, survey, cpu_seconds)
        self._cpu_before -= self._cpu_of_first_round
        if self._has(Severity.FAILURE):
            return
        self._keeps_doubts = True
        for number, run in self._doubtful.values():
            known = len(result.findings)
            self._reduce(run)
            result.findings[known:] = [
                replace(one, found_in=number) for one in result.findings[known:]
            ]
        effects = {first.effect for (first,) in self._first_round}
        lacking = [one for one in Effect if one in effects and not self._completed[one]]
        if lacking and result.status is Status.PASSED:
            why = self._unfinished.get(lacking[0], "the budget ended before it")
            result.status = Status.UNTESTED
            result.reason = f"no run with the fault {lacking[0]} was completed: {why}"

    def _with_faults(self, first: Run, seed: int, by_order: _Schedules) -> _Schedules:
        """Try the first round, and return the later ones among the other schedules."""
        if self._budget.runs == 1:  # This run only shows which tests are worth more.
            return by_order
        combinations = self._combinations = FaultCombinations(first.moments, first.end, seed)
        first_round = combinations.first_round()
        later = combinations.later_rounds()
        self._moments = first.moments
        self._first_round = set(first_round)
        self._result.faults.first_round = len(first_round)
        self._result.faults.known = len(first_round) + len(later)
        budget = self._budget
        cpu_before = self._cpu_used()
        self._budget = replace(budget, cost=0.0)
        self._try(_as_schedules(iter(first_round)), 1.0)
        # What follows has the whole default budget.
        self._budget = budget
        self._cost = self._cost_of_servers = 0.0
        self._cpu_of_first_round = self._cpu_used() - cpu_before
        self._cpu_before += self._cpu_of_first_round
        resets, *others = self._recoveries
        faults = _as_schedules(chain(resets, in_turns([later, chain(*others)])))
        return in_turns([*[faults] * FAULTS_PER_ORDER, by_order])

    def _is_spent(self, share: float) -> bool:
        """Also end the default search when the estimate with the servers' work is reached.

        If measured time ends it sooner, the test still passes, since its first round is complete.
        """
        result = self._result
        if self._budget.cost and self._cost + self._cost_of_servers > share * COST_WITH_SERVERS:
            result.limit = "cpu"
            return True
        is_spent = super()._is_spent(share)
        if result.is_cut_short and result.faults.tried:
            result.is_cut_short = False
            if (note := f"{result.test} {ENDED_BY_MEASURED_TIME}") not in result.notes:
                result.notes.append(note)
        return is_spent

    def _charge(self, run: Run) -> None:
        super()._charge(run)
        self._cost_of_servers += (run.all_calls - run.calls) * CALL_COST

    def _run(
        self, schedule: HoldSchedule, survey: Survey | None = None, records: bool = False
    ) -> Run:
        """Make a run. One that fails only under a doubt is set aside, and passes for now."""
        limit = self._cpu_limit
        budget = self._budget
        for fault in schedule.faults:
            is_restart = fault.effect.stops_server
            self._cpu_limit += RESTART_CPU_SECONDS if is_restart else LASTING_CPU_SECONDS
        if schedule.faults:  # Otherwise the end of the budget would look like a fault that fails.
            self._budget = replace(budget, cost=0.0)
        try:
            run = super()._run(schedule, survey, records)
        finally:
            self._cpu_limit = limit
            self._budget = budget
        if not schedule.faults or records or self._keeps_doubts:
            return run
        self._count(run)
        if run.outcome.doubt not in (GIVES_UP, NO_TIMEOUT):
            return run
        self._doubtful.setdefault(run.outcome.doubt, (self._result.runs, run))
        return replace(run, outcome=Outcome(Ending.PASSED))

    def _single_faults(self, failure: Run) -> Sequence[ClientFault]:
        """Return single faults to try in place of two: the second one, at other repetitions of its exchange.

        The first fault alone has passed. But it may only have moved the second to a later moment.
        """
        faults = failure.schedule.faults
        if len(faults) < 2:
            return ()
        alike = [one for one in self._moments if one.exchange == faults[-1].exchange]
        return [faults[-1]._replace(nth=one.nth) for one in alike[:RECOVERY_MOMENTS]]

    def _keep(
        self,
        run: Run,
        found_in: int,
        is_minimal: bool = True,
        odds: Odds | None = None,
        draw: tuple[CodePoint, ...] = (),
    ) -> None:
        """Keep a finding, with the code that has reacted to its faults."""
        if run.schedule.faults and run.trace is not None:
            cpu_seconds = self._cpu_limit + len(run.schedule.faults) * RESTART_CPU_SECONDS
            reaction = find_reaction(self._runner, self._limits, run, cpu_seconds)
            if reaction is not None:
                run = replace(run, trace=with_footer_key(run.trace, REACTION, reaction))
        super()._keep(run, found_in, is_minimal, odds, draw)

    def _count(self, run: Run) -> None:
        """Note what a run with faults has tried, and which second faults it has shown to be possible."""
        faults = run.schedule.faults
        tally = self._result.faults
        if run.outcome.ending is Ending.UNFINISHED:
            self._unfinished[faults[-1].effect] = run.outcome.message
        elif run.injected == len(faults) and faults not in tally.tried:
            tally.tried.add(faults)
            self._completed[faults[-1].effect] += 1
            if faults in self._first_round and self._combinations is not None:
                tally.tried_of_first_round += 1
                for rank, pair in self._combinations.during_recovery(faults[0], run.moments):
                    self._recoveries[rank].append(pair)
                    tally.known += 1


def _as_schedules(combinations: Iterator[Combination]) -> _Schedules:
    return (("", HoldSchedule(faults=faults)) for faults in combinations)


def search_for(
    runner: Runner, test: str, budget: Budget, on_run: Callable[[int], object]
) -> HoldSearch:
    """Return the search that a budget asks for."""
    return (FaultSearch if budget.has_faults else HoldSearch)(runner, test, budget, on_run)
