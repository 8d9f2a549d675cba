"""`demi explore` on a replicated target: kill each server, and fail a call, at each disk operation."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path

from demi.console.messages import notice
from demi.console.points import PointSummary, cause_message, describe_progress, explain_nothing
from demi.console.session import CommandSession
from demi.console.violation import keep_and_show
from demi.console.writer import Line
from demi.core.atomic_write import remove
from demi.core.errors import DivergenceError, EngineGone
from demi.core.exercise import Exercise
from demi.core.invariant import worst_first
from demi.dpor.tally import SearchEnd
from demi.engine.explore import Procedure, list_versions
from demi.engine.loader import LoadedTarget
from demi.engine.points import PointSearch, Pool, record_cause, start_workers
from demi.engine.project import load_entry_point
from demi.engine.settings import Settings
from demi.engine.status import ProgressStats
from demi.fuzzer.points.causes import Cause
from demi.scheduler.execute import Subject

_ONE_SERVER_FIRST = (
    "try one server alone first: its trials are faster, and no peer hides what it loses"
)


def explore_points(
    session: CommandSession,
    loaded: LoadedTarget,
    subject: Subject,
    settings: Settings,
    procedure: Procedure,
    options: Sequence[str],
    *,
    resume: Path | None,
    require_complete: bool,
    full_screen: bool,
) -> int | None:
    """Search, report the findings and the summary, and return the exit code.

    Return None if the target works, but has no fault points.
    """
    name, clients = loaded.target.name, loaded.target.profile(subject.config).steady_clients
    assert clients is not None
    if len(clients.servers) > 1:
        session.writer.note(notice("hint", _ONE_SERVER_FIRST))
    search, began = PointSearch(settings.seed, procedure.checkpoint), time.monotonic()
    stop, errors = SearchEnd.DONE, list[Exception]()
    if procedure.cluster:
        pool = load_entry_point("demi.engines", "explore")(procedure.cluster, loaded, subject, None)
    else:
        pool = start_workers(subject, procedure.workers)
    try:
        with pool:
            stop = _search(session, f"explore {name}", search, pool, procedure, full_screen)
    except KeyboardInterrupt:
        stop = SearchEnd.INTERRUPTED
    except EngineGone as error:
        errors.append(error)
    is_interrupted = stop is SearchEnd.INTERRUPTED
    if search.survey and not (search.trials or search.survey.left_out or is_interrupted):
        why = explain_nothing(search, clients.servers)
        session.writer.emit(notice("points", f"none, so orders are explored instead: {why}"))
        return None
    seconds, rest = time.monotonic() - began, None
    if search.trials and not search.is_finished:
        rest = resume or Path(settings.out) / f"{name}.rest.json"
        search.save(
            rest, list_versions(loaded.target, subject.config), subject.world.capabilities.machine
        )
    # All minimizations together get as long as the search had.
    share = procedure.seconds / max(1, len(search.causes))
    settings = replace(settings, max_time=share, minimize=settings.minimize and not is_interrupted)
    failures: list[Cause] = []
    for cause in sorted(search.causes, key=lambda one: worst_first(one.violation)):
        try:
            with session.progress() as line:
                line.update(f"recording {cause.violation.fingerprint}")
                trace = record_cause(subject, cause, locate=not settings.minimize)
            if keep_and_show(
                session, loaded, subject, settings, trace, "explore", cause_message(cause)
            ):
                failures.append(cause)
        except DivergenceError as error:  # The other findings are still reported.
            errors.append(error)
    if errors:
        raise errors[0]
    if resume is not None and search.is_finished and not is_interrupted:
        remove(resume)
    may_pass = search.results and not (failures or is_interrupted)
    record = _weigh_evidence(session, search, subject) if may_pass else Exercise()
    report = PointSummary(
        search,
        name,
        (loaded.spec, *options),
        clients.servers,
        failures,
        rest,
        seconds,
        stop,
        require_complete,
        record,
    )
    session.writer.emit(report.message())
    return int(report.decision.exit_code)


def _weigh_evidence(session: CommandSession, search: PointSearch, subject: Subject) -> Exercise:
    with session.progress() as line:
        line.update("making the control run")
        return search.weigh_evidence(subject)


def _search(
    session: CommandSession,
    title: str,
    search: PointSearch,
    pool: Pool,
    procedure: Procedure,
    full_screen: bool,
) -> SearchEnd:
    """Search with a progress display until all trials are made or a limit is reached, and return which."""

    def work() -> Iterator[None]:
        yield from search.make_survey(pool)
        search.select()
        resumed = len(search.results)
        for _ in search.make_trials(pool):
            if 0 < procedure.max_executions <= len(search.results) - resumed:
                return
            yield

    shown = 0
    with session.search_progress(title, full_screen) as line:
        for _ in work():
            for cause in search.causes[shown:]:
                where = f": {cause.task.trial}" if cause.needs_point else ""
                line.remark(Line("seen", f"{cause.violation.fingerprint}{where}", "warn"))
            shown = len(search.causes)
            counts, goals = {"trials": len(search.results)}, {"trials": len(search.trials)}
            line.publish(ProgressStats(line.elapsed, counts, goals, ("trials",)))
            line.update(f"{title}  {describe_progress(search)}  {line.elapsed:.0f} s")
            if 0 < procedure.seconds < line.elapsed:
                return SearchEnd.SECONDS
    return SearchEnd.DONE if search.is_finished else SearchEnd.EXECUTIONS
