"""Search the schedules of one test within a budget, and reduce what fails."""

from __future__ import annotations

import os
import re
import resource
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from itertools import dropwhile, islice, zip_longest
from math import inf
from zlib import crc32

import msgspec

from demi.core.exhaustion import NO_MEMORY
from demi.core.formatting import plural
from demi.core.identity import Identity, identify, is_covered
from demi.core.invariant import Severity
from demi.core.locations import CodePoint
from demi.core.real_time import SLOWDOWN
from demi.flaky.causes import CauseTest, Odds, with_new_numbers
from demi.flaky.commands import Harness
from demi.flaky.natively import passes_natively
from demi.flaky.outcomes import NO_NETWORK, NO_SUBTEST, STILL_BUSY, Ending, Outcome
from demi.flaky.reduction import Reduction
from demi.flaky.runs import HoldSchedule, Run, Runner
from demi.flaky.sleeps import Sleep, find_sleeps
from demi.flaky.target import POSSIBLE_DELAY_SECONDS, grade
from demi.flaky.timeline import select_lines
from demi.flaky.windows import window_plans, window_starts
from demi.flaky.world import AFTER_THE_END, RunInput
from demi.fuzzer.client_faults import FaultCount
from demi.fuzzer.hold_plans import DELAYS, HoldPlan, HoldPlanner
from demi.fuzzer.plan import chosen_tactics
from demi.fuzzer.recipe import is_selected
from demi.fuzzer.tactic_names import check_tactics
from demi.fuzzer.tactics import TACTICS
from demi.interpose.processes.holds.go_draws import FixedDraws
from demi.interpose.processes.holds.goroutines import GoroutineTraps
from demi.interpose.processes.holds.model import Visit
from demi.interpose.processes.holds.node import Moment, Survey
from demi.interpose.processes.programs.launch import hard_limit
from demi.interpose.random_stream import Stream
from demi.scheduler.strategies.client_faults import ClientFault
from demi.scheduler.strategies.holding import MIX
from demi.trace.model import DISCOVERY, THREADS, Trace, with_footer_key

FIRST_RUN_CPU_SECONDS = 10.0 * SLOWDOWN
_FIXTURES_CPU_SECONDS = 60.0 * SLOWDOWN
_SAFETY_CPU_SECONDS = 120.0 * SLOWDOWN
_ORDER_SHARE = 0.75
"""Changes of order get this share of a budget, and delays the rest."""
_SEARCH_SHARE = 0.6
_REDUCTION_SHARE = 0.8
"""The shares of the limit of processor time after which no run begins, so that a failure can be recorded."""
MIN_RUNS = 8
"""A concurrent test that time has ended after fewer runs has not passed."""
_REDUCTION_SECONDS = 30.0 * SLOWDOWN
"""A reduction may take this long if the whole search has the time, however small the test's share is."""
_RUN_COST = 0.006
_PYTHON_RUN_COST = 0.03
CALL_COST = 60e-6
_HOLD_COST = 200e-6
"""Estimates in seconds of processor time. A budget in them ends at the same run on every machine."""
_MAX_FINDINGS = 3
_MAX_UNFINISHED_RUNS = 3
_MAX_UNFINISHED_SHARE = 0.25
"""A test has not passed if demi has given up more of its runs than this, and than the number above."""
_MAX_SPIN_LOOPS = 4
_SURVEY_EVERY = 8
_EARLY_PLANS = 6
"""So many plans come before the first one for a later window of the test."""
_SECOND_OPINIONS = 12
"""A test that fails by default gets so many other schedules before demi doubts its own machine."""
_CHANCE_BITS = 31
_LONG_SECONDS = 0.1
_LONG_CALLS = 1000
"""A Go test is long if it exceeds either. Both are guesses at where a survey misses most of a test."""
_OPENING_SHARE = 0.4
_MIN_OPENING_RUNS = 4
_MAX_OPENING_RUNS = 300
"""A long Go test begins with runs without holds. So many miss a failure rate of 1 % once in 20 searches."""
_HANG_CALLS = 20_000
"""A test that polls may make this many system calls before a hang is reported."""
_MEMORY_LIMITS = ("-d", resource.RLIMIT_DATA), ("-v", resource.RLIMIT_AS)


class Leaks(StrEnum):
    """Which goroutines may not be left behind."""

    NEW = "new"
    """Those that the default schedule does not leave."""
    ALL = "all"
    NONE = "none"


class Status(StrEnum):
    """What a search has to say about a test."""

    PASSED = "passed"
    """It has passed under every schedule that changes only the order."""
    FLAKY = "flaky"
    FAILS = "fails"
    """It fails on the default schedule."""
    SKIPPED = "skipped"
    UNTESTED = "untested"


@dataclass(frozen=True, slots=True)
class Budget:
    """How to search one test.

    Attributes:
        cost: The estimated seconds of processor time after which the search ends, or 0 for no limit.
        seconds: The same in real time.
        known: The findings of the baseline, past which the search goes on.
        finds_all: Whether it goes on past every finding, because all of them will become known.
        seconds_left: What is left for all tests. A test may exceed its `seconds` to get its first runs.
        uses_all_runs: Whether schedules are drawn until a limit is reached.
        outlasts_sleeps: Whether a thread also loses more time than any has slept in the default run.
    """

    runs: int
    seed: int
    cost: float = 0.0
    seconds: float = 0.0
    longest_delay: float = max(DELAYS)
    leaks: Leaks = Leaks.NEW
    has_faults: bool = False
    known: tuple[Identity, ...] = ()
    finds_all: bool = False
    seconds_left: float = 0.0
    uses_all_runs: bool = False
    outlasts_sleeps: bool = False

    def seconds_to_reduce(self, spent: float) -> float:
        """Return the real time for reducing a failure found after `spent` seconds, or 0 for no limit.

        It exceeds the test's share only as far as all tests have time left.
        """
        return self.seconds and max(
            self.seconds, min(_REDUCTION_SECONDS, self.seconds_left - spent)
        )

    @property
    def cpu_limit(self) -> float:
        """The real processor time that the test may use in all, since `cost` is only an estimate.

        A test that reaches it is not tested, so that no pass depends on the speed of the machine.
        With faults it is twice as high, since the servers work too.
        """
        if not self.cost:
            return inf
        return 2 * _SAFETY_CPU_SECONDS if self.has_faults else _SAFETY_CPU_SECONDS


@dataclass(frozen=True, slots=True)
class Finding:
    """A reduced and recorded failure.

    Attributes:
        found_in: The number of the run that first showed it.
        is_minimal: Whether the test passes without any one of its holds.
        odds: How often its holds fail under other random numbers, if that was tried.
        draw: The line whose random numbers alone decide it, and the callers of that line.
    """

    run: Run
    severity: Severity
    condition: str
    found_in: int
    sleeps: list[Sleep] = field(default_factory=list)
    is_minimal: bool = True
    odds: Odds | None = None
    draw: tuple[CodePoint, ...] = ()


@dataclass(slots=True)
class Result:
    """What the search of one test has shown.

    Attributes:
        reason: Why it was skipped or not tested.
        unfinished: The runs that demi has given up, which show nothing.
        is_concurrent: Whether anything in it can happen in another order.
        reads_clock: Whether a delay can matter to it, even if it is not concurrent.
        tactics: The number of runs of each tactic.
        is_cut_short: Whether it has reached the limit of real processor time before its budget was spent.
        limit: What has ended its search: a `finding`, `runs`, `max_time`, `cpu`, or `complete` if it has
            no further schedule.
        unconfirmed: The summary of each failure that did not happen again under the same schedule.
    """

    test: str
    status: Status = Status.PASSED
    reason: str = ""
    runs: int = 0
    unfinished: int = 0
    cpu_seconds: float = 0.0
    is_concurrent: bool = True
    findings: list[Finding] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    tactics: Counter[str] = field(default_factory=Counter)
    is_cut_short: bool = False
    faults: FaultCount = field(default_factory=FaultCount, kw_only=True)
    limit: str = "complete"
    unconfirmed: list[str] = field(default_factory=list)
    reads_clock: bool = False


def _schedules_of(plans: Iterator[HoldPlan]) -> Iterator[tuple[str, HoldSchedule]]:
    """Yield the plans whose tactics are not switched off, each as the name of that and a schedule."""
    words = chosen_tactics()
    check_tactics(words)
    for plan in plans:
        if is_selected(words, TACTICS[plan.tactic]):
            yield plan.tactic, HoldSchedule(plan.holds, plan.seed)


class HoldSearch:
    """The search of one test. `on_run` is called before each run with the number of finished ones."""

    def __init__(
        self, runner: Runner, test: str, budget: Budget, on_run: Callable[[int], object] = int
    ) -> None:
        self._runner = runner
        self._world = runner.world
        self._budget = budget
        self._on_run = on_run
        self._limits = RunInput(test, leaks=None if budget.leaks is Leaks.NONE else ())
        self._cpu_limit = max(budget.seconds, FIRST_RUN_CPU_SECONDS)
        self._result = Result(test)
        self._cost = 0.0
        self._first_unfinished: Run | None = None
        self._seen: set[tuple[str, bool]] = set()
        runner.looks_for_spin_loops = True
        self._tried: set[object] = set()
        self._visits: list[Visit] = []

    def run(self) -> Result:
        """Run the default schedule and then others. Raises TargetError if the program does not start."""
        result = self._result
        self._began, self._cpu_before = time.monotonic(), self._runner.cpu_seconds()
        self._runner.prepare(result.test, max(self._cpu_limit, _FIXTURES_CPU_SECONDS))
        cpu_of_fixtures = self._cpu_used()
        survey = Survey()
        # The survey of a Go test comes later, since it can cost as much as many runs.
        is_go = self._world.program.harness is Harness.GO
        first = self._run_default(None if is_go else survey)
        cpu_of_run = self._cpu_used() - cpu_of_fixtures
        if is_go:
            cpu_of_run = max(cpu_of_run, self._open_go_search(first, survey, cpu_of_run))
        self._visits = survey.visits
        outcome = first.outcome
        if self._world.program.harness is Harness.RUST:
            # The generated `main` only waits for the test's thread, which does not make a test concurrent.
            self._visits = [
                *dropwhile(lambda one: one.place.function.endswith("::main"), self._visits)
            ]
        if outcome.ending is Ending.PASSED:
            self._search(first, survey, cpu_of_run)
        elif outcome.ending is Ending.SKIPPED:
            result.status = Status.SKIPPED
            result.reason = outcome.summary
        elif reason := self._find_obstacle(outcome) or self._blame_machine(first):
            result.status = Status.UNTESTED
            result.reason = reason
        else:
            result.status = Status.FAILS
            result.limit = "finding"
            result.findings.append(Finding(first, *grade(outcome, ()), 1))
        if self._world.shared.obstacle:
            result.notes.append(
                f"every run starts anew, since no checkpoint can keep {self._world.shared.obstacle}"
            )
        result.cpu_seconds = self._cpu_used()
        return result

    def _cpu_used(self) -> float:
        return self._runner.cpu_seconds() - self._cpu_before

    def _run(
        self, schedule: HoldSchedule, survey: Survey | None = None, records: bool = False
    ) -> Run:
        """Make a run. If a thread spins, repeat it with time slices for that loop. If the test fails and
        then does not end, repeat it up to that failure.
        """
        self._on_run(self._result.runs)
        while True:
            # A failure that has been seen is worth recording, even beyond the limit.
            left = inf if records else self._budget.cpu_limit - self._cpu_used()
            run = self._runner.run(
                self._limits, schedule, min(self._cpu_limit, left), survey=survey, records=records
            )
            loops = self._limits.spin_loops
            if run.hides_failure and not schedule.ends_at_failure:
                schedule = schedule._replace(ends_at_failure=True)
            elif left <= 0:
                return run
            elif run.spin_loop not in (None, *loops) and len(loops) < _MAX_SPIN_LOOPS:
                self._limits = msgspec.structs.replace(
                    self._limits, spin_loops=(*loops, run.spin_loop)
                )
            elif run.is_cut_short:
                self._runner.looks_for_spin_loops = False  # It computes.
            else:
                return run
            if survey is not None:
                survey.visits.clear()

    def _run_default(self, survey: Survey | None) -> Run:
        """Run the test without holds, and learn which goroutines it always leaves behind."""
        self._result.runs = 1
        run = self._run(HoldSchedule(), survey)
        if run.outcome.doubt == AFTER_THE_END:
            self._limits = msgspec.structs.replace(self._limits, leaks=None)
            self._result.notes.append(
                f"{self._result.test} is not checked for leaks, since it fails if {AFTER_THE_END}:"
                f" {run.outcome.summary}"
            )
        elif run.outcome.ending is Ending.LEAK and (
            self._budget.leaks is Leaks.NEW or run.outcome.doubt
        ):
            if self._budget.leaks is Leaks.ALL:
                self._keep(self._run(HoldSchedule(), records=True), 1)
            self._limits = msgspec.structs.replace(self._limits, leaks=run.outcome.leaks)
            return replace(run, outcome=Outcome(Ending.PASSED))
        # The survey changes what a Python program allocates, so a failure must repeat without it.
        if not run.outcome.is_failure:
            return run
        recorded = self._run(run.schedule, records=True)
        has_vanished = recorded.outcome.ending is Ending.PASSED
        if has_vanished and not self._run(HoldSchedule(), Survey()).outcome.is_failure:
            self._result.unconfirmed.append(run.outcome.summary)
        return recorded

    def _open_go_search(self, first: Run, survey: Survey, cpu_seconds: float) -> float:
        """Try other random numbers if a Go test is long, and then survey it if any hold is still to come.

        Return the processor time of the survey.
        """
        limits = self._limits
        cpu_limit = self._cpu_limit
        has_passed = first.outcome.ending is Ending.PASSED
        is_long = first.seconds > _LONG_SECONDS or first.calls > _LONG_CALLS
        # Beside servers, a seed would also change the order of messages.
        if has_passed and is_long and len(self._world.names) == 1:
            self._make_planner(first, cpu_seconds)
            # Waiting for the goroutines that a cluster leaves behind costs more than its test.
            self._limits = msgspec.structs.replace(self._limits, leaks=None)
            self._try(self._reseedings(first), _OPENING_SHARE)
            self._limits = msgspec.structs.replace(limits, spin_loops=self._limits.spin_loops)
            self._cpu_limit = cpu_limit
            self._result.is_cut_short = False  # Only a share of the limit has been reached.
        has_holds_to_come = has_passed and not self._has(Severity.FAILURE) and self._budget.runs > 1
        cpu_before = self._cpu_used()
        if has_holds_to_come or first.outcome.is_failure:
            self._run(first.schedule, survey)
        return self._cpu_used() - cpu_before

    def _reseedings(self, first: Run) -> Iterator[tuple[str, HoldSchedule]]:
        """Yield schedules without holds, in which only the random numbers differ."""
        random = Stream(self._seed + 2)
        # A test that only sleeps, and draws nothing, has more to gain from holds.
        is_random = first.calls > _LONG_CALLS or self._run(HoldSchedule(draws=FixedDraws())).draws
        for _ in range(_MAX_OPENING_RUNS if is_random else _MIN_OPENING_RUNS):
            yield "", with_new_numbers(HoldSchedule(), random, varies_select=True)

    def _find_obstacle(self, outcome: Outcome) -> str:
        """Return why a test that has not passed is not to blame, or ""."""
        if outcome.message == NO_SUBTEST:
            return NO_SUBTEST
        if outcome.ending is Ending.UNFINISHED:
            point = outcome.point
            place = f", in {point.function} at line {point.line}" if point else ""
            remedy = (
                "if it only needs longer, raise --max-time"
                if outcome.message.startswith(STILL_BUSY)
                else "more time would not change that"
            )
            return f"{outcome.message}{place}; {remedy}"
        if outcome.ending is Ending.LEAK:
            return ""
        if NO_NETWORK.search(outcome.message):
            return f"it looks up a host, but tests have no internet ({outcome.summary})"
        limits = [(most, flag) for flag, kind in _MEMORY_LIMITS if (most := hard_limit(kind))]
        if limits and re.search(NO_MEMORY, outcome.summary):
            most, flag = min(limits)
            return f"it needs more than the {most >> 20} MB of `ulimit {flag}` ({outcome.summary})"
        obstacles = "; ".join(self._world.obstacles[:2])
        return obstacles and f"{obstacles} ({outcome.summary})"

    def _blame_machine(self, first: Run) -> str:
        """Return a reason if a test fails under each of some schedules, but not on the real kernel."""
        world = self._world
        if first.outcome.ending is Ending.LEAK or len(world.names) > 1:
            return ""
        self._make_planner(first, self._cpu_used())
        for _, schedule in islice(_schedules_of(self._planner.by_order()), _SECOND_OPINIONS):
            if self._run(schedule).outcome.ending is Ending.PASSED:
                return ""
        if not passes_natively(world.program, self._result.test, world.project, first.seconds):
            return ""
        return (
            "it passes on the real kernel, and fails only alone on demi's machine"
            f" ({first.outcome.summary})"
        )

    def _make_planner(self, first: Run, cpu_seconds: float) -> None:
        """Derive the limits of further runs and their planner from the default run."""
        budget = self._budget
        result = self._result
        world = self._world
        self._cpu_limit = 1.0 + 5 * min(cpu_seconds, FIRST_RUN_CPU_SECONDS)
        self._limits = msgspec.structs.replace(
            self._limits,
            seconds=round(120 + 3 * first.seconds),
            busy_seconds=round(10 + 3 * first.seconds),
            calls=(5 + first.calls // 200) * 1000,
        )
        traps = world.main_traps
        self._is_compiled = traps is not None
        self._seed = budget.seed ^ crc32(result.test.encode(errors="replace")) << 16
        self._planner = HoldPlanner(
            self._visits,
            self._seed,
            is_compiled=self._is_compiled,
            has_choices=first.messages > 0 or isinstance(traps, GoroutineTraps),
            is_endless=budget.uses_all_runs,
        )

    def _by_order(self, first: Run, survey: Survey) -> Iterator[tuple[str, HoldSchedule]]:
        """Yield the schedules in which no time is lost, over the whole length of the test."""
        if not self._planner.is_concurrent:
            return
        random = Stream(self._seed + 1)
        early = (
            # The other tactics aim at the visits of the default run, which other numbers would change.
            (tactic, one._replace(chance=random.getrandbits(_CHANCE_BITS)))
            if tactic == MIX and random.random() < 0.5
            else (tactic, one)
            for tactic, one in _schedules_of(self._planner.by_order())
        )
        yield from islice(early, _EARLY_PLANS)
        starts = window_starts(survey, first.seconds, self._seed)
        late = (
            (tactic, one._replace(since=start))
            for start, plan in window_plans(starts, self._survey_from, self._seed)
            for tactic, one in _schedules_of(iter([plan]))
        )
        for pair in zip_longest(late, early):
            yield from filter(None, pair)

    def _survey_from(self, start: float) -> list[Visit]:
        """Return the visits of the default run, counted from a virtual time on."""
        survey = Survey()
        self._charge(self._run(HoldSchedule(since=start), survey))
        return survey.visits

    def _search(self, first: Run, survey: Survey, cpu_seconds: float) -> None:
        """Try other orders, and then delays."""
        budget = self._budget
        result = self._result
        self._make_planner(first, cpu_seconds)
        planner = self._planner
        seed = self._seed
        result.is_concurrent = planner.is_concurrent
        result.reads_clock = any(visit.follows_clock for visit in self._visits[1:])
        by_order = self._with_faults(first, seed, self._by_order(first, survey))
        self._try(by_order, _ORDER_SHARE if budget.longest_delay else 1.0)
        longest = budget.longest_delay
        lengths = sorted(DELAYS)
        if budget.outlasts_sleeps and (pause := planner.find_longest_pause()) > longest / 2:
            longest = round(2 * pause, 3)
            lengths.append(longest)
        by_delay = planner.by_delay(longest, lengths)
        self._try(_schedules_of(by_delay), 1.0, until=Severity.POSSIBLE)
        # A test's own timeout must not hide a failure that a much shorter delay causes.
        delays = [sum(taken.seconds for taken in one.run.taken) for one in result.findings]
        if self._has(Severity.POSSIBLE) and min(delays) > min(DELAYS):
            self._try(_schedules_of(planner.by_delay(min(DELAYS))), 1.0)
        self._try(by_order, 1.0)
        if self._has(Severity.FAILURE):
            result.limit = "finding"
        if any(finding.severity is Severity.FAILURE for finding in result.findings):
            result.status = Status.FLAKY
        elif result.is_concurrent and result.is_cut_short:
            result.status = Status.UNTESTED
            result.reason = (
                f"its {plural(result.runs, 'run')} took far more processor time than expected;"
                " give -n or --max-time"
            )
        elif result.is_concurrent and self._is_starved():
            result.status = Status.UNTESTED
            finished = plural(result.runs - result.unfinished, "run")
            advice = self._describe_busy_runs() if result.unfinished else "raise --max-time"
            result.reason = f"it got only {finished}; {advice}"
        elif result.unfinished > max(_MAX_UNFINISHED_RUNS, _MAX_UNFINISHED_SHARE * result.runs):
            result.status = Status.UNTESTED
            result.reason = self._describe_busy_runs()
        # Of the findings that need a delay, the one with the shortest says the most.
        result.findings.sort(
            key=lambda one: (
                list(Severity).index(one.severity),
                sum(taken.seconds for taken in one.run.taken),
            )
        )
        new = [finding for finding in result.findings if self._is_new(finding)]
        result.findings = new[:1] + [one for one in result.findings if not self._is_new(one)]

    def _describe_busy_runs(self) -> str:
        """Say how many runs demi has given up, and where and after which faults the first was busy."""
        result = self._result
        first = self._first_unfinished
        text = f"demi gave up {result.unfinished} of its {result.runs} runs, which stayed busy"
        if first is not None and (point := first.outcome.point) is not None:
            text += f", the first at {os.path.basename(point.path)}:{point.line}"
        if first is not None and first.injected:
            text += f" ({first.schedule.faults[first.injected - 1].describe()})"
        advice = "look for a loop that does not end in some orders"
        if self._is_starved():
            advice += ", or raise --max-time"
        return f"{text}; {advice}"

    def _is_starved(self) -> bool:
        """Return whether time has ended the search before enough runs have finished."""
        result = self._result
        return result.limit in ("max_time", "cpu") and result.runs - result.unfinished < MIN_RUNS

    def _is_new(self, finding: Finding) -> bool:
        """Return whether a finding is one that the search was to look for."""
        assert finding.run.violation is not None
        is_known = is_covered(identify(finding.run.violation), self._budget.known)
        return not (is_known or self._budget.finds_all)

    def _with_faults(
        self, first: Run, seed: int, by_order: Iterator[tuple[str, HoldSchedule]]
    ) -> Iterator[tuple[str, HoldSchedule]]:
        """Return the schedules that need no delay. `FaultSearch` adds those with faults."""
        return by_order

    def _has(self, severity: Severity) -> bool:
        findings = self._result.findings
        return any(finding.severity is severity and self._is_new(finding) for finding in findings)

    def _is_spent(self, share: float) -> bool:
        """Return whether a share of the budget is used up, and note which limit that is."""
        budget = self._budget
        result = self._result
        if result.runs >= share * budget.runs:
            result.limit = "runs"
        elif 0 < share * budget.cost < self._cost and result.runs >= share * MIN_RUNS:
            result.limit = "cpu"
        elif 0 < share * self._seconds_allowed(share) < time.monotonic() - self._began:
            result.limit = "max_time"
        elif self._cpu_used() > share * _SEARCH_SHARE * budget.cpu_limit:
            result.limit = "cpu"
            result.is_cut_short = True
        else:
            result.limit = "complete"
        return result.limit != "complete"

    def _seconds_allowed(self, share: float) -> float:
        """Return the test's real time. A few tests that are searched say more than many that starve."""
        result = self._result
        is_starving = result.is_concurrent and result.runs < share * MIN_RUNS
        return max(self._budget.seconds, self._budget.seconds_left if is_starving else 0.0)

    def _charge(self, run: Run) -> None:
        """Add the estimated cost of a run."""
        self._cost += _RUN_COST if self._is_compiled else _PYTHON_RUN_COST
        self._cost += (run.calls + 2 * run.stops) * CALL_COST + len(run.taken) * _HOLD_COST

    def _try(
        self,
        schedules: Iterator[tuple[str, HoldSchedule]],
        share: float,
        until: Severity = Severity.FAILURE,
    ) -> None:
        """Run schedules until one fails with a severity, or a share of the budget is spent."""
        result = self._result
        while not (self._has(until) or self._has(Severity.FAILURE) or self._is_spent(share)):
            tactic, schedule = next(schedules, ("", None))
            if schedule is None or (
                len(self._seen) >= _MAX_FINDINGS and until is not Severity.FAILURE
            ):
                return
            if (unordered := (frozenset(schedule.holds), *schedule[1:])) in self._tried:
                continue
            self._tried.add(unordered)
            result.runs += 1
            result.tactics.update([tactic] if tactic else [])
            is_surveyed = self._is_compiled and not (result.runs % _SURVEY_EVERY or schedule.since)
            survey = Survey(known=self._planner.places) if is_surveyed else None
            run = self._run(schedule, survey)
            self._planner.learn(survey.visits if survey else ())
            if run.outcome.ending is Ending.UNFINISHED and not result.unfinished:
                run = self._repeat_with_more_time(run)
            self._charge(run)
            if run.outcome.ending is Ending.UNFINISHED:
                result.unfinished += 1
                self._first_unfinished = self._first_unfinished or run
                self._cost += self._budget.cost / (2 * _MAX_UNFINISHED_RUNS)
            identity = run.outcome.key, any(hold.seconds for hold in schedule.holds)
            if run.outcome.is_failure and identity not in self._seen:
                self._seen.add(identity)
                self._reduce(run)

    def _repeat_with_more_time(self, unfinished: Run) -> Run:
        """Give a run the processor time of a first run, and keep that limit if the run then ends.

        The usual limit comes from a run that has passed, but describing a failure can cost much more.
        """
        usual = self._cpu_limit
        has_used_its_calls = unfinished.calls > self._limits.calls
        if usual >= FIRST_RUN_CPU_SECONDS or has_used_its_calls or self._lacks_time():
            return unfinished
        self._cpu_limit = FIRST_RUN_CPU_SECONDS
        run = self._run(unfinished.schedule)
        if run.outcome.ending is Ending.UNFINISHED:
            self._cpu_limit = usual
        elif run.outcome.is_failure:
            # A recording of the failure must not end just above the limit.
            self._cpu_limit = 2 * FIRST_RUN_CPU_SECONDS
        return run

    def _lacks_time(self) -> bool:
        """Return whether the real time of all tests would end before a longer run does."""
        allowed = max(self._budget.seconds, self._budget.seconds_left)
        return 0 < allowed < time.monotonic() - self._began + FIRST_RUN_CPU_SECONDS

    def _reduce(self, failure: Run) -> None:
        """Reduce a failure, record it, and keep it if it repeats."""
        began = time.monotonic()
        seconds = self._budget.seconds_to_reduce(began - self._began)

        def may_go_on() -> bool:
            is_late = 0 < seconds < time.monotonic() - began
            return not is_late and self._cpu_used() < _REDUCTION_SHARE * self._budget.cpu_limit

        reduction = Reduction(failure, self._run, may_go_on, self._world.project)
        if reduction.needs_sum_of_delays(POSSIBLE_DELAY_SECONDS):
            # One delay elsewhere may still cause the same failure.
            self._seen.discard((failure.outcome.key, True))
            return
        is_go = isinstance(self._world.main_traps, GoroutineTraps)
        # Beside servers, a seed would also change the order of messages.
        varies_select = is_go and len(self._world.names) == 1
        causes = CauseTest(failure, self._run, may_go_on, Stream(self._seed + 3), varies_select)
        odds = None
        # With faults, every run is expensive, and the fault is the cause that the report names.
        if failure.taken and not failure.schedule.faults:
            causes.run_controls()
        if causes.plain_failure is None:
            best = reduction.reduce(self._visits, self._single_faults(failure))
            is_note = grade(best.outcome, best.taken)[0] is Severity.NOTE
            if best.taken and not (best.schedule.faults or is_note):
                odds = causes.measure_odds(best)
        if causes.plain_failure is not None:
            odds = None
            reduction = Reduction(causes.plain_failure, self._run, may_go_on, self._world.project)
            reduction.reduce(self._visits)
        best = reduction.best
        has_draw = is_go and best.schedule.chance and not best.taken
        draw = causes.find_deciding_draw(best) if has_draw else ()
        if recorded := self._record(best):
            self._keep(recorded, self._result.runs, reduction.is_complete, odds, draw)

    def _record(self, best: Run) -> Run | None:
        """Run a reduced failure again with a trace, and return that run if it has failed."""
        limits = self._limits
        cpu_limit = self._cpu_limit
        if best.outcome.ending is Ending.HANG:  # It may only be waiting for a long timeout.
            self._limits = msgspec.structs.replace(
                limits, seconds=5 * limits.seconds, calls=max(2 * limits.calls, _HANG_CALLS)
            )
            left = max(0.0, self._budget.cpu_limit - self._cpu_used())
            self._cpu_limit = max(cpu_limit, min(cpu_limit + FIRST_RUN_CPU_SECONDS, left / 2))
        recorded = self._run(best.schedule, records=True)
        self._limits = limits
        self._cpu_limit = cpu_limit
        if best.outcome.ending is Ending.HANG and recorded.outcome.ending is Ending.UNFINISHED:
            # Its polling is too expensive to follow any further. The report says how long it has hung.
            self._cpu_limit += FIRST_RUN_CPU_SECONDS
            recorded = self._run(best.schedule, records=True)
            self._cpu_limit = cpu_limit
        if recorded.outcome.is_failure:
            return recorded
        if recorded.outcome.ending is not Ending.PASSED or best.outcome.ending is not Ending.HANG:
            self._result.unconfirmed.append(best.outcome.summary)
        return None

    def _single_faults(self, failure: Run) -> Sequence[ClientFault]:
        """Return the faults that may each cause a failure for which a run has had several."""
        return ()

    def _with_threads(self, failure: Run, trace: Trace) -> Trace:
        """Add the lines around the holds to a trace, if a run that reports all lines fails alike."""
        if not any(taken.visit.place.is_line for taken in failure.taken):
            return trace
        timeline: list[Moment] = []
        survey = Survey(timeline=timeline)
        run = self._runner.run(self._limits, failure.schedule, self._cpu_limit, survey=survey)
        holds, again = ([taken.hold for taken in one.taken] for one in (failure, run))
        if not run.outcome.is_failure or (run.outcome.key, again) != (failure.outcome.key, holds):
            return trace
        return with_footer_key(trace, THREADS, select_lines(timeline, self._world.project))

    def _keep(
        self,
        run: Run,
        found_in: int,
        is_minimal: bool = True,
        odds: Odds | None = None,
        draw: tuple[CodePoint, ...] = (),
    ) -> None:
        severity, condition = grade(run.outcome, run.taken)
        assert run.trace is not None
        # A later check of this finding takes its length from the search that has found it.
        discovery = {"seed": self._budget.seed, "runs": found_in}
        header = replace(run.trace.header, extra={**run.trace.header.extra, DISCOVERY: discovery})
        run = replace(run, trace=self._with_threads(run, replace(run.trace, header=header)))
        has_check = (
            run.taken and severity is not Severity.NOTE and (odds is None or odds.shows_cause)
        )
        sleeps = find_sleeps(run, self._run, self._planner.places) if has_check else []
        self._result.findings.append(
            Finding(run, severity, condition, found_in, sleeps, is_minimal, odds, draw)
        )
