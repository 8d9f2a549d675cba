"""Define the results of fuzzing runs, and merge the results of several workers in order."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from demi.core.branching import SharedStart
from demi.core.clusters.going_past import list_passed
from demi.core.errors import DemiError
from demi.core.events import Event, External
from demi.core.exercise import (
    FIRST_LOOK_RUNS,
    LOOK_RUNS,
    SCENARIO,
    Exercise,
    Inconclusive,
    merge_exercises,
)
from demi.core.invariant import Severity, Violation, worst_first
from demi.core.reach import Reach
from demi.scheduler.outcome import ExitReason
from demi.trace.model import Trace

REFUSED_MAX = 20  # runs in a row that end in an error: the target does not work, more will not help
RUNS_FOR_CERTAINTY = 12
"""A strict search makes so many runs after a possible violation, in case one of them shows a certain one.
That is about one pass through the tactics of a process."""


@dataclass(frozen=True, slots=True)
class FoundSchedule:
    """The events of a cluster's long run, with which one repetition can both record and confirm it.

    Attributes:
        digests: Those of the nodes after the last event, if known. Each covers all inputs of its node.
    """

    choices: Sequence[Event | External]
    config: Mapping[str, str]
    start: SharedStart | None
    digests: Sequence[str] = ()


@dataclass(frozen=True, slots=True)
class FoundRun:
    """A violating run of a search, with its number, seed and violation.

    `trace` is set if the run was replayed from an earlier search instead of generated from its number,
    or if it `is_of_turn`; see `share.py`.
    """

    number: int
    seed: int
    violation: Violation
    steps: int
    trace: Trace | None = None
    draft: Trace | None = field(default=None, compare=False, repr=False)
    """The recording of a worker, which has yet to be confirmed from a cold start."""
    schedule: FoundSchedule | None = field(default=None, compare=False, repr=False)
    is_of_turn: bool = False
    checks: Mapping[str, str] = field(default_factory=dict, compare=False)
    """The settings with which a replay ends in this violation, if the run has had others before it."""

    @property
    def id(self) -> tuple[int, int]:
        """The run, and how many of its violations have come before this one."""
        return self.number, len(list_passed(self.checks))

    @property
    def kind(self) -> tuple[str, Severity]:
        """The violation's (group, severity), under which non-failing violations are merged in the report."""
        return self.violation.group, self.violation.severity


class SeenRun(NamedTuple):
    """A failure of a run that is still under way. Unless it `stands`, the servers may yet recover."""

    found: FoundRun
    stands: bool


def runs_needed(found: Sequence[FoundRun], keep: int, further_runs: int = 0) -> int | None:
    """Return after how many runs a search with these violations can end, or None if they are too few.

    Unless one of them is certain, the first is followed by `further_runs`.
    """
    if len(found) < keep:
        return None
    certain = [run.number for run in found[keep - 1 :] if _is_certain(run)]
    return 1 + min([found[keep - 1].number + further_runs, *certain])


def _is_certain(found: FoundRun) -> bool:
    return found.violation.severity is Severity.FAILURE


@dataclass(frozen=True, slots=True)
class Advisory:
    """A violation that does not fail the search: a possible one, a note or an accepted anomaly."""

    first: FoundRun
    """The first run that showed it."""
    count: int = 1
    """The number of runs that showed it."""


def merge_advisories(advisories: Iterable[Advisory]) -> tuple[Advisory, ...]:
    """Combine the advisories of each fingerprint and severity, and put the most severe first."""
    merged: dict[tuple[str, Severity], Advisory] = {}
    for advisory in sorted(advisories, key=lambda advisory: advisory.first.number):
        earlier = merged.get(advisory.first.kind)
        merged[advisory.first.kind] = (
            Advisory(earlier.first, earlier.count + advisory.count) if earlier else advisory
        )
    return tuple(sorted(merged.values(), key=lambda entry: worst_first(entry.first.violation)))


@dataclass(frozen=True, slots=True)
class ShareState:
    """How far the fault points have come with their share of a search. Work is counted in system calls.

    Attributes:
        needed: The work that must be available before the survey is tried again.
        furthest: The work of the survey's run up to the latest point that has had a trial.
        survey_findings: How many failures of the survey itself have been handed over.
        trials: How many of the `listed` ones have been made, including the `unjudged`.
    """

    spent: int = 0
    needed: int = 0
    furthest: int = 0
    has_survey: bool = False
    survey_findings: int = 0
    trials: int = 0
    unjudged: int = 0
    listed: int = 0
    is_over: bool = False


@dataclass(slots=True)
class Block:
    """The outcome of a batch of runs, numbered `first` to `last - 1`, of which those below `done` finished.

    Attributes:
        sizes: The number of steps of each run.
        ends: Why each run ended; None for an error.
        activity: The number and statistics of each run that is in the observed sample.
        others: The number and fingerprint of each violating run that is not in `found`.
        refused: The number and error of each run in which the program broke the runtime's rules.
        error: What run `done` raised.
        notices: Each notice that is new to this process, with the number of its run.
        classes: The hashes of schedule classes that are new to this process, if coverage is counted.
        states: The same for node states.
        seconds: The time that the block took.
        whole: The number of runs after which everything has been tried, or the plan changes; or else 0.
        unfinished: The statistics of run `done`, if it was abandoned for lack of time.
        advisories: By fingerprint and severity, the first run that showed it and the numbers of all.
        tactics: The number of a run with the name of a tactic, for each tactic of each run.
        failures: The violating runs, if the plan streams them.
        reach: The lines that are new to this process.
        work: The number and the system calls of each run of a workload.
        share: What a turn has left, if the block is one.
        answer: The result of a turn's task, if the block is only that.
        control: The result of the control, if the block is only that.
        setup_seconds: The part of `seconds` that later runs do not need, such as for the pilot.
    """

    first: int
    last: int
    done: int
    sizes: list[int] = field(default_factory=list)
    ends: list[ExitReason | None] = field(default_factory=list)
    activity: list[tuple[int, Exercise]] = field(default_factory=list)
    found: list[FoundRun] = field(default_factory=list)
    others: list[tuple[int, str]] = field(default_factory=list)
    refused: list[tuple[int, DemiError]] = field(default_factory=list)
    error: DemiError | None = None
    notices: list[tuple[int, str]] = field(default_factory=list)
    classes: list[int] = field(default_factory=list)
    states: list[int] = field(default_factory=list)
    seconds: float = 0.0
    whole: int = 0
    unfinished: Exercise | None = None
    advisories: dict[tuple[str, Severity], tuple[FoundRun, list[int]]] = field(default_factory=dict)
    tactics: list[tuple[int, str]] = field(default_factory=list)
    failures: list[FoundRun] = field(default_factory=list)
    reach: list[Reach] = field(default_factory=list)
    work: list[tuple[int, int]] = field(default_factory=list)
    share: ShareState | None = None
    answer: object = None
    control: Exercise | None = None
    setup_seconds: float = 0.0

    def add_advisory(self, found: FoundRun) -> None:
        """Count a run whose violation does not stop the search."""
        self.advisories.setdefault(found.kind, (found, []))[1].append(found.number)

    @property
    def settled(self) -> bool:
        """Whether the block has no runs left, because all are done or one raised an error."""
        return self.done >= self.last or self.error is not None


@dataclass(frozen=True, slots=True)
class HuntProgress:
    """The progress of a running search: finished runs, steps and violations.

    `classes` and `states` count distinct schedule classes and node states; they are 0 unless coverage
    is on.
    """

    runs: int
    steps: int
    found: tuple[FoundRun, ...] = ()
    classes: int = 0
    states: int = 0
    start_notices: tuple[str, ...] = ()
    """What workers have reported before their first run, such as the result of a login."""
    first_run: Exercise | None = None
    """What the first run has exercised, once it has ended."""
    phase: str = ""
    """What the search is doing, or "" if it is making its runs."""
    settled: tuple[FoundRun, ...] = ()
    """The violating runs below which all runs have now been made. Each is reported once."""
    seen: tuple[SeenRun, ...] = ()
    """The failures of runs that have not ended yet."""
    settled_runs: int = 0
    """How many runs have been made without a gap."""
    first_run_seconds: float = 0.0
    """The wall time of the first run that has ended, without what only a worker's first run has to do."""
    setup_gaps: tuple[Inconclusive, ...] = ()
    """What the runs so far have shown to be wrong with the target."""
    unready: str = ""
    """What the system lacked when its first start failed, if it did."""


@dataclass(frozen=True, slots=True)
class RefusedRuns:
    """Runs that ended in one error of the program: how many, and the first of them."""

    error: DemiError
    count: int
    number: int
    later_numbers: tuple[int, ...] = ()
    """Those of the next such runs, up to `REFUSED_MAX`."""

    def joined(self, later: RefusedRuns) -> RefusedRuns:
        """Return these runs together with later ones."""
        numbers = (*self.later_numbers, later.number, *later.later_numbers)[:REFUSED_MAX]
        return replace(self, count=self.count + later.count, later_numbers=numbers)


@dataclass(frozen=True, slots=True)
class HuntResult:
    """The result of a random search.

    Attributes:
        runs: The number of runs; all from 0 to `runs - 1` finished.
        steps: Their total number of steps.
        found: The violations that were kept, ordered by run number.
        others: How often each unwanted fingerprint occurred, or each fingerprint if one of each was
            wanted.
        interrupted: Whether Ctrl-C ended the search.
        refused: The runs that ended because the program broke the runtime's rules, grouped by error.
        gave_up: Whether the search ended after too many such runs in a row.
        error: The error that ended the search after something was found.
        notices: The notices of the worlds, sorted.
        ends: How many runs ended for each reason.
        activity: The record of what the runs have exercised.
        advisories: Violations that do not fail the search, the most severe first.
    """

    runs: int
    steps: int
    found: tuple[FoundRun, ...]
    others: dict[str, int]
    interrupted: bool = False
    timed_out: bool = False
    refused: tuple[RefusedRuns, ...] = ()
    gave_up: bool = False
    error: DemiError | None = None
    notices: tuple[str, ...] = ()
    ends: dict[str, int] = field(default_factory=dict, compare=False)
    activity: Exercise = field(default_factory=Exercise, compare=False)
    advisories: tuple[Advisory, ...] = ()
    reach: Reach = field(default_factory=Reach, compare=False, repr=False)
    unsettled: tuple[FoundRun, ...] = field(default=(), compare=False)
    """The streamed failures that an early end has kept from being handed over."""
    followed: tuple[FoundRun, ...] = field(default=(), compare=False)
    """The runs that had missed a limit, and were still being followed when the search ended."""
    excuses_refusals: bool = False
    """Whether a few runs that break the runtime's rules count as odd, and not as an error."""
    work: int = field(default=0, compare=False)
    """The system calls of a workload's ordinary runs."""
    share: ShareState = ShareState()
    control: Exercise | None = field(default=None, compare=False)
    """What the control has shown, once it is made. It is not yet a part of `activity`."""
    is_settled: bool = False
    """Whether the search has ended by itself; see `open_end.py`."""

    @property
    def blind(self) -> Inconclusive | None:
        """Why these runs do not justify "not found", or None if they do."""
        return self.activity.inconclusive

    @property
    def lost(self) -> int:
        """The number of runs that ended in an error of the program."""
        return sum(refused.count for refused in self.refused)


NOTHING = HuntResult(0, 0, (), {})


class BlockTally:
    """Merges the results of batches of runs into one search result that does not depend on the order in
    which they arrive.

    `before` is the result of runs made earlier. With `look`, the search ends after its first runs if
    they show that more cannot help. `step_limit` is that of the runs. A certain violation within
    `further_runs` of the first takes its place, unless the first is certain itself.
    The runs end after `pause` of them unless one of those has passed.
    `late` is set if time ran out before all runs were made.
    `open_end` is the number of runs after which the search ends by itself, once that is known.
    """

    def __init__(
        self,
        runs: int,
        keep: int,
        each: bool = False,
        before: HuntResult = NOTHING,
        look: bool = False,
        step_limit: int = 0,
        further_runs: int = 0,
        pause: int | None = None,
    ) -> None:
        """Prepare for a search of `runs` runs that collects `keep` violations, continuing from `before`."""
        self.runs = runs
        self._looks = [FIRST_LOOK_RUNS, LOOK_RUNS] if look and not before.runs else []
        self._hopeless_after: list[int] = []
        self._step_limit = step_limit
        self._first_run: Exercise | None = None
        self.drafts: dict[tuple[int, int], Trace | None] = {}
        """The recordings of violating runs, by `FoundRun.id`."""
        self.keep = keep
        self.further_runs = further_runs
        self.late = False
        self.open_end: int | None = None
        self.control = before.control
        self._first_pass: int | None = None
        self._first_run_seconds = 0.0
        self._setup = Exercise()  # the runs that were unjudged or have followed a scenario
        self._setup.reached |= before.activity.reached
        self._each = each
        self._before = before
        self.first = self.next = before.runs
        self.steps = before.steps
        self.ran = before.runs
        self.blocks: list[Block] = []
        self._classes: set[int] = set()
        self._start_notices: tuple[str, ...] = ()
        self._states: set[int] = set()
        self._last_of_plan = runs
        self._limit = self._pause = runs if pause is None else pause
        self._made = before.runs
        self._beyond_gap: dict[int, int] = {}
        self._blocks_with_found: list[Block] = []
        self._failures: list[FoundRun] = []
        self._first_failure = runs
        self._handed_over = before.runs
        self._reach = Reach()
        self._reach.merge(before.reach)
        self._row = 0  # where too many refused runs in a row end; 0 for nowhere

    def add(self, block: Block) -> None:
        """Add a finished block, and lower the run limit if its results make later runs unnecessary."""
        self.blocks.append(block)
        self._take_contents(block)
        self.steps += sum(block.sizes)
        self.ran += block.done - block.first
        if block.done == block.first and not self._start_notices:
            self._start_notices = tuple(text for _, text in block.notices)
        if block.whole:
            self._last_of_plan = min(self._last_of_plan, block.whole)
            self._limit = min(self._limit, block.whole)
        self._classes.update(block.classes)
        self._states.update(block.states)
        if block.done > block.first and not self._first_run_seconds:
            seconds = block.seconds - block.setup_seconds
            self._first_run_seconds = seconds / (block.done - block.first)
        if block.first == 0 < block.done and self._first_run is None:
            self._first_run = self._activity(1)
        while self._looks and self._made >= self._looks[0]:
            runs = self._looks.pop(0)
            gap = self._activity(runs).inconclusive
            # A run that ends in a violation stops short of its goals.
            has_violation = any(found.number < runs for found in self._found())
            has_violation |= self._first_failure < runs
            if gap and not has_violation and (gap.hopeless_after or runs + 1) <= runs:
                self._looks = []
                self._hopeless_after = [runs]
                self._limit = min(self._limit, runs)
        ends_pause = self._pause < self.runs and any(one.passed_runs for _, one in block.activity)
        if ends_pause:
            self._pause = self.runs
        if ends_pause or block.found or block.error is not None or block.refused:
            needed = runs_needed(self._found(), self.keep, self.further_runs)
            enough = [] if needed is None else [needed]
            failed = [b.done for b in self.blocks if b.error]
            self._row = row_end([number for number, _ in self._refused()])
            row = [self._row] if self._row else []
            last = min(self._last_of_plan, self._pause)
            self._limit = min([last, *self._hopeless_after, *enough, *failed, *row])

    def _take_contents(self, block: Block) -> None:
        """Index a block, and take from it what is too large to keep for each."""
        if block.done > block.first:
            self._beyond_gap[block.first] = max(block.done, self._beyond_gap.get(block.first, 0))
        for first in sorted(self._beyond_gap):
            if first <= self._made:
                self._made = max(self._made, self._beyond_gap.pop(first))
        if block.found:
            self._blocks_with_found.append(block)
        self._failures = sorted([*self._failures, *block.failures], key=lambda run: run.number)
        self._first_failure = min([self._first_failure, *(run.number for run in block.failures)])
        for number, record in block.activity:
            has_passed = bool(record.passed_runs or record.guarantees_held)
            if has_passed and (self._first_pass is None or number < self._first_pass):
                self._first_pass = number
            if record.unjudged or any(kind == SCENARIO for kind, _ in record.attempts):
                self._setup.add(record)
        for part in block.reach:
            self._reach.merge(part)
        block.failures = []
        block.reach = []

    def take_settled(self) -> tuple[FoundRun, ...]:
        """Return the violating runs that have become certain to count since the last call."""
        numbers = range(self._handed_over, min(self._made, self._limit))
        if not numbers:
            return ()
        self._handed_over = numbers.stop
        # At the end of the search, its result has them.
        kept = self._found()[: self.keep - 1] if numbers.stop < self._limit else []
        settled = tuple(run for run in (*kept, *self._failures) if run.number in numbers)
        self._failures = [run for run in self._failures if run.number not in numbers]
        return settled

    def is_made(self, number: int) -> bool:
        """Return whether a run has ended."""
        spans = self._beyond_gap.items()
        return number < self._made or any(first <= number < done for first, done in spans)

    def so_far(self) -> HuntProgress:
        """Return the progress so far."""
        found = tuple(self._found()[: self.keep])
        classes = len(self._classes)
        states = len(self._states)
        of_control = self.control.list_setup_gaps() if self.control else []
        return HuntProgress(
            self.ran,
            self.steps,
            found,
            classes,
            states,
            self._start_notices,
            self._first_run,
            first_run_seconds=self._first_run_seconds,
            setup_gaps=(*self._setup.list_setup_gaps(), *of_control),
        )

    @property
    def has_found(self) -> bool:
        return bool(self._blocks_with_found or self._before.found)

    def merge_until_first_pass(self) -> Exercise | None:
        """Return the record of a workload's runs up to the lowest that has passed, once it is known."""
        earlier = self._before.activity
        if earlier.passed_runs or earlier.guarantees_held:
            return earlier
        if self._first_pass is None or self._first_pass >= self._made:
            return None
        return merge_exercises([earlier, self._activity(self._first_pass + 1)])

    @property
    def made(self) -> int:
        """The number of the first run that has not ended."""
        return self._made

    def count_work(self, limit: int) -> tuple[int, ShareState]:
        """Return the work of the ordinary runs below `limit`, and what the turns among them have left."""
        work = sum(calls for block in self.blocks for run, calls in block.work if run < limit)
        states = [block.share for block in self.blocks if block.share and block.first < limit]
        return self._before.work + work, states[-1] if states else self._before.share

    def limit(self) -> int:
        """Return the first run number that can no longer change the result."""
        return self._limit if self.open_end is None else min(self._limit, self.open_end)

    def error(self) -> DemiError | None:
        """Return the error that ended the search, unless enough violations were found before it."""
        failed = [block for block in self.blocks if block.error and block.done <= self._limit]
        found = self._found()
        if not failed or (len(found) >= self.keep and found[self.keep - 1].number < self._limit):
            return None
        return min(failed, key=lambda block: block.done).error

    def result(self, *, interrupted: bool, timed_out: bool) -> HuntResult:
        """Return the result of the runs up to the first gap, which an interrupt may have left."""
        result = self._up_to(self._counted_runs(), interrupted, timed_out)
        is_settled = result.runs == self.open_end
        return replace(result, unsettled=tuple(self._failures), is_settled=is_settled)

    def settled(self) -> HuntResult:
        """Return the result of the runs up to the first gap, in a form from which a search can resume."""
        end = self._counted_runs()
        refused = {number for number, _ in self._refused()}
        while end - 1 in refused:  # so that a row of them is seen whole
            end -= 1
        return self._up_to(end, False, False)

    def _counted_runs(self) -> int:
        """Return the number of runs in the result. Further runs that have changed nothing are left out."""
        found = self._found()[self.keep - 1 : self.keep]
        return min(self._made, self.limit(), *(run.number + 1 for run in found))

    def _up_to(self, limit: int, interrupted: bool, timed_out: bool) -> HuntResult:
        """Return the result of the runs below `limit`, all of which have been made."""
        early = interrupted or timed_out  # then what was found beyond a gap is kept as well
        kept = [f for f in self._found() if early or f.number < limit]
        others: dict[str, int] = {}
        seen = sorted(other for block in self.blocks for other in block.others)
        for name in [name for number, name in seen if number < limit]:
            others[name] = others.get(name, 0) + 1
        steps = sum(sum(block.sizes[: max(0, limit - block.first)]) for block in self.blocks)
        ends = Counter(
            end.value
            for block in self.blocks
            for end in block.ends[: max(0, limit - block.first)]
            if end is not None
        )
        begun = [block.unfinished for block in self.blocks if block.unfinished is not None]
        activity = begun[0] if begun and not limit else self._activity(limit)
        told = {
            text
            for block in self.blocks
            for number, text in block.notices
            if number < limit or (number == block.done and block.error)
        }
        work, share = self.count_work(limit)
        later = HuntResult(
            limit,
            steps,
            tuple(kept[: self.keep]),
            others,
            interrupted,
            timed_out,
            group_by_error([pair for pair in self._refused() if pair[0] < limit]),
            0 < self._row == limit,
            notices=tuple(sorted(told)),
            ends=dict(sorted(ends.items())),
            activity=activity,
            advisories=self._advisories(limit),
            reach=self._reach.up_to(limit),
            work=work,
            share=share,
            control=self.control,
        )
        return join_results(self._before, later) if self._before.runs else later

    def _advisories(self, limit: int) -> tuple[Advisory, ...]:
        """Return the advisories of the runs below a limit."""
        return merge_advisories(
            Advisory(first, sum(number < limit for number in numbers))
            for block in self.blocks
            for first, numbers in block.advisories.values()
            if first.number < limit
        )

    def _activity(self, limit: int) -> Exercise:
        """Return the record of the runs below `limit`."""
        seen = [pair for block in self.blocks for pair in block.activity if pair[0] < limit]
        record = merge_exercises(activity for _, activity in sorted(seen, key=_number))
        ends = {end for block in self.blocks for end in block.ends[: max(0, limit - block.first)]}
        tried = (name for block in self.blocks for run, name in block.tactics if run < limit)
        record.tactics = dict(sorted(Counter(tried).items()))
        if ends == {ExitReason.STEPS}:
            # Runs may outlast a default limit, but not a chosen one. Advice must not shorten them.
            sizes = (
                size for block in self.blocks for size in block.sizes[: max(0, limit - block.first)]
            )
            record.step_limit = max([self._step_limit, *sizes])
        return record

    def _refused(self) -> list[tuple[int, DemiError]]:
        """Return the number and error of each run that broke the runtime's rules, in order."""
        return sorted((r for b in self.blocks for r in b.refused), key=lambda pair: pair[0])

    def _found(self) -> list[FoundRun]:
        """Return the violating runs in order; only the first of each group if one of each is wanted."""
        found = sorted(
            (f for b in self._blocks_with_found for f in b.found), key=lambda f: f.number
        )
        found = [replace(run, draft=self.drafts.get(run.id)) for run in found]
        found = [*self._before.found, *found]
        if self.further_runs and found:
            soon = [run for run in found if run.number <= found[0].number + self.further_runs]
            found = [*filter(_is_certain, soon)] or found
        if not self._each:
            return found
        first: dict[str, FoundRun] = {}
        for found_run in found:
            first.setdefault(found_run.violation.group, found_run)
        return list(first.values())


def _number(pair: tuple[int, Exercise]) -> int:
    """Return the run number of a pair, as a sort key."""
    return pair[0]


def row_end(numbers: list[int]) -> int:
    """Return the run number after the first `REFUSED_MAX` consecutive numbers, or 0 if there are none."""
    length = 0
    for index, number in enumerate(numbers):
        length = length + 1 if index and numbers[index - 1] == number - 1 else 1
        if length >= REFUSED_MAX:
            return number + 1
    return 0


def join_results(before: HuntResult, later: HuntResult) -> HuntResult:
    """Combine the results from before and after a search was resumed. `later` has the violations of both."""

    def add_counts(counts: dict[str, int], other: dict[str, int]) -> dict[str, int]:
        """Return the sum of two dictionaries of counts, sorted by key."""
        return dict(sorted((Counter(counts) + Counter(other)).items()))

    activity = merge_exercises([before.activity, later.activity])
    if {*before.ends, *later.ends} != {ExitReason.STEPS.value}:
        activity.step_limit = 0
    return replace(
        later,
        steps=before.steps + later.steps,
        others=add_counts(before.others, later.others),
        refused=merge_refused([*before.refused, *later.refused]),
        notices=tuple(sorted({*before.notices, *later.notices})),
        ends=add_counts(before.ends, later.ends),
        advisories=merge_advisories([*before.advisories, *later.advisories]),
        activity=activity,
    )


def group_by_error(refused: list[tuple[int, DemiError]]) -> tuple[RefusedRuns, ...]:
    """Group failed runs by the type and location of their error, in the order of first occurrence."""
    return merge_refused(RefusedRuns(error, 1, number) for number, error in refused)


def merge_refused(parts: Iterable[RefusedRuns]) -> tuple[RefusedRuns, ...]:
    """Combine the groups whose errors have the same type and location."""
    groups: dict[tuple[str, str], RefusedRuns] = {}
    for part in parts:
        key = part.error.kind, part.error.where
        groups[key] = groups[key].joined(part) if key in groups else part
    return tuple(groups.values())
