"""Run a prepared search from its first notice to its verdict.

`run_hunt` is what the command line, `demi.fuzz` and `@demi.test` all call. The dashboard and the MCP
server start the command line as a process, and read the same events as JSON lines.
"""

from __future__ import annotations

import time
from collections.abc import Mapping
from contextlib import AbstractContextManager
from dataclasses import replace
from functools import partial
from math import inf
from pathlib import Path
from typing import TYPE_CHECKING

from demi.core.atomic_write import remove
from demi.core.errors import ContractError, DemiError
from demi.core.exercise import ANY_PASS, HINT_ADD_INVARIANT, LOOK_RUNS, Exercise, Gap, Inconclusive
from demi.core.formatting import plural
from demi.core.target import EPISODES
from demi.core.world import SupportsPrograms, supports
from demi.engine.clusters.triage import Triage
from demi.engine.drivers import driver_for
from demi.engine.events import (
    AdvisoryReported,
    FindingReported,
    HuntEvent,
    HuntStarted,
    KnownFindingSkipped,
    Listener,
    Notice,
    ignore_event,
)
from demi.engine.hunt_store import HuntStore
from demi.engine.loading.budget import OPEN_SEARCH_SECONDS, Budget, Limit
from demi.engine.loading.project import load_entry_point
from demi.engine.loading.settings import RANDOM
from demi.engine.prepare import HuntJob, PreparedHunt, worker_count
from demi.engine.searching.findings import (
    note_ran_code,
    process_violation,
    save_and_enter,
    save_violation,
)
from demi.engine.searching.guarantee_table import (
    list_open_rows,
    may_runs_close,
    tabulate_guarantees,
)
from demi.engine.searching.search import HuntFinished, hunt
from demi.engine.time_limit import TimeLimit, count_overtime_seconds, limiting_time
from demi.engine.verdict import Decision, HuntVerdict, decide
from demi.fuzzer.completion import lacks_invariant
from demi.fuzzer.plan import covering_seed
from demi.fuzzer.run import drain_events
from demi.fuzzer.warm_up import SHARING_SEEDS, CostlyStart
from demi.interpose.notices import list_exposure, take_notices

if TYPE_CHECKING:
    from demi.fuzzer.results import HuntResult

MAX_DISTINCT_VIOLATIONS = 100
"""The number of fingerprints that a search with `--each` collects."""
MAX_ODD_SHARE = 0.1
"""If more of the runs end in an error, the others may be no fair sample."""
NO_INVARIANT = f"the target has no invariant, so only a crash can be detected: {HINT_ADD_INVARIANT}"


def run_hunt(prepared: PreparedHunt, listener: Listener = ignore_event) -> HuntFinished:
    """Search, pass every event to `listener`, and return the result. The caller closes the subject.

    Raise the DemiError that ends a search before it has found anything. Later errors are in the
    result, so that the findings are not lost.
    """
    may_change_seeds = prepared.settings.seed == RANDOM and not prepared.mode.resume
    try:
        return _run_hunt(prepared, listener, may_change_seeds)
    except CostlyStart as reason:
        listener(Notice(f"{reason.what}, so the search begins again with seeds that share it"))
    # The first half of these seeds leaves room for the runs.
    seed = SHARING_SEEDS[prepared.plan.seed % (len(SHARING_SEEDS) // 2)]
    seed = covering_seed(prepared.plan.profile, prepared.subject.world.names, seed)
    plan = replace(prepared.plan, seed=seed)
    mode = replace(prepared.mode, retry_old_failures=False)
    return _run_hunt(replace(prepared, plan=plan, mode=mode), listener, False)


def _run_hunt(prepared: PreparedHunt, listener: Listener, may_change_seeds: bool) -> HuntFinished:
    """Make one attempt of `run_hunt`."""
    mode = prepared.mode
    settings = prepared.settings
    store = HuntStore(prepared, "fuzz", listener)
    is_cluster = prepared.plan.strategy == EPISODES
    can_compare = is_cluster and store.ledger.folder is not None and not mode.in_memory
    plan = replace(
        prepared.plan,
        known=store.ledger.baseline.identities,
        measures_reach=mode.measures_reach and can_measure(prepared),
        streams_failures=can_compare and prepared.plan.each,
    )
    prepared = replace(prepared, plan=plan)
    triage = Triage(prepared, store) if can_compare and (mode.new_only or plan.each) else None
    saved: HuntResult | str = ""
    if mode.resume:
        seed, saved = store.load_checkpoint(None if settings.seed == RANDOM else settings.seed)
        prepared = replace(prepared, plan=replace(prepared.plan, seed=seed))
    listener(HuntStarted(prepared))
    for text in *take_notices(prepared.subject.world), *list_exposure(prepared.subject.world):
        listener(Notice(text))
    for text in driver_for(prepared.loaded.target).describe_plan(prepared.config):
        listener(Notice(text))
    if lacks_invariant(prepared.subject, prepared.plan.wanted):
        listener(Notice(NO_INVARIANT))
    before = None if isinstance(saved, str) else saved
    if before is not None:
        text = f"continuing after {plural(before.runs, 'run')}"
        listener(Notice(text, "resumed", data={"runs": before.runs}))
    elif mode.resume:
        listener(Notice(str(saved), "resumed", data={"runs": 0}))
    existing_files = set(Path(settings.out).glob("*")) if mode.new_only or triage else set()

    def handle(event: HuntEvent) -> None:
        """Pass an event to the listener, and delete the new trace files of an already known finding."""
        listener(event)
        if isinstance(event, FindingReported | AdvisoryReported) and event.finding is not None:
            note_ran_code(prepared, store, event.finding)
        if isinstance(event, KnownFindingSkipped) and not event.finding.may_be_another_bug:
            for file in {event.finding.original_path, event.finding.path} - existing_files:
                if file != event.match.finding.trace:
                    remove(file)

    events = hunt(
        replace(make_job(prepared), may_change_seeds=may_change_seeds),
        partial(process_violation, prepared, store, listener, triage=triage),
        save=(lambda trace: Path()) if mode.in_memory else partial(save_and_enter, prepared, store),
        save_unconfirmed=None if mode.in_memory else partial(save_violation, settings),
        triage=triage,
        memory=store,
        retry=mode.retry_old_failures,
        before=before,
        listener=listener,
    )
    with _limiting_time(prepared) as limit:
        finished = drain_events(events, handle)
    if limit.has_interrupted:
        result = replace(finished.result, interrupted=False, timed_out=True)
        finished = replace(finished, result=result)
    for text in store.ledger.baseline_advice():
        listener(Notice(text, is_warning=True))
    if finished.job.plan.profile.steady_clients is not None:
        finished = _with_table(finished)
        store.save_guarantees(finished.guarantees)
    if finished.errors:
        return finished
    return replace(finished, is_resumable=store.finish(finished.result, verdict_of(finished)))


def _limiting_time(prepared: PreparedHunt) -> AbstractContextManager[TimeLimit]:
    """Return the limit that the runs of a search share with its minimizations."""
    # A library call minimizes without a limit, and must not send signals to its caller's process.
    seconds = 0.0 if prepared.mode.in_memory else prepared.settings.max_time
    if prepared.has_real_servers or not seconds:
        return limiting_time(seconds)
    # Other runs are recorded within moments, so the overtime is left for minimizing.
    return limiting_time(seconds + count_overtime_seconds(seconds), interrupts=False)


def _with_table(finished: HuntFinished) -> HuntFinished:
    gap = _find_gap_of_rows(finished.result)
    rows = tabulate_guarantees(finished, gap)
    return replace(finished, guarantees=rows, open_rows=list_open_rows(finished, rows, gap))


def _find_gap_of_rows(result: HuntResult) -> Inconclusive | None:
    """A possible violation has its own row, and takes nothing from the others."""
    record = result.activity
    record = replace(record, unexcused=("", ""), excused_failures=record.failure_names)
    return decide_result(replace(result, activity=record)).gap


def is_settled(job: HuntJob, result: HuntResult) -> bool:
    """Return whether the runs so far have tested all that further ones are known to be able to."""
    gap = _find_gap_of_rows(result)
    if gap is not None and may_runs_close(gap, result.runs):
        return False
    if ANY_PASS in result.activity.open_goals and result.runs < LOOK_RUNS:
        return False  # Runs without the faults that need an assumption may pass.
    # The search waits for its control anyway, and more runs cannot change the result of that.
    return not _with_table(HuntFinished(job, result, 0.0, has_complete_evidence=True)).open_rows


def can_measure(prepared: PreparedHunt) -> bool:
    """Return whether a search is that of a cluster or of controllers that run as processes, whose lines can
    be measured.
    """
    world = prepared.subject.world
    is_cluster = world.capabilities.how == "processes" and prepared.plan.strategy == EPISODES
    return is_cluster or supports(world, SupportsPrograms)


def settings_beyond(prepared: PreparedHunt, finished: HuntFinished) -> Mapping[str, object]:
    """Return the target's settings for a second search, past the violation that has ended this one.

    They are empty if there are none, or if the user has asked for that violation.
    """
    result = finished.result
    if not finished.findings or finished.errors or result.interrupted or prepared.plan.wanted:
        return {}
    return prepared.loaded.target.beyond(prepared.config, finished.findings[0].violation)


def run_beyond(prepared: PreparedHunt, first: HuntFinished, listener: Listener) -> HuntFinished:
    """Run the second search in the time that the first has left, and add its findings to that one's."""
    settings = prepared.settings
    if settings.max_time:
        settings = replace(settings, max_time=settings.max_time - first.seconds)
    try:
        second = run_hunt(replace(prepared, settings=settings), listener)
    except DemiError as error:  # It must not hide what has been found.
        listener(Notice(f"the search beyond the violation has failed: {error}", is_warning=True))
        return first
    if not second.findings:
        text = f"nothing else was found in {plural(second.result.runs, 'run')}"
        gap = decide_result(second.result).gap
        listener(Notice(f"{text}, but {gap.why}" if gap else text, "beyond"))
    return replace(
        first,
        result=replace(first.result, found=(*first.result.found, *second.result.found)),
        seconds=first.seconds + second.seconds,
        findings=(*first.findings, *second.findings),
        errors=second.errors,
    )


def make_job(prepared: PreparedHunt) -> HuntJob:
    """Return the parameters of the search loop for a prepared search."""
    settings = prepared.settings
    plan = prepared.plan
    mode = prepared.mode
    keep = settings.max_violations
    if plan.each:
        keep = max(keep, MAX_DISTINCT_VIOLATIONS)
    cluster = None
    if settings.on:
        connect = load_entry_point("demi.engines", "hunt")
        cluster = partial(connect, settings.on, prepared.loaded, prepared.subject, keep=keep)
    return HuntJob(
        prepared.subject,
        plan,
        settings.runs,
        settings.max_time,
        keep,
        worker_count(settings),
        inline=mode.in_memory,
        minimize=settings.minimize,
        new_only=mode.new_only,
        counts_coverage=mode.counts_coverage,
        saves_checkpoints=mode.saves_checkpoints,
        stop_if_inconclusive=not (settings.max_time or mode.in_memory),
        cluster=cluster,
        is_budget_open=Budget.of(settings).is_open,
        earliest_end=time.monotonic() + OPEN_SEARCH_SECONDS if prepared.ends_by_itself else inf,
        is_settled=is_settled if prepared.ends_by_itself else None,
        began=mode.began if driver_for(prepared.subject.target).start_counts_toward_time else None,
    )


def verdict_of(finished: HuntFinished) -> HuntVerdict:
    """Return the verdict of a finished search."""
    if finished.returned and not finished.result.interrupted:
        return HuntVerdict.VIOLATED
    return decide_result(finished.result).verdict


def decide_result(result: HuntResult) -> Decision:
    """Return the verdict for the runs of a search."""
    # The record counts a sample of all runs, also of those that could not have shown what was sought.
    runs = eligible_runs(result)
    breaks_rules = any(isinstance(group.error, ContractError) for group in result.refused)
    decision = decide(
        result.found,
        result.activity if runs > 0 else Exercise(),
        is_interrupted=result.interrupted,
        has_errors=result.runs > 0 and breaks_rules and not result.excuses_refusals,
    )
    has_many_odd_runs = result.gave_up or result.lost > max(1, MAX_ODD_SHARE * result.runs)
    if decision.verdict is HuntVerdict.NOT_FOUND and has_many_odd_runs:
        why = f"{result.lost} of them ended in an error"
        gap = Inconclusive(why, "repeat one by its seed, and remove its cause", Gap.UNCHECKED)
        return Decision(HuntVerdict.NOTHING_TESTED, gap)
    return decision


def limit_of(finished: HuntFinished) -> Limit:
    """Return what has ended a search."""
    result = finished.result
    if result.interrupted:
        return Limit.INTERRUPT
    if len(result.found) >= finished.job.keep or finished.too_many_known:
        return Limit.FINDING
    if result.timed_out:
        return Limit.TIME
    if result.runs >= finished.job.runs:
        return Limit.RUNS
    if result.is_settled:
        return Limit.SETTLED
    return Limit.ERROR if result.gave_up or finished.errors else Limit.COMPLETE


def eligible_runs(result: HuntResult) -> int:
    """Count the runs that did not end early in an error or in a violation that was not wanted."""
    unended = result.runs - sum(result.others.values()) - result.lost
    # The run of a workload may show several violations, and so be subtracted several times.
    return max(unended, result.activity.passed_runs, *result.activity.guarantees_held.values())
