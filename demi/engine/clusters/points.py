"""Make the survey and the trials of a target's fault points in workers.

Results are taken in the order of the trials, so the findings are the same for any number of workers.
"""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial

import msgspec

from demi.core.errors import DemiError, DivergenceError, TargetError, UsageError
from demi.core.exercise import Exercise
from demi.core.real_time import SLOWDOWN
from demi.engine.clusters.idle_code import with_caller_lines
from demi.fuzzer.clusters.points.causes import Cause
from demi.fuzzer.clusters.points.point_trial import PointTrial
from demi.fuzzer.clusters.points.selection import list_trials
from demi.fuzzer.clusters.points.survey import Survey
from demi.fuzzer.clusters.points.trial import (
    MISSED,
    PointResult,
    SurveyTask,
    TrialTask,
    perform,
    record_of,
    record_trial,
)
from demi.fuzzer.unconfirmed import mark_unconfirmed
from demi.scheduler.execute import Subject, usual_causes
from demi.scheduler.workers import Killed, TaskEngine, Workers
from demi.trace.clusters.failure_name import with_handlers
from demi.trace.model import Trace

TICK_SECONDS = 0.2
TRIAL_SECONDS = 60.0 * SLOWDOWN
TRIAL_SURVEYS = 2
"""A run is given up after so long, plus so many times as long as the survey has taken."""

Pool = TaskEngine[SurveyTask | TrialTask, Survey | PointResult | DemiError | None]


class SavedSearch(msgspec.Struct):
    """The progress of a search. `points` is a digest of its trials, whose first ones have `results`."""

    points: str = ""
    results: list[PointResult] = []


def start_workers(subject: Subject, count: int) -> Pool:
    """Return local workers. Even a single one is a process, so that a time limit can end any step."""
    return Workers(count, lambda: partial(perform, Subject(subject.target, subject.config)))


class PointSearch:
    """One search. Its generators yield several times a second, and their caller may stop at any of these.

    Attributes:
        survey: None until it is complete.
        results: Those of the first trials.
        unexamined: The failing trials that are not among them yet.
    """

    def __init__(self, seed: int, saved: SavedSearch | None = None) -> None:
        self.seed = seed
        self._saved = saved or SavedSearch()
        self.survey: Survey | None = None
        self.trials: list[PointTrial] = []
        self.results: list[PointResult] = []
        self.causes: list[Cause] = []
        self.unexamined: dict[PointTrial | None, PointResult] = {}

    def make_survey(self, pool: Pool, max_calls: int = 0) -> Iterator[None]:
        """Set `survey`, unless that takes more than a positive `max_calls` system calls."""
        pool.submit(SurveyTask(self.seed, max_calls))
        while not (answers := pool.answers(TICK_SECONDS)):
            yield
        ((_, survey),) = answers
        if isinstance(survey, Killed):
            what = f"the process of the survey ended with {survey.text}"
            raise TargetError(what, remedy="check whether this machine runs out of memory")
        if isinstance(survey, DemiError):
            raise survey
        assert not isinstance(survey, PointResult)
        if survey is None:
            return
        self.survey = survey
        for failed in {one.violation.fingerprint: one for one in survey.failures[::-1]}.values():
            task = TrialTask(self.seed, failed.injections, None)
            self.causes.append(Cause(task, PointResult(failed.violation)))

    def list_survey_causes(self) -> list[Cause]:
        """Return the failures of the survey itself."""
        return [cause for cause in self.causes if cause.task.trial is None]

    def select(self, is_wanted: Callable[[PointTrial], bool] = lambda trial: True) -> None:
        """List the trials, and take over the saved results."""
        assert self.survey is not None
        self.trials = list_trials(self.survey, is_wanted)
        if not self._saved.points:
            return
        if self._saved.points != self._digest():
            raise UsageError(
                "the saved exploration has other fault points, so the target or its program has changed",
                where="--resume",
                remedy="name another file, or delete this one to start over",
            )
        self.adopt(self._saved.results)

    def adopt(self, results: Sequence[PointResult]) -> None:
        """Take over the results that an earlier search got for the first trials."""
        for result in results[: len(self.trials)]:
            self._accept(result)

    def make_trials(
        self, pool: Pool, is_over: Callable[[], bool] = lambda: False
    ) -> Iterator[None]:
        """Once `is_over`, no trial begins, but a failure that was seen still gets its verdict."""
        failed = self.unexamined
        failed.clear()
        arrived: dict[PointTrial | None, PointResult] = {}
        waiting = iter(self.trials[len(self.results) :])
        while len(self.results) < len(self.trials):
            current = self.trials[len(self.results)]
            if (result := arrived.pop(current, None)) is not None:
                if self._accept(result):
                    failed.pop(current, None)
                else:
                    pool.submit(self.task_of(current)._replace(examines=True))
                continue
            yield
            if (is_ending := is_over()) and not failed:
                return
            # The first kill of a worker measures the lease for all other trials.
            slots = 1 if current.is_request and not self.results else pool.slots
            while not is_ending and len(pool.tasks) < slots and (trial := next(waiting, None)):
                pool.submit(self.task_of(trial))
            for task, answer in pool.answers(TICK_SECONDS):
                assert isinstance(task, TrialTask) and isinstance(answer, PointResult | Killed)
                if isinstance(answer, Killed):
                    result = PointResult(flaw=f"its process ended with {answer.text}")
                else:
                    result = answer
                if task.trial in failed:
                    result = _choose_examined(failed[task.trial], result)
                if result.violation is not None:
                    failed[task.trial] = result
                arrived[task.trial] = result

    def task_of(self, trial: PointTrial) -> TrialTask:
        assert self.survey is not None
        seconds = TRIAL_SECONDS + TRIAL_SURVEYS * self.survey.seconds
        is_measured = trial.is_request and self.results and trial != self.trials[0]
        lease = self.results[0].lease_seconds if is_measured else 0.0
        return TrialTask(self.seed, self.survey.injections, trial, seconds, lease_seconds=lease)

    def _accept(self, result: PointResult) -> bool:
        """Add the result of the next trial, unless it is a new failure that must first be examined."""
        trial = self.trials[len(self.results)]
        if result.violation is not None:
            cause = next((one for one in self.causes if one.explains(trial, result)), None)
            if cause is None and not result.is_examined:
                return False
            if cause is None:
                task = self.task_of(trial)
                lease = result.lease_seconds or task.lease_seconds
                cause = Cause(
                    task._replace(control=result.failing_control, lease_seconds=lease), result
                )
                self.causes.append(cause)
            cause.trials.append(trial)
        self.results.append(result)
        return True

    @property
    def is_finished(self) -> bool:
        return self.survey is not None and len(self.results) == len(self.trials)

    def list_records(self) -> list[Exercise]:
        """Return what the survey and the trials so far have tested."""
        records = map(record_of, self.results, map(self.task_of, self.trials), strict=False)
        return [self.survey.record, *records] if self.survey else []

    def count_flaws(self) -> Counter[str]:
        """Return how many trials were not judged, for each reason."""
        return Counter(result.flaw for result in self.results if result.flaw)

    def count_points(self) -> int:
        return len({point for trial in self.trials for point in trial.covers})

    def count_tried_points(self) -> int:
        """Return how many points have had a judged trial with each kind of fault that fits them."""
        owed = {goal for trial in self.trials for goal in trial.list_goals()}
        for trial, result in zip(self.trials, self.results, strict=False):
            if not result.flaw:
                owed -= trial.list_goals()
        return self.count_points() - len({point for point, _ in owed})

    def _digest(self) -> str:
        return hashlib.blake2b(repr(self.trials).encode(), digest_size=8).hexdigest()

    def to_saved(self) -> SavedSearch:
        return SavedSearch(self._digest(), self.results) if self.results else self._saved


def _choose_examined(first: PointResult, examined: PointResult) -> PointResult:
    """Return the result of a trial that has failed, and was then repeated together with its controls."""
    is_unjudged = examined.flaw not in ("", MISSED)
    if examined.violation is not None or is_unjudged:
        return examined
    flaw = "no run was made, since a repetition of the trial passed"
    return replace(first, is_examined=True, control_flaw=flaw)


def record_unconfirmed_cause(subject: Subject, cause: Cause) -> Trace:
    """Return the trace of a cause for which `record_cause` has raised DivergenceError."""
    return mark_unconfirmed(record_trial(subject, cause.task), cause.violation)


def record_cause(subject: Subject, cause: Cause, *, locate: bool = False) -> Trace:
    """Return the trace of a cause. Raises DivergenceError unless it fails again from a cold start."""
    trace = record_trial(subject, cause.task, locate=locate, expected=cause.violation)
    expected = cause.violation.fingerprint
    if trace.violation is None or trace.violation.fingerprint != expected:
        raise DivergenceError(
            f"the run does not repeat: it showed {expected} only during the search",
            where=str(cause.task.trial or "the survey"),
            remedy=usual_causes(subject.world),
        )
    return with_caller_lines(subject, with_handlers(trace, cause.handlers))
