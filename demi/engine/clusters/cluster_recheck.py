"""Decide whether the finding of a cluster is gone, by running variations of its fault plan.

Any run with the finding's violation means *still*. *Gone* needs all of this:

- `PASSES` variations that put the plan to the test, and passed;
- a run that waits far longer for the moment of the last fault, and for the damage;
- a run with each other declared fault on the same victim;
- the seeds of the finding's original runs, and some variations of those;
- `FRESH_RUNS` runs of the default search;
- a variation that runs the last new line before the last fault, unless that line was edited;
- no other failure in any of these, and the evidence that a search needs to pass, with its control.

The passes are evidence only if variations can fail, which `calibrate` finds out while the bug is still there.
Otherwise the search must be `DISCOVERY_FACTOR` times as long as the one that found the bug, and must complete
each of the target's scenarios. The numbers do not depend on the measured rate, since an edit can change that
to anything.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import chain, count, islice
from pathlib import Path
from typing import NamedTuple

from demi.core.branching import share_start
from demi.core.errors import DemiError
from demi.core.events import Event
from demi.core.exercise import SCENARIO
from demi.core.formatting import plural
from demi.core.invariant import AVAILABLE, Violation, worst_first
from demi.core.target import configure_recorded
from demi.core.world import Step
from demi.engine.rechecking.recheck_progress import SavedProgress
from demi.engine.rechecking.recheck_request import (
    CALIBRATION_FAILURES,
    TEST_VARIATIONS,
    UNKNOWN_DISCOVERY_RUNS,
    RecheckRequest,
)
from demi.faults.clusters.points import find_point
from demi.fuzzer.clusters.control import weigh_chosen_runs
from demi.fuzzer.clusters.scenario_turns import first_scenario_seed
from demi.fuzzer.clusters.trials import (
    FailingRun,
    SearchRun,
    Trial,
    TrialResult,
    Variation,
    find_undeclared,
    list_cue_events,
    read_failing_run,
    record_trial,
    run_trial,
)
from demi.fuzzer.driver import is_same_violation
from demi.fuzzer.hangs import KNOWN_LOSS_SECONDS
from demi.fuzzer.record import expect_replays
from demi.history.workloads.replicas import REPLICAS_AGREE
from demi.scheduler.candidate import trace_to_candidate
from demi.scheduler.clusters.variations import find_marked_fault, with_other_faults
from demi.scheduler.execute import Subject, execute, with_config
from demi.scheduler.lenient import FollowRecorded
from demi.scheduler.run_code import REACTION_SECONDS
from demi.scheduler.strategies.long_faults import find_long_faults
from demi.scheduler.workers import Killed, Workers
from demi.store.findings import GONE, STILL, UNCLEAR
from demi.trace.clusters.explored import explored_order_of
from demi.trace.clusters.failure_name import handlers_of, name_failure, sentence_of
from demi.trace.codec import load
from demi.trace.model import VARIATIONS, Trace, stored_in_footer, with_footer_key

PASSES = 30
"""They miss a bug that shows in 15 % of the variations once in 130 checks."""
FRESH_RUNS = 10
DISCOVERY_FACTOR = 5
FRESH_SEED_OFFSET = 1_000
EARLY_PASSES = 5
"""After so many, the other kinds of runs have their turn, since those find a partial fix sooner."""
ORIGINAL_VARIATIONS = 3
WATCHED_VARIATIONS = 8
"""At most so many are made again, until one runs the line that preceded the last fault. It is a guess."""
ATTEMPTS_PER_PASS = 4
MAX_FLAWS_IN_A_ROW = 10
"""With either many attempts for too few passes, or so many in a row without one, a check gives up."""
CALIBRATION_RUNS = 16
MAX_CHANCE_OF_PASSES = 0.05
"""An unfinished check suggests a fix if the faulty program would pass its variations at most so often."""
TICK_STEPS = 100
TICK_SECONDS = 0.2
_UP_TO_0_6 = re.compile(r"0\.[0-6]\.")
"""Matches the releases whose regression tests request a full recheck. Those tests get a shorter one."""
_PATIENT = "a run that waits for longer"
_OWN = "a variation of its faults"

Progress = Callable[[int, int], bool]
"""Is given the number of runs that were made and that are planned, and says whether time remains."""


@dataclass(frozen=True, slots=True)
class Calibration:
    """How many variations were run on the faulty program, and the numbers of those that failed."""

    runs: int = 0
    failed: tuple[int, ...] = ()

    @property
    def can_fail(self) -> bool:
        return len(self.failed) >= CALIBRATION_FAILURES

    @property
    def needs_timing(self) -> bool:
        """Whether the variations can fail, but most of them have passed on the faulty program."""
        return self.can_fail and 2 * len(self.failed) < self.runs

    def __str__(self) -> str:
        if not self.runs:
            return "No variation was tried before the change"
        return f"Before the change, {len(self.failed)} of {self.runs} variations failed"


def calibrate(
    subject: Subject, trace: Trace, keep_going: Callable[[], bool], *, waits_in_full: bool = False
) -> Trace:
    """Vary the plan of a new finding until some runs fail, and return its trace with the counts."""
    assert trace.violation is not None
    if find_point(trace.entries) or explored_order_of(trace):  # See `recheck_faults`.
        return trace
    source = read_failing_run(subject, trace, subject.config)
    known = trace.violation
    waits = {} if waits_in_full else _choose_short_waits(subject, known)

    def fails(number: int) -> bool:
        variation = Variation(source, number, short_waits=waits)
        seen = run_trial(subject, variation, follows=False).violation
        return seen is not None and is_same_failure(known, seen)

    return with_footer_key(trace, VARIATIONS, count_failures(fails, keep_going))


def count_failures(
    fails: Callable[[int], bool], keep_going: Callable[[], bool] = lambda: True
) -> Calibration:
    """Make the runs 1, 2 and so on with the faulty program, until enough of them have failed."""
    result = Calibration()
    while result.runs < CALIBRATION_RUNS and not result.can_fail and keep_going():
        number = result.runs + 1
        result = Calibration(number, (*result.failed, number) if fails(number) else result.failed)
    return result


def _choose_short_waits(subject: Subject, known: Violation) -> dict[str, float]:
    """Return for how long a variation awaits damaged data. An outage may just be a slow failover."""
    clients = subject.target.profile(subject.config).steady_clients
    if clients is not None and known.detail.key.startswith(clients.final_keys):
        return {known.invariant: KNOWN_LOSS_SECONDS}
    data_checks = REPLICAS_AGREE, *(clients.data_checks if clients else ())
    is_of_data = known.invariant in data_checks and known.invariant != AVAILABLE
    return {known.invariant: REACTION_SECONDS} if is_of_data else {}


def _is_milder(recorded: Violation | None, seen: Violation) -> bool:
    """Return whether a violation needs an assumption that the recorded one did not."""
    if recorded is None:
        return False
    seen_severity, _ = worst_first(seen)
    recorded_severity, _ = worst_first(recorded)
    return seen_severity > recorded_severity


def is_same_failure(recorded: Violation | None, seen: Violation) -> bool:
    """Return whether a violation is the recorded one, and needs no further assumption."""
    return _has_same_symptom(recorded, seen) and not _is_milder(recorded, seen)


def _has_same_symptom(recorded: Violation | None, seen: Violation | None) -> bool:
    """All sentences of a user's own checker have one fingerprint, so they are compared too."""
    if seen is None or not is_same_violation(recorded, seen):
        return False
    return recorded is None or sentence_of(recorded) == sentence_of(seen)


@dataclass(slots=True)
class ClusterRecheck:
    """The evidence of one check.

    Attributes:
        runs: How many were made, whether they count or not.
        passes: The variations of the finding's plan that count.
        other_passes: All other runs that count.
        violation: The recorded one if it has occurred, and else the first other one.
        name: What `name_failure` calls it.
        where: The kind of run that has shown it.
        run: The trace of that run, or of a passing one if that was asked for.
        milder: The fingerprints of the violations that need an assumption which the finding does not.
        obstacle: Why the check could not be completed, other than for lack of time.
        is_sample: Only a fixed number of variations was asked for.
    """

    calibration: Calibration
    is_sample: bool
    runs: int = 0
    passes: int = 0
    other_passes: int = 0
    steps: int = 0
    planned: int = 0
    violation: Violation | None = None
    name: str = ""
    is_still: bool = False
    where: str = ""
    run: Trace | None = None
    missed_events: Counter[str] = field(default_factory=Counter)
    milder: Counter[str] = field(default_factory=Counter)
    obstacle: str = ""
    has_timed_out: bool = False

    @property
    def is_complete(self) -> bool:
        """Whether all runs that were asked for have been made and count."""
        return not (self.is_still or self.obstacle or self.has_timed_out)

    @property
    def suggests_fix(self) -> bool:
        """Whether the passes are so unlikely on the faulty program that a later failure is a return."""
        if not self.calibration.can_fail:
            return False
        passing_share = 1 - len(self.calibration.failed) / self.calibration.runs
        return passing_share**self.passes <= MAX_CHANCE_OF_PASSES

    @property
    def verdict(self) -> str:
        if self.is_still:
            return STILL
        return GONE if self.is_complete and not (self.violation or self.is_sample) else UNCLEAR

    def describe(self) -> str:
        """Return the reason for the verdict, with its counts."""
        if self.is_still:
            return f"the violation occurs in {self.where} (run {self.runs})"
        if self.violation is not None:
            return f"{self.where} shows {self.name}"
        if self.obstacle:
            return self.obstacle
        text = f"it did not occur in {plural(self.passes, 'variation')} of its faults"
        if not self.is_sample:
            text += f", nor in {plural(self.other_passes, 'other run')}"
        if self.has_timed_out:
            return f"{text}, but the time ran out before all {self.planned} runs were made"
        return f"{text}. {self.calibration}"

    def find_lost_timing(self) -> str:
        """Return why the passes say little about a failure that needs a fault at the right moment, or ""."""
        for event, runs in self.missed_events.most_common(1):
            if self.calibration.needs_timing and 2 * runs > self.passes:
                return (
                    f"the failure needs a fault at the right moment, but {event}, which marked that"
                    f" moment, no longer comes. {self.calibration}"
                )
        return ""

    def list_remarks(self) -> list[str]:
        missed = (
            f"{event} did not come in {plural(runs, 'run')}, so its fault came by time"
            for event, runs in self.missed_events.most_common(2)
        )
        others = (f"{plural(n, 'run')} showed {name} instead" for name, n in self.milder.items())
        return [*missed, *others]


class _UntilAbsent(FollowRecorded):
    """Follows recorded events only while all of them happen.

    Beyond that, it would starve the timers and messages that the trace does not know, and a correct cluster
    could fail.
    """

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        event = super().choose(enabled, last)
        return None if self.absent else event


def is_repeatable(subject: Subject, trace: Trace) -> bool:
    """Return whether the recorded events of a cluster still lead to a violation or, for a trace without
    one, to their end. Otherwise only its fault plan can test the program.
    """
    follower = _UntilAbsent(trace_to_candidate(trace, subject.world.names), subject.world)
    share_start(subject.world, trace.header.shared_start)
    # The replay that reports these events need not execute them again.
    expect_replays(subject.world, trace)
    try:
        outcome = execute(subject, follower, trace.header.seed, observer=follower)
    except DemiError:  # A variation meets the same error, unless the old order has caused it.
        return False
    if trace.violation is None:
        return not follower.absent
    return _has_same_symptom(trace.violation, outcome.violation)


def recheck_cluster(
    recorded: Subject,
    trace: Trace,
    request: RecheckRequest,
    progress: Progress = lambda runs, planned: True,
    *,
    records_pass: bool = False,
) -> ClusterRecheck:
    """Check a trace whose replay has not shown its violation. `recorded` is the subject of that replay."""
    # New runs follow today's rules of the machine, whichever release has recorded the trace.
    target = replace(recorded.target, machine=0, shared_start=None)
    with ExitStack() as resources:
        subject = resources.enter_context(Subject(target, recorded.config))
        check = _Check(subject, trace, request, progress, resources)
        with suppress(_StopCheck):
            check.gather_evidence()
        check.save_progress()
        result = check.result
        shown = check.failing or (check.passing if records_pass else None)
        if shown is not None:
            with suppress(DemiError):  # The verdict stands without the trace.
                result.run = record_trial(subject, shown)
    return result


class _StopCheck(BaseException):
    """The check needs no further run, or cannot have one."""


class _Task(NamedTuple):
    """A trial for a worker, with its position among those that were submitted together."""

    position: int
    trial: Trial


class _Check:
    """Makes the runs of one check in a fixed order, with the same result for any number of workers."""

    def __init__(
        self,
        subject: Subject,
        trace: Trace,
        request: RecheckRequest,
        progress: Progress,
        resources: ExitStack,
    ) -> None:
        self._subject = subject
        self._request = request
        self._progress = progress
        self._trace = trace
        self._recorded = trace.violation
        self._handlers = handlers_of(trace)
        self._is_old_test = request.is_embedded and bool(_UP_TO_0_6.match(trace.header.tool))
        self._source = read_failing_run(subject, trace, subject.config)
        calibration = stored_in_footer(trace.footer, VARIATIONS, Calibration) or Calibration()
        self.result = ClusterRecheck(calibration, is_sample=request.variations > 0)
        self._saved = SavedProgress(subject, trace, request, TrialResult)
        self._results: list[TrialResult] = []
        self.failing: Trial | None = None
        self.passing: Trial | None = None
        self._pool: Workers[_Task, TrialResult] | None = None
        if request.workers > 1:
            self._pool = resources.enter_context(Workers(request.workers, self._begin_worker))

    def gather_evidence(self) -> None:
        source = self._source
        result = self.result
        if undeclared := find_undeclared(self._subject, source.plan):
            self._give_up(f"the target no longer has {undeclared}, which the finding needs")
        # Those that have failed before are the likeliest to fail again.
        first = [*dict.fromkeys((0, *result.calibration.failed))]
        numbers = chain(first, (number for number in count(1) if number not in first))
        variations = (Variation(source, number) for number in numbers)
        if result.is_sample:
            result.planned = self._request.variations
            self._collect(variations, result.planned, _OWN)
            self._make_other_runs([(_PATIENT, Variation(source, 0, is_patient=True))])
            self._weigh_evidence()
            return
        others = self._list_other_runs()
        passes = PASSES
        fresh = FRESH_RUNS
        if self._is_old_test:
            passes = TEST_VARIATIONS
            fresh = 0
        elif not result.calibration.can_fail:
            fresh = max(
                fresh, DISCOVERY_FACTOR * (self._request.discovery or UNKNOWN_DISCOVERY_RUNS)
            )
        fresh = max(fresh, len(self._subject.target.profile(source.config).scenarios))
        result.planned = passes + len(others) + fresh
        self._collect(variations, EARLY_PASSES, _OWN)
        self._make_other_runs(others)
        self._collect(variations, passes - EARLY_PASSES, _OWN)
        self._search(fresh)
        self._weigh_evidence()
        result.obstacle = (
            result.find_lost_timing()
            or self._find_idle_code()
            or self._find_lost_cue()
            or self._find_idle_line()
        )

    def _find_idle_line(self) -> str:
        """Return the line that preceded the last fault, if it is unedited and no longer runs, or ""."""
        from demi.engine.clusters.idle_code import find_idle_line  # It needs Linux.

        trials = [Variation(self._source, number) for number in range(WATCHED_VARIATIONS)]
        trials.insert(1, Variation(self._source, 0, is_patient=True))
        runs = (partial(run_trial, self._subject, trial) for trial in trials)
        if not (line := find_idle_line(self._subject, self._trace, runs)):
            return ""
        return (
            f"{line} ran before its last fault, and is still in the program, but did not run in"
            f" {len(trials)} variations; lower the threshold at which it runs, or delete it if it is unused"
        )

    def _find_lost_cue(self) -> str:
        """Return a recorded trigger that variations have awaited and none has met, or ""."""
        met = {event for found in self._results for event in found.met_cues}
        for event in list_cue_events(self._source):
            if self.result.missed_events[event] and event not in met:
                return f"its faults have waited for {event}, which no longer comes"
        return ""

    def _find_idle_code(self) -> str:
        """Return what the servers were doing at the last fault, if they still can but never did, or ""."""
        from demi.engine.clusters.idle_code import can_still_log  # It needs Linux.

        fault = find_marked_fault(self._source.plan)
        line = fault.last_line if fault else None
        if line is None or any(found.has_marker for found in self._results):
            return ""
        if not can_still_log(self._subject, line.kind):
            return ""
        return (
            f"its last fault followed {line}, which is still in the program but came in no run;"
            " lower the threshold or the delay after which that code runs"
        )

    def _weigh_evidence(self) -> None:
        """Give up if the runs so far would leave a search inconclusive."""
        records = [found.record for found in self._results if found.record is not None]
        calibration = self.result.calibration
        if calibration.can_fail:  # The variations stand in for the scenarios.
            for record in records:
                record.goals = {goal for goal in record.goals if goal[0] != SCENARIO}
        if gap := weigh_chosen_runs(self._subject, self._source.seed, records).inconclusive:
            self._give_up(f"{gap.why}; {gap.remedy}. {calibration}")

    def save_progress(self) -> None:
        """Keep the results, unless there was an obstacle, which may be that of this machine."""
        self._saved.save(() if self.result.obstacle else self._results)

    def _search(self, runs: int) -> None:
        """Make the runs of a new search, which begins with the target's scenarios."""
        config = self._source.config
        first = self._source.seed + FRESH_SEED_OFFSET
        profile = self._subject.target.profile(config)
        if profile.scenarios:
            first = first_scenario_seed(profile, first)
        self._collect((SearchRun(seed, config) for seed in count(first)), runs, "a new search")

    def _list_other_runs(self) -> list[tuple[str, Trial]]:
        """Return the runs with the finding's seeds, its other faults and its originals, each described."""
        subject = self._subject
        source = self._source
        originals = [*map(self._read_original, self._request.originals)]
        seeds = {run.seed: run for run in (*originals, source)}
        runs: list[tuple[str, Trial]] = [
            (f"the run of the seed {seed}", SearchRun(seed, run.config, run.predates_chains))
            for seed, run in seeds.items()
        ]
        runs.append((_PATIENT, Variation(source, 0, is_patient=True)))
        declared = find_long_faults(
            subject.target.profile(subject.config).choices, subject.world.names
        )
        for name, plan in with_other_faults(source.plan, declared):
            varied = Variation(source.with_plan(plan), 0)
            runs.append((f"a run with {name} in the place of its fault", varied))
        for original in originals:
            if original.plan != source.plan and not find_undeclared(subject, original.plan):
                varied_runs = (Variation(original, number) for number in range(ORIGINAL_VARIATIONS))
                runs += (("a variation of its original run", run) for run in varied_runs)
        return runs

    def _read_original(self, path: str) -> FailingRun:
        trace = load(Path(path))
        config = configure_recorded(self._subject.target, trace.header.config)
        return read_failing_run(self._subject, trace, config)

    def _make_other_runs(self, runs: Sequence[tuple[str, Trial]]) -> None:
        """Make each run, and once more with another start if it does not come to its end."""
        for (where, trial), found in [*zip(runs, self._run_trials(runs), strict=True)]:
            if found.is_complete or found.violation or not isinstance(trial, Variation):
                continue
            (second,) = self._run_trials([(where, trial._replace(number=trial.number + 1))])
            if not (second.is_complete or second.violation):
                self._give_up(f"{where} shows nothing: {second.flaw}")

    def _collect(self, trials: Iterator[Trial], wanted: int, where: str) -> None:
        """Make runs until so many of them count."""
        passes = 0
        in_a_row = 0
        flaws = Counter[str]()
        while passes < wanted:
            for found in self._run_trials(
                [(where, trial) for trial in islice(trials, wanted - passes)]
            ):
                flaw = f"it shows {found.violation.fingerprint}" if found.violation else found.flaw
                if not flaw:
                    passes = passes + 1
                    in_a_row = 0
                    continue
                flaws[flaw] += 1
                in_a_row += 1
                if in_a_row >= MAX_FLAWS_IN_A_ROW or flaws.total() > ATTEMPTS_PER_PASS * wanted:
                    ((reason, runs),) = flaws.most_common(1)
                    self._give_up(f"{runs} of {passes + flaws.total()} runs do not count: {reason}")

    def _give_up(self, obstacle: str) -> None:
        self.result.obstacle = obstacle
        raise _StopCheck

    def _run_trials(self, runs: Sequence[tuple[str, Trial]]) -> Iterator[TrialResult]:
        """Yield the results of some runs in their order, after adding each to the evidence."""
        done = dict(enumerate(self._saved.earlier[len(self._results) :]))
        for position, (_, trial) in enumerate(runs):
            if self._pool is not None and position not in done:
                self._pool.submit(_Task(position, trial))
        for position, (where, trial) in enumerate(runs):
            while position not in done:
                self._tick()
                if self._pool is None:
                    done[position] = run_trial(self._subject, trial, _Ticker(self._tick))
                    continue
                for task, answer in self._pool.answers(TICK_SECONDS):
                    done[task.position] = (
                        TrialResult(flaw=f"its process ended with {answer.text}")
                        if isinstance(answer, Killed)
                        else answer
                    )
            self._results.append(done[position])
            self._record_result(where, trial, done[position])
            yield done[position]

    def _begin_worker(self) -> Callable[[_Task], TrialResult]:
        subject = Subject(self._subject.target, self._subject.config)
        return lambda task: run_trial(subject, task.trial)

    def _tick(self) -> None:
        has_time = self._progress(
            self.result.passes + self.result.other_passes, self.result.planned
        )
        if not has_time and self._saved.may_stop_after(len(self._results)):
            self.result.has_timed_out = True
            raise _StopCheck

    def _record_result(self, where: str, trial: Trial, found: TrialResult) -> None:
        result = self.result
        seen = found.violation
        recorded = self._recorded
        result.runs, result.steps = result.runs + 1, result.steps + found.steps
        if (
            found.record
            and found.record.unjudged
            and not (seen and is_same_failure(recorded, seen))
        ):
            self._weigh_evidence()
        if where == _OWN:
            result.missed_events.update(dict.fromkeys(found.missed_events, 1))
        if seen is None:
            if where == _OWN and not found.flaw:
                result.passes = result.passes + 1
                self.passing = self.passing or trial
            elif not found.flaw:
                result.other_passes += 1
            return
        result.is_still = is_same_failure(recorded, seen)
        if _is_milder(recorded, seen):
            result.milder[f"{seen.fingerprint} ({seen.severity.value})"] += 1
            return
        others = self._find_other_handlers(trial) if result.is_still else ()
        name = name_failure(seen, others)
        result.is_still &= not others
        if result.is_still or result.violation is None or self._is_first_new_kind(name):
            result.violation = seen
            result.name = name
            result.where = where
            self.failing = trial
        if result.is_still:
            raise _StopCheck

    def _find_other_handlers(self, trial: Trial) -> Sequence[str]:
        """Return the functions that a failing run interrupts, if it leaves out those of the finding."""
        if not self._handlers:
            return ()
        from demi.fuzzer.clusters.points.handlers import find_handlers  # It needs Linux.

        try:
            run = record_trial(self._subject, trial)
            with with_config(self._subject, run.header.config) as own:
                handlers = find_handlers(own, run)
        except DemiError:
            return ()
        return sorted(handlers) if handlers.isdisjoint(self._handlers) else ()

    def _is_first_new_kind(self, name: str) -> bool:
        """Return whether a failure is no stored finding, unlike the one that would be reported so far."""
        known = self._request.known
        return self.result.name in known and name not in known


class _Ticker:
    """An observer that calls a function every so many steps."""

    def __init__(self, tick: Callable[[], None]) -> None:
        self._tick = tick
        self._steps = count(1)

    def began(self, boot: Step) -> None: ...

    def before(self, event: Event, enabled: Sequence[Event]) -> None:
        if next(self._steps) % TICK_STEPS == 0:
            self._tick()

    def after(self, step: Step) -> None: ...
