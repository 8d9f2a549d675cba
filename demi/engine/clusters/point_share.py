"""Give the fault points a share of `demi fuzz`: the survey and the trials of `demi explore`, in its order.

Only the faults that the target declares are tried. The share ends when all trials are made.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from dataclasses import replace

from demi.core.branching import keep_few_checkpoints
from demi.core.errors import DemiError, DivergenceError
from demi.core.exercise import Exercise
from demi.core.target import EPISODES
from demi.engine.clusters.points import PointSearch, record_cause, record_unconfirmed_cause
from demi.engine.prepare import HuntJob
from demi.fuzzer.clusters.points.causes import Cause
from demi.fuzzer.clusters.points.survey import Survey, list_declared
from demi.fuzzer.clusters.points.trial import PointResult, SurveyTask, TrialTask, perform, record_of
from demi.fuzzer.plan import counts
from demi.fuzzer.results import Block, FoundRun, ShareState
from demi.fuzzer.run import add_violation
from demi.fuzzer.share import Share, TaskRelay, Turn
from demi.scheduler.execute import Subject
from demi.scheduler.outcome import ExitReason

SHARE = 0.2
"""The points get so much for each unit of work in ordinary runs, which is a sixth of the whole."""
MAX_SHARE = 0.3
"""The survey is given up when it takes them beyond this, which is below a quarter of the whole. The next one
waits until it can have twice as much. The trials wait until the share has paid for all surveys."""
SURVEY_CALL_COST = 2
"""A call of the survey counts so many times, since it is stopped and its stack may be read."""
TRIAL_START_RUNS = 0.25
"""Restoring a checkpoint and starting programs take few calls, so a trial also pays for this part of a mean
run. Both costs were measured on `examples/etcd_cluster.py` and on a small store in Python."""


def make_share(job: HuntJob) -> Share | None:
    """Return the share of the fault points, or None if the search has none."""
    plan = job.plan
    world = job.subject.world
    if plan.strategy != EPISODES or plan.profile.only_scenario or not plan.profile.steady_clients:
        return None
    survey = Survey(list_declared(plan.profile, world.names))
    clients = plan.profile.steady_clients
    if not (
        any(map(survey.may_kill, clients.servers))
        or any(map(survey.declared.get, clients.possible_workers))
    ):
        return None
    relay = TaskRelay(perform_between_runs)
    return Share(relay, _PointTurns(job, relay).take)


def perform_between_runs(subject: Subject, task: SurveyTask | TrialTask) -> object:
    """Survey or try fault points in a worker of `demi fuzz`, with few checkpoints to save memory."""
    keep_few_checkpoints(subject.world)
    return perform(subject, task)


class _PointTurns:
    """Workers may be ahead with further trials. A turn takes over only those that it can pay for."""

    def __init__(self, job: HuntJob, relay: TaskRelay) -> None:
        self._job = job
        self._relay = relay
        self._search = PointSearch(job.plan.seed)
        self._surveying: Iterator[None] | None = None
        self._trying = self._search.make_trials(relay)

    def take(self, number: int, work: int, state: ShareState) -> Turn:
        """Make trials until the share is spent, or one has a new cause."""
        search = self._search
        earlier = state
        allowed = SHARE * work
        block = Block(number, number + 1, number + 1, sizes=[0], ends=[ExitReason.STRATEGY])
        available = int(MAX_SHARE * work) - state.spent
        if state.is_over or available <= state.needed:
            return None
        if search.survey is None:
            state = yield from self._make_survey(state, available, block)
        cause = None
        while search.survey is not None and not (cause or state.is_over):
            if state.survey_findings < len(own := search.list_survey_causes()):
                cause = own[state.survey_findings]
                state = replace(state, survey_findings=state.survey_findings + 1)
            elif state.trials == len(search.trials):
                state = replace(state, is_over=True)
            elif state.spent < allowed:
                state, cause = yield from self._take_trial(state, work / number, block)
            else:
                break
        if cause is not None:
            self._add_finding(cause, block)
        block.share = state
        return block if state != earlier else None

    def _make_survey(
        self, state: ShareState, available: int, block: Block
    ) -> Generator[None, None, ShareState]:
        """Make the survey if it is affordable. A resumed search has paid for it already."""
        search = self._search
        max_calls = 0 if state.has_survey else max(1, available // SURVEY_CALL_COST)
        self._surveying = self._surveying or search.make_survey(self._relay, max_calls)
        try:
            for _ in self._surveying:  # Unlike `yield from`, this lets it outlast the turn.
                yield
        except DemiError as error:
            block.notices.append((block.first, f"no fault point is tried: {error.what}"))
            return replace(state, is_over=True)
        self._surveying = None
        if search.survey is None:
            return replace(state, spent=state.spent + available, needed=2 * available)
        search.select(lambda trial: not trial.point.assumed)
        search.results += [PointResult()] * min(state.trials, len(search.trials))
        cost = 0 if state.has_survey else SURVEY_CALL_COST * search.survey.calls
        return replace(
            state,
            spent=state.spent + cost,
            needed=0,
            has_survey=True,
            trials=len(search.results),
            listed=len(search.trials),
        )

    def _take_trial(
        self, state: ShareState, run_work: float, block: Block
    ) -> Generator[None, None, tuple[ShareState, Cause | None]]:
        """Wait for the next trial and pay for it. Return its cause too, if that is new."""
        search = self._search
        relay = self._relay
        while len(search.results) <= state.trials:
            tasks = len(relay.tasks)
            has_answers = bool(relay.arrived)
            next(self._trying, None)
            if not has_answers and 0 < tasks == len(relay.tasks):
                yield
        trial = search.trials[state.trials]
        result = search.results[state.trials]
        block.sizes[0] += result.steps
        if unjudged := record_of(result, search.task_of(trial)).unjudged:
            block.activity.append((block.first, Exercise(unjudged=unjudged)))
        # The survey's run is repeated once, to leave the checkpoints.
        catching_up = max(0, result.calls_before - state.furthest)
        state = replace(
            state,
            spent=state.spent + catching_up + result.calls + int(TRIAL_START_RUNS * run_work),
            furthest=state.furthest + catching_up,
            trials=state.trials + 1,
            unjudged=state.unjudged + 1 if result.flaw else state.unjudged,
        )
        return state, next((one for one in search.causes if one.task.trial == trial), None)

    def _add_finding(self, cause: Cause, block: Block) -> None:
        plan = self._job.plan
        number = block.first
        subject = self._job.subject
        try:
            try:
                trace = record_cause(subject, cause, locate=not self._job.minimize)
            except DivergenceError:
                trace = record_unconfirmed_cause(subject, cause)
        except DemiError as error:
            block.refused.append((number, error))
            record = Exercise(unconfirmed={cause.violation.fingerprint: error.what})
            block.activity.append((number, record))
            return
        assert trace.violation is not None
        found = FoundRun(number, plan.seed, trace.violation, len(trace), trace, is_of_turn=True)
        is_wanted = counts(plan, trace.violation) and len(trace) >= plan.events_min
        add_violation(block, plan, found, wanted=is_wanted)
        block.ends = [ExitReason.VIOLATION]
        if is_wanted and cause.needs_point:
            facts = filter(None, (cause.describe_controls(), cause.describe_second_start()))
            block.notices.append((number, "; ".join([str(cause.task.trial), *facts])))
