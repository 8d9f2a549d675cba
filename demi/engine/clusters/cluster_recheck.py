"""Decide whether the finding of a cluster is gone, by running variations of its steps.

Any run with the finding's violation means *still*. *Gone* needs all of this:

- `PASSES` variations that put the steps to the test and passed, in forms that were seen to fail;
- a run that waits far longer for the moment of the last fault, and for the damage;
- a run with each other declared fault on the same victim;
- the seeds of the finding's original runs, and some variations of those;
- `FRESH_RUNS` runs of the default search, or `NEW_NUMBER_RUNS` if the edit has brought a large number;
- variations that reach the unedited code which the failure ran (`idle_code.py`);
- no other failure in any of these, and the evidence that a search needs to pass, with its control.

The passes are evidence only if variations can fail, which `calibration.py` finds out while the bug is still
there. Otherwise the search must be `DISCOVERY_FACTOR` times as long as the one that found the bug, and must
complete each of the target's scenarios. The numbers do not depend on the measured rate, since an edit can
change that to anything.

The likeliest runs to fail come first, and give an early answer that is no verdict.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import chain, count, islice
from math import inf
from pathlib import Path
from statistics import fmean
from zlib import crc32

from demi.core.branching import share_start
from demi.core.errors import DemiError, TraceError
from demi.core.events import Event
from demi.core.exercise import SCENARIO
from demi.core.formatting import plural
from demi.core.invariant import Violation
from demi.core.same_failure import is_milder, is_same_failure, is_same_violation
from demi.core.target import configure_recorded, with_full_waits
from demi.core.world import Step
from demi.engine.clusters.recheck_runner import RecheckRunner, name_run
from demi.engine.rechecking.recheck_progress import SavedProgress
from demi.engine.rechecking.recheck_request import (
    UNKNOWN_DISCOVERY_RUNS,
    RecheckRequest,
)
from demi.engine.rechecking.reproduction import MORE_TIME, NEW_SEARCH, Reproduction
from demi.engine.verdict import find_unexcused
from demi.faults.recognize import is_repair
from demi.fuzzer.clusters.conclusion import conclude_run, take_over
from demi.fuzzer.clusters.control import weigh_chosen_runs
from demi.fuzzer.clusters.failing_run import (
    FailingRun,
    StepForms,
    find_undeclared,
    list_triggers,
    read_failing_run,
    read_forms,
)
from demi.fuzzer.clusters.recheck_runs import (
    RecheckRun,
    RunResult,
    SearchRun,
    Variation,
    list_variations,
    make_run,
    record_run_again,
)
from demi.fuzzer.clusters.scenario_turns import first_scenario_seed
from demi.fuzzer.record import expect_replays
from demi.history.clusters.calibration import Calibration
from demi.scheduler.candidate import trace_to_candidate
from demi.scheduler.clusters.variations import find_marked_fault, with_long_hold, with_other_faults
from demi.scheduler.execute import Subject, execute, with_config
from demi.scheduler.lenient import FollowRecorded
from demi.scheduler.older_rules import has_older_rules
from demi.scheduler.strategies.long_faults import find_long_faults
from demi.store.findings import GONE, STILL, UNCLEAR
from demi.trace.clusters.failure_name import handlers_of, name_failure
from demi.trace.codec import load
from demi.trace.model import Trace

PASSES = 30
"""They miss a bug that shows in 15 % of the variations once in 130 checks."""
FRESH_RUNS = 10
EARLY_FRESH_RUNS = 3
"""So many follow the original seed. They have caught edits that made a bug too rare for any variation."""
NEW_NUMBER_RUNS = 50
"""If a bug shows in a tenth of a search's runs, so many runs miss it in one of 190 checks."""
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
MAX_CHANCE_OF_PASSES = 0.05
"""An unfinished check suggests a fix if the faulty program would pass its variations at most so often."""
_PATIENT = "a run that waits for longer"
_OWN = "a variation of its faults"
_FRESH = "a new search"

Progress = Callable[["ClusterRecheck"], bool]
"""Is given the evidence so far, and says whether time remains."""


@dataclass(slots=True)
class ClusterRecheck:
    """The evidence of one check.

    Attributes:
        runs: How many were made, whether they count or not.
        passes: The variations of the finding's steps that count.
        other_passes: All other runs that count.
        violation: The recorded one if it has occurred, and else the first other one.
        name: What `name_failure` calls it.
        where: The kind of run that has shown it.
        run: The trace of that run, or of a passing one if that was asked for.
        milder: The fingerprints of the violations that need an assumption which the finding does not.
        unexcused: Why the first of those that the user has not excused keeps the finding from being gone.
        obstacle: Why the check could not be completed, other than for lack of time.
        is_sample: Only a fixed number of variations was asked for.
        early_answer: What the first runs have shown, once they have passed.
        work_left: How many times the work that this check has done is still to do, or 0 if that is unknown.
        discarded: Why the runs that an earlier check has saved are not used, if so.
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
    unexcused: str = ""
    obstacle: str = ""
    has_timed_out: bool = False
    early_answer: str = ""
    work_left: float = 0.0
    discarded: str = ""

    @property
    def is_complete(self) -> bool:
        """Whether all runs that were asked for have been made and count."""
        return not (self.is_still or self.obstacle or self.has_timed_out)

    @property
    def suggests_fix(self) -> bool:
        """Whether the passes are so unlikely on the faulty program that a later failure is a return."""
        if self.unexcused or not self.calibration.can_fail:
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

    def conclude(self) -> Reproduction:
        """Return the verdict with its evidence."""
        counts = {
            "variations": self.passes,
            "other_runs": self.other_passes,
            "variations_before": self.calibration.runs,
            "failed_before": len(self.calibration.failed),
        }
        result = Reproduction(
            self.verdict, self.describe(), counts=counts, remarks=tuple(self.list_remarks())
        )
        seen = self.violation
        if self.is_still and seen is not None:
            return replace(result, severity=seen.severity)
        if self.is_complete:
            other = self.name or (seen.fingerprint if seen else "")
            return replace(result, other=other, is_sample=self.is_sample and seen is None)
        if self.has_timed_out:
            return replace(
                result,
                remedy=MORE_TIME,
                suggests_fix=self.suggests_fix,
                early_answer=self.early_answer,
            )
        return replace(result, remedy=NEW_SEARCH)

    def note_milder(self, seen: Violation) -> None:
        """Count a violation that needs an assumption which the finding does not."""
        self.milder[f"{seen.fingerprint} ({seen.severity.value})"] += 1
        self.unexcused = self.unexcused or "; ".join(filter(None, find_unexcused([seen])))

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
        return [*filter(None, [self.discarded]), *missed, *others]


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
    one, to their end. Otherwise only its list of steps can test the program.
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
    if not is_same_violation(trace.violation, outcome.violation):
        return False
    return not (_ends_in_outage(subject, trace.violation) and _recovers_later(subject, trace))


def _ends_in_outage(subject: Subject, violation: Violation) -> bool:
    """Return whether a trace ends before the time is up that its cluster has for the recovery."""
    clients = subject.target.profile(subject.config).steady_clients
    detail = violation.detail
    may_heal = clients is not None and detail.is_hang and detail.kind not in clients.final_keys
    return may_heal and subject.config != with_full_waits(subject.target, subject.config)


def _recovers_later(subject: Subject, trace: Trace) -> bool:
    """An edit may leave all recorded events as they are, and only end the outage after them."""
    with with_config(subject, with_full_waits(subject.target, subject.config)) as own:
        session = own.session(trace.header.seed)
        follower = _UntilAbsent(trace_to_candidate(trace, own.world.names), own.world)
        with suppress(DemiError):
            outcome = execute(own, follower, session.seed, observer=follower, session=session)
            used = (entry.id for entry in trace if entry.is_external)
            strategy = take_over(session, own.target.profile(own.config), (), used)
            return conclude_run(own, strategy, outcome).violation is None
    return False


def recheck_cluster(
    recorded: Subject,
    trace: Trace,
    request: RecheckRequest,
    progress: Progress = lambda result: True,
    *,
    records_pass: bool = False,
) -> ClusterRecheck:
    """Check a trace whose replay has not shown its violation. `recorded` is the subject of that replay."""
    # New runs follow today's rules of the machine, whichever release has recorded the trace.
    target = replace(recorded.target, is_recorded=False, shared_start=None)
    with ExitStack() as resources:
        subject = resources.enter_context(Subject(target, recorded.config))
        try:
            forms = read_forms(subject, trace, subject.config)
        except TraceError as error:
            obstacle = f"the trace yields no steps to repeat, since {error.what}; {error.remedy}"
            return ClusterRecheck(Calibration(), is_sample=False, obstacle=obstacle)
        check = _Check(subject, trace, forms, request, progress, resources)
        with suppress(_StopCheck):
            check.gather_evidence()
        check.forget_flaws()
        result = check.result
        shown = check.failing or (check.passing if records_pass else None)
        if shown is not None:
            with suppress(DemiError):  # The verdict stands without the trace.
                result.run = record_run_again(subject, shown)
    return result


class _StopCheck(BaseException):
    """The check needs no further run, or cannot have one."""


@dataclass(slots=True)
class _Series:
    """Runs of one kind, which are made until `wanted` of them count."""

    where: str
    planned_runs: Iterator[RecheckRun]
    wanted: int
    passes: int = 0
    flaws_in_a_row: int = 0
    flaws: Counter[str] = field(default_factory=Counter)

    def peek(self, number: int) -> list[RecheckRun]:
        """Return the next runs, and leave them in the series."""
        planned_runs = [*islice(self.planned_runs, min(number, self.wanted))]
        self.planned_runs = chain(planned_runs, self.planned_runs)
        return planned_runs


class _Check:
    """Makes the runs of one check in a fixed order, with the same result for any number of workers."""

    def __init__(
        self,
        subject: Subject,
        trace: Trace,
        forms: StepForms,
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
        self._forms = forms
        self._source = forms.counting[0]
        calibration = forms.calibration
        is_sample = request.variations > 0
        if trace.violation and has_older_rules(trace.header, subject.target, subject.world):
            # No exact replay stands behind a sample, so its variations must be known to have failed.
            is_sample = is_sample and calibration.can_fail
            if not is_sample:
                calibration = Calibration()  # Today's variations are other runs than those.
        self.result = ClusterRecheck(calibration, is_sample=is_sample)
        self._saved = SavedProgress(subject, trace, request)
        self.result.discarded = self._saved.remark
        self._runner = RecheckRunner(subject, self._saved, request.workers, resources, self._tick)
        self._results: list[tuple[RecheckRun, RunResult]] = []
        self._search_runs = 0
        """How many of the planned runs are those of a search, which take longer than a variation."""
        self.failing: RecheckRun | None = None
        self.passing: RecheckRun | None = None

    def gather_evidence(self) -> None:
        source = self._source
        result = self.result
        if undeclared := find_undeclared(self._subject, source.steps):
            self._give_up(f"the target no longer has {undeclared}, which the finding needs")
        # Those that have failed before are the likeliest to fail again.
        first = [Variation(source, 0), *self._list_failed_variations()]
        variations = chain(
            first, list_variations(self._forms.counting, {*(one.number for one in first)})
        )
        if result.is_sample:
            result.planned = self._request.variations
            self._collect(_Series(_OWN, variations, result.planned))
            self._make_other_runs(self._list_patient_runs())
            self._weigh_evidence()
            return
        own = _Series(_OWN, variations, PASSES)
        search = self._plan_search()
        originals = [*map(self._read_original, self._request.originals)]
        seeds = _list_seed_runs([*originals, source])
        others = self._list_other_runs(originals)
        self._search_runs = len(seeds) + search.wanted
        result.planned = own.wanted + len(others) + self._search_runs
        # `gone` needs all of these, so no worker has to wait for the slowest run of a series.
        self._runner.announce(
            chain(
                own.peek(len(first)),
                (planned for _, planned in seeds),
                search.peek(EARLY_FRESH_RUNS),
                own.peek(EARLY_PASSES),
                (planned for _, planned in others),
                own.peek(own.wanted),
                search.peek(search.wanted),
            )
        )
        self._answer_early(own, len(first), seeds, search)
        self._collect(own, EARLY_PASSES)
        self._make_other_runs(others)
        self._collect(own)
        self._collect(search)
        self._weigh_evidence()
        result.obstacle = (
            result.find_lost_timing()
            or self._find_idle_code()
            or self._find_lost_trigger()
            or self._find_idle_line()
        )
        if result.verdict == GONE:
            self._search_on_after_new_numbers(search)

    def _search_on_after_new_numbers(self, search: _Series) -> None:
        """Make more new runs if the edit brings a large number, since a new timeout can merely hide a bug."""
        from demi.engine.clusters.ran_lines import has_new_large_number  # It needs Linux.

        further = NEW_NUMBER_RUNS - search.wanted
        if further > 0 and has_new_large_number(self._subject, self._trace):
            search.wanted += further
            self._search_runs += further
            self.result.planned += further
            self._collect(search)

    def _list_failed_variations(self) -> list[Variation]:
        return [
            Variation(self._forms.find(has_steady_clients=failed.has_steady_clients), failed.number)
            for failed in self.result.calibration.failed
            if failed.number is not None
        ]

    def _list_patient_runs(self) -> list[tuple[str, RecheckRun]]:
        """A line that marks the last fault may come later only while the steady clients work."""
        sources = [self._source]
        steady = self._forms.find(has_steady_clients=True)
        if steady is not self._source and find_marked_fault(steady.steps):
            sources.append(steady)
        return [(_PATIENT, Variation(source, 0, is_patient=True)) for source in sources]

    def _answer_early(
        self,
        own: _Series,
        variations: int,
        seeds: Sequence[tuple[str, RecheckRun]],
        search: _Series,
    ) -> None:
        result = self.result
        self._collect(own, variations)
        failed = self._list_failed_variations()
        fixed = [
            planned for planned, found in self._results if planned in failed and _has_passed(found)
        ]
        answer = "a run with its faults now passes"
        if fixed:
            verb = "passes" if len(fixed) == 1 else "pass"
            answer = f"{len(fixed)} of {plural(len(failed), 'run')} that failed before now {verb}"
        result.early_answer = answer
        self._make_other_runs(seeds)
        has_seed_passed = result.other_passes == len(seeds)
        self._collect(search, EARLY_FRESH_RUNS)
        if has_seed_passed and search.passes:
            new_runs = plural(search.passes, "new run")
            result.early_answer = f"{answer}, and so do the original seed and {new_runs}"

    def _find_idle_line(self) -> str:
        """Return a line that the failure has run, if it is unedited and no longer runs, or ""."""
        from demi.engine.clusters import idle_code  # It needs Linux.

        subject = self._subject
        variations = islice(list_variations(self._forms.runs), WATCHED_VARIATIONS - 1)
        patient = (planned for _, planned in self._list_patient_runs())
        planned_runs = [Variation(self._source, 0), *patient, *variations]

        def watch(planned: RecheckRun) -> list[tuple[str, int]]:
            def run() -> list[tuple[str, int]]:
                self._tick()
                return idle_code.list_reached(subject, partial(make_run, subject, planned))

            return self._saved.recall(f"lines of {name_run(planned)}", list[tuple[str, int]], run)

        line = idle_code.find_idle_line(subject, self._trace, map(watch, planned_runs))
        return line and idle_code.describe_idle_line(line, f"{len(planned_runs)} variations")

    def _find_lost_trigger(self) -> str:
        """Return a recorded trigger that variations have awaited and none has met, or ""."""
        met = {event for _, found in self._results for event in found.met_events}
        for event in list_triggers(self._source.steps):
            if self.result.missed_events[event] and event not in met:
                return f"its faults have waited for {event}, which no longer comes"
        return ""

    def _find_idle_code(self) -> str:
        """Return what the servers were doing at the last fault, if they still can but never did, or ""."""
        from demi.engine.clusters.idle_code import can_still_log  # It needs Linux.

        fault = find_marked_fault(self._source.steps)
        line = fault.last_line if fault else None
        if line is None or any(found.has_marker for _, found in self._results):
            return ""
        if not can_still_log(self._subject, line.kind):
            return ""
        return (
            f"its last fault followed {line}, which is still in the program but came in no run;"
            " lower the threshold or the delay after which that code runs"
        )

    def _weigh_evidence(self) -> None:
        """Give up if the runs so far would leave a search inconclusive."""
        records = [found.record for _, found in self._results if found.record is not None]
        calibration = self.result.calibration
        if calibration.can_fail:  # The variations stand in for the scenarios.
            for record in records:
                record.goals = {goal for goal in record.goals if goal[0] != SCENARIO}

        def find_gap() -> str:
            gap = weigh_chosen_runs(self._subject, self._source.seed, records).inconclusive
            return f"{gap.why}; {gap.remedy}" if gap else ""

        if gap := self._saved.recall(self._name_evidence(), str, find_gap):
            self._give_up(f"{gap}. {calibration}")

    def _name_evidence(self) -> str:
        names = " ".join(name_run(planned) for planned, _ in self._results)
        return f"evidence of {crc32(names.encode())}"

    def forget_flaws(self) -> None:
        """Let the next check try again what has been an obstacle, which may be that of this machine."""
        if self.result.obstacle:
            self._saved.forget([*self._runner.flawed, self._name_evidence()])

    def _plan_search(self) -> _Series:
        """Return the runs of a new search, which begins with the target's scenarios."""
        config = self._source.config
        profile = self._subject.target.profile(config)
        runs = FRESH_RUNS
        if not self.result.calibration.can_fail:
            runs = max(runs, DISCOVERY_FACTOR * (self._request.discovery or UNKNOWN_DISCOVERY_RUNS))
        first = self._source.seed + FRESH_SEED_OFFSET
        if profile.scenarios:
            first = first_scenario_seed(profile, first)
        planned_runs = (SearchRun(seed, config) for seed in count(first))
        return _Series(_FRESH, planned_runs, max(runs, len(profile.scenarios)))

    def _list_other_runs(self, originals: Sequence[FailingRun]) -> list[tuple[str, RecheckRun]]:
        """Return the runs with the finding's other faults and those of its originals, each described."""
        subject = self._subject
        runs = self._list_patient_runs()
        steady = self._forms.find(has_steady_clients=True)
        has_repair = any(is_repair(step.external) for step in steady.steps.injections)
        if has_repair and steady not in self._forms.counting:
            # A limit that an edit has raised may count writes, which a list of operations lacks.
            held = replace(steady, steps=with_long_hold(steady.steps, 0))
            runs.append(("a run that holds a fault for longer", Variation(held, 0)))
        declared = find_long_faults(
            subject.target.profile(subject.config).choices, subject.world.names
        )
        is_calibrated = self.result.calibration.can_fail
        for source in [self._source] if is_calibrated else self._forms.counting:
            for name, steps in with_other_faults(source.steps, declared):
                varied = Variation(replace(source, steps=steps), 0)
                runs.append((f"a run with {name} in the place of its fault", varied))
        for original in originals:
            is_other = repr(original.steps) != repr(self._source.steps)
            if is_other and not find_undeclared(subject, original.steps):
                varied_runs = (Variation(original, number) for number in range(ORIGINAL_VARIATIONS))
                runs += (("a variation of its original run", run) for run in varied_runs)
        return runs

    def _read_original(self, path: str) -> FailingRun:
        trace = load(Path(path))
        target = self._subject.target
        config = with_full_waits(target, configure_recorded(target, trace.header.config))
        return read_failing_run(self._subject, trace, config)

    def _make_other_runs(self, runs: Sequence[tuple[str, RecheckRun]]) -> None:
        """Make each run, and once more with another start if it does not come to its end."""
        for (where, planned), found in [*zip(runs, self._make_runs(runs), strict=True)]:
            if found.is_complete or found.violation or not isinstance(planned, Variation):
                continue
            (second,) = self._make_runs([(where, planned._replace(number=planned.number + 1))])
            if not (second.is_complete or second.violation):
                self._give_up(f"{where} shows nothing: {second.flaw}")

    def _collect(self, series: _Series, limit: int | None = None) -> None:
        """Make runs until all that are wanted count, or at least `limit` of them."""
        wanted = series.wanted if limit is None else min(limit, series.wanted)
        while series.passes < wanted:
            planned_runs = islice(series.planned_runs, wanted - series.passes)
            for found in self._make_runs([(series.where, planned) for planned in planned_runs]):
                if _has_passed(found):
                    series.passes += 1
                    series.flaws_in_a_row = 0
                    continue
                flaw = f"it shows {found.violation.fingerprint}" if found.violation else found.flaw
                series.flaws[flaw] += 1
                series.flaws_in_a_row += 1
                flaws = series.flaws.total()
                has_too_many = flaws > ATTEMPTS_PER_PASS * series.wanted
                if has_too_many or series.flaws_in_a_row >= MAX_FLAWS_IN_A_ROW:
                    ((reason, runs),) = series.flaws.most_common(1)
                    self._give_up(f"{runs} of {series.passes + flaws} runs do not count: {reason}")

    def _give_up(self, obstacle: str) -> None:
        self.result.obstacle = obstacle
        raise _StopCheck

    def _make_runs(self, runs: Sequence[tuple[str, RecheckRun]]) -> Iterator[RunResult]:
        """Yield the results of some runs in their order, after adding each to the evidence."""
        self._runner.announce(planned for _, planned in runs)
        for where, planned in runs:
            found = self._runner.run(planned)
            self._results.append((planned, found))
            self._record_result(where, planned, found)
            self.result.work_left = self._estimate_steps_left() / (self._runner.steps or inf)
            yield found

    def _estimate_steps_left(self) -> float:
        """Return 0 before there is a run of each kind to go by."""
        steps = 0.0
        variations = self.result.planned - self._search_runs
        for kind, planned in (SearchRun, self._search_runs), (Variation, variations):
            made = [found for planned, found in self._results if isinstance(planned, kind)]
            if planned and not made:
                return 0.0
            if (left := planned - sum(map(_has_passed, made))) > 0:
                steps += left * fmean(found.steps for found in made)
        return steps

    def _tick(self) -> None:
        if not self._progress(self.result) and self._saved.may_stop:
            self.result.has_timed_out = True
            raise _StopCheck

    def _record_result(self, where: str, planned: RecheckRun, found: RunResult) -> None:
        result = self.result
        seen = found.violation
        recorded = self._recorded
        result.runs += 1
        result.steps += found.steps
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
                self.passing = self.passing or planned
            elif not found.flaw:
                result.other_passes += 1
            return
        result.is_still = is_same_failure(recorded, seen)
        if is_milder(recorded, seen):
            result.note_milder(seen)
            return
        others = self._find_other_handlers(planned) if result.is_still else ()
        name = name_failure(seen, others)
        result.is_still &= not others
        if result.is_still or result.violation is None or self._is_first_new_kind(name):
            result.violation = seen
            result.name = name
            result.where = where
            self.failing = planned
        if result.is_still:
            raise _StopCheck

    def _find_other_handlers(self, planned: RecheckRun) -> Sequence[str]:
        """Return the functions that a failing run interrupts, if it leaves out those of the finding."""
        if not self._handlers:
            return ()
        from demi.fuzzer.clusters.points.handlers import find_handlers  # It needs Linux.

        try:
            run = record_run_again(self._subject, planned)
            with with_config(self._subject, run.header.config) as own:
                handlers = find_handlers(own, run)
        except DemiError:
            return ()
        return sorted(handlers) if handlers.isdisjoint(self._handlers) else ()

    def _is_first_new_kind(self, name: str) -> bool:
        """Return whether a failure is no stored finding, unlike the one that would be reported so far."""
        known = self._request.known
        return self.result.name in known and name not in known


def _has_passed(found: RunResult) -> bool:
    return found.violation is None and not found.flaw


def _list_seed_runs(failing: Sequence[FailingRun]) -> list[tuple[str, RecheckRun]]:
    return [
        (f"the run of the seed {seed}", SearchRun(seed, run.config))
        for seed, run in {run.seed: run for run in failing}.items()
    ]
