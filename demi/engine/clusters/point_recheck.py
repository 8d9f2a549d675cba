"""Decide whether a finding that needs a fault point is gone.

A fix adds, removes and reorders calls, so the recorded point alone shows little. A new survey finds today's
calls, and all that are near the recorded one or its neighbours get its effect. After an error, the kill
comes before each of the following changes in turn, since a kill by the clock can miss brief damage. A finding
at a request gets all faults at all requests of a job.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import takewhile

from demi.core.errors import DemiError
from demi.core.formatting import plural
from demi.core.invariant import worst_first
from demi.core.locations import WORKLOAD_CLIENT
from demi.core.same_failure import is_same_violation
from demi.engine.clusters.cluster_recheck import ClusterRecheck, Progress
from demi.engine.clusters.idle_code import find_idle_caller
from demi.engine.clusters.points import PointSearch, Pool, start_workers
from demi.engine.rechecking.recheck_progress import SavedProgress
from demi.engine.rechecking.recheck_request import RecheckRequest
from demi.faults import kinds
from demi.faults.clusters.points import KILL, AtDiskCall, AtRequest, FaultPoint
from demi.faults.recognize import kind_of_entry
from demi.fuzzer.clusters.control import weigh_chosen_runs
from demi.fuzzer.clusters.points.causes import Cause, is_same_error
from demi.fuzzer.clusters.points.point_trial import Group, PointTrial
from demi.fuzzer.clusters.points.survey import Survey
from demi.fuzzer.clusters.points.trial import PointResult, read_error, record_trial
from demi.history.clusters.calibration import Calibration
from demi.linux.disk_calls import pattern_of
from demi.scheduler.execute import Subject
from demi.trace.clusters.failure_name import handlers_of, name_failure
from demi.trace.model import Trace

LATER_CHANGES = *range(1, 9), 12, 16, 24, 32, 64
"""The changes of the disk after an error before which a recheck kills the server."""
_TRIALS = "trials"


@dataclass
class PointRecheck(ClusterRecheck):
    """`absent_call` is the recorded call, if the program no longer makes it in that phase. The first
    `recorded_trials` trials hit that call.
    """

    absent_call: str = ""
    recorded_trials: int = 0

    @property
    def suggests_fix(self) -> bool:
        return self.recorded_trials > 0 and self.passes >= self.recorded_trials

    def describe(self) -> str:
        if self.violation is not None or self.obstacle:
            return super().describe()
        text = f"it did not occur in {plural(self.passes, 'trial')} around its fault point"
        return f"{text}, but the time ran out before all were made" if self.has_timed_out else text

    def list_remarks(self) -> list[str]:
        absent = [f"the call `{self.absent_call}` no longer comes"] if self.absent_call else []
        return [*absent, *super().list_remarks()]


def recheck_point(
    recorded: Subject,
    trace: Trace,
    point: FaultPoint,
    request: RecheckRequest,
    progress: Progress,
    *,
    records_pass: bool,
) -> ClusterRecheck:
    """Make the trials around the fault point of a trace."""
    search = PointSearch(trace.header.seed)
    node = next(one.name.node for one in trace if kind_of_entry(one) in kinds.POINTS)
    result = PointRecheck(Calibration(), is_sample=request.variations > 0)
    with Subject(
        replace(recorded.target, is_recorded=False, shared_start=None), recorded.config
    ) as subject:
        saved = SavedProgress(subject, trace, request)
        result.discarded = saved.remark
        earlier = saved.get(_TRIALS, list[PointResult]) or []
        kept = len(earlier)
        with start_workers(subject, max(1, request.workers)) as pool:
            for _ in _search_around(search, pool, point, node, result, earlier):
                if any(_is_recorded_cause(trace, cause) for cause in search.causes):
                    break
                if len(search.results) > kept:
                    saved.put(_TRIALS, search.results)
                    kept = len(search.results)
                _count_passes(search, result, len(earlier))
                if not progress(result) and saved.may_stop:
                    result.has_timed_out = True
                    break
        if len(search.results) > kept:
            saved.put(_TRIALS, search.results)
        _count_passes(search, result, len(earlier))
        failing = _record_evidence(search, trace, result, request.known)
        if result.is_complete:
            result.obstacle = _find_gap(subject, search, trace)
        if search.count_flaws():  # They may be due to this machine.
            saved.put(_TRIALS, [*takewhile(lambda trial: not trial.flaw, search.results)])
        with suppress(DemiError):  # The verdict stands without the trace.
            if failing is not None:
                result.run = record_trial(subject, failing.task)
            elif records_pass and result.is_complete:
                result.run = record_trial(subject, search.task_of(search.trials[0]))
    return result


def _count_passes(search: PointSearch, result: PointRecheck, earlier: int) -> None:
    """`earlier` of the results are those of an earlier check."""
    has_passed = [not (trial.violation or trial.flaw) for trial in search.results]
    result.runs = len(has_passed)
    result.planned = len(search.trials)
    result.passes = sum(has_passed)
    if result.runs > earlier:
        result.work_left = (result.planned - result.runs) / (result.runs - earlier)
    if 0 < (recorded := result.recorded_trials) == sum(has_passed[:recorded]):
        trials = plural(recorded, "trial")
        result.early_answer = f"the call that failed before now passes {recorded} of {trials}"


def _find_gap(subject: Subject, search: PointSearch, trace: Trace) -> str:
    """Return why trials that have all been made do not show that a finding is gone, or ""."""
    assert search.survey is not None
    stacks = [visit.stack for visit in search.survey.visits]
    requests = *search.survey.requests, *search.survey.client_requests
    stacks += (visit.callers.stack for visit in requests)
    deed = "sent no request" if search.trials[0].is_request else "changed no file"
    if idle := find_idle_caller(subject, trace, stacks):
        return (
            f"{idle}, where the finding has its fault point, is still in the program but has {deed}"
            " in these runs; lower the threshold at which it runs, or delete it if it is unused"
        )
    gap = weigh_chosen_runs(subject, search.seed, search.list_records()).inconclusive
    return f"{gap.why}; {gap.remedy}" if gap else ""


def _list_calls(point: FaultPoint) -> set[str]:
    return {point.call, *map(pattern_of, (*point.before, *point.after))}


def _search_around(
    search: PointSearch,
    pool: Pool,
    point: FaultPoint,
    node: str,
    result: PointRecheck,
    earlier: Sequence[PointResult],
) -> Iterator[None]:
    try:
        yield from search.make_survey(pool)
    except DemiError as error:
        result.obstacle = error.what
        return
    survey = search.survey
    assert survey is not None
    if point.phase in survey.left_out or point.phase not in survey.phases:
        reason = survey.left_out.get(point.phase, "the target no longer gets there")
        result.obstacle = f"the finding needs {point.phase}, but {reason}"
        return
    if isinstance(point, AtRequest):
        _select_requests(search, point, node, result)
    else:
        _select_disk_calls(search, survey, point, result)
    search.adopt(earlier)
    yield from search.make_trials(pool)


def _select_requests(
    search: PointSearch, point: AtRequest, node: str, result: PointRecheck
) -> None:
    calls = point.call, *point.before[-1:], *point.after[:1]
    search.select(
        lambda one: one.is_request and (one.group is Group.JOB or one.point.call in calls)
    )
    # The client's own pause needs no fault, and has no place once its operation is a single request.
    is_of_client = node == WORKLOAD_CLIENT and bool(search.trials)
    if not is_of_client and all(trial.point.effect != point.effect for trial in search.trials):
        result.obstacle = (
            f"the target no longer has the fault by which {point.describe('a worker')}"
        )
        search.trials.clear()
    recorded = [at for at, one in enumerate(search.trials, 1) if one.point.call == point.call]
    result.recorded_trials = max(recorded, default=0)
    result.absent_call = point.call if search.trials and not recorded else ""


def _select_disk_calls(
    search: PointSearch, survey: Survey, point: AtDiskCall, result: PointRecheck
) -> None:
    calls = _list_calls(point)

    def has_effect(trial: PointTrial) -> bool:
        return not trial.is_request and trial.is_kill == (point.effect == KILL)

    def is_near(trial: PointTrial) -> bool:
        is_alike = has_effect(trial) and trial.point.phase == point.phase
        return is_alike and not calls.isdisjoint(_list_calls(trial.point))

    if any((one.phase, one.call.pattern) == (point.phase, point.call) for one in survey.visits):
        search.select(is_near)
    else:  # Its work may have moved anywhere.
        result.absent_call = point.call
        search.select(has_effect)
    if not search.trials:
        result.obstacle = "no server that may crash writes a file any more"
    alike = (one for one in search.trials if result.absent_call or one.point.call == point.call)
    search.trials += _list_later_kills([one for one in alike if one.point.phase == point.phase])
    search.trials.sort(key=lambda trial: (not is_near(trial), trial.point.call != point.call))
    result.recorded_trials = sum(
        is_near(trial) and trial.point.call == point.call for trial in search.trials
    )


def _list_later_kills(trials: Sequence[PointTrial]) -> list[PointTrial]:
    """Return the first error at each point once more for each of `LATER_CHANGES`."""
    firsts = {one.covers: one for one in reversed(trials) if not (one.is_kill or one.loses_power)}
    return [
        replace(trial, point=replace(trial.point, stops_early=False, stops_at_change=change))
        for change in LATER_CHANGES
        for trial in firsts.values()
        if isinstance(trial.point, AtDiskCall)
    ]


def _is_milder(trace: Trace, cause: Cause) -> bool:
    recorded = trace.violation
    return recorded is not None and worst_first(cause.violation) > worst_first(recorded)


def _is_recorded_cause(trace: Trace, cause: Cause) -> bool:
    if (recorded := trace.violation) is None:
        return True
    if not is_same_violation(recorded, cause.violation) or _is_milder(trace, cause):
        return False
    if cause.handlers and handlers_of(trace) not in ((), cause.handlers):
        return False
    return is_same_error(cause.result.error, read_error(recorded, trace.entries[-1].log))


def _record_evidence(
    search: PointSearch, trace: Trace, result: PointRecheck, known: Sequence[str]
) -> Cause | None:
    """Enter the evidence of a search in the result, and return the failure that decides it, if any."""
    for flaw, count in search.count_flaws().most_common(1):
        result.obstacle = f"{count} of {result.runs} trials do not count: {flaw}"

    def name_of(cause: Cause) -> str:
        return name_failure(cause.violation, cause.handlers)

    def rank(cause: Cause) -> tuple[bool, bool]:
        return not _is_recorded_cause(trace, cause), name_of(cause) in known

    for cause in sorted(search.causes, key=rank):
        violation = cause.violation
        is_same = _is_recorded_cause(trace, cause)
        if is_same or not _is_milder(trace, cause):
            result.violation, result.name, result.is_still = violation, name_of(cause), is_same
            result.where = (
                f"a run in which {cause.task.trial}"
                if cause.needs_point
                else "a run without a point"
            )
            return cause
        result.note_milder(violation)
    return None
