"""The files of a violation, and what a command says of it: its trace, its minimized trace, the next commands.

Not here: the hunt (`hunt.py`), minimizing (`shrink.py`), the texts (`messages.py`).
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from demi.console.hunt_store import HuntStore, finding_message
from demi.console.hunt_summary import MAY_DIFFER, only_if
from demi.console.minimize import OutOfTime, rated, shrink, target_words
from demi.console.session import CommandSession, PreparedHunt, trace_path
from demi.console.writer import Message
from demi.core.errors import DemiError
from demi.engine.drivers import driver_for
from demi.engine.hunt import MinimizedViolation
from demi.engine.settings import Settings
from demi.trace.codec import beside

if TYPE_CHECKING:
    from demi.engine.loader import LoadedTarget
    from demi.scheduler.execute import Subject
    from demi.trace.model import Trace


def keep(
    session: CommandSession, loaded: LoadedTarget, subject: Subject, settings: Settings, bug: str,
    trace: Trace,
    by: str,
) -> None:  # fmt: skip
    """Save a violating run that was not found by a hunt, and minimize and show it as a hunt does.

    by: the command that found it.
    """
    from demi.fuzzer.plan import FuzzPlan

    path = save_violating(settings, trace)
    plan = FuzzPlan(loaded.target.profile(subject.config), trace.header.strategy)
    job = PreparedHunt(loaded, settings, dict(subject.config), subject, plan, bug, ())
    memory = HuntStore(session, job, by)
    small = minimized(session, job, path, trace, wanted=settings.minimize, memory=memory)
    show(session, job, small, last=True)


def save_violating(settings: Settings, trace: Trace) -> Path:
    """Write a trace under the name of what it breaks."""
    from demi.trace.codec import digest, save

    assert trace.violation is not None
    name = f"{trace.header.target}-{trace.violation.invariant}-{digest(trace)[:8]}"
    path = trace_path(settings, name)
    save(trace, path)
    return path


def minimized(
    session: CommandSession,
    job: PreparedHunt,
    path: Path,
    trace: Trace,
    *,
    wanted: bool,
    memory: HuntStore | None,
) -> MinimizedViolation:
    """Minimize a saved trace if asked, and compare it with what earlier hunts found.

    A minimization that fails is no error here: `show` first says where the original is.
    """
    from demi.fuzzer.run import ends_process
    from demi.minimizer.model import Budget
    from demi.scheduler.execute import with_config

    small_already = driver_for(job.loaded.target).minimizes_findings
    if not wanted or ends_process(trace.violation):
        seen = None
        if memory is not None and (wanted or small_already):
            seen = memory.sighted(trace, None if small_already else trace.header.seed)
        return MinimizedViolation((path, trace), path, trace, False, place=seen)
    budget = Budget(job.settings.max_replays, job.settings.max_time)
    try:
        with with_config(job.subject, trace.header.config) as own:
            report, small, rate = shrink(session, own, trace, beside(path, "min"), budget)
    except OutOfTime:
        return MinimizedViolation((path, trace), path, trace, False)
    except DemiError as error:
        return MinimizedViolation((path, trace), path, trace, False, failure=error)
    except KeyboardInterrupt:
        return MinimizedViolation((path, trace), path, trace, True)
    place = None
    if memory is not None and not report.interrupted:
        place = memory.sighted(report.trace, trace.header.seed)
    return MinimizedViolation(
        (path, trace), small, report.trace, report.interrupted, report, rate, place=place
    )


def show(
    session: CommandSession, job: PreparedHunt, small: MinimizedViolation, *, last: bool
) -> None:
    """Print the block of a violation.  Raises what ended its minimization."""
    from demi.console.messages import command, notice, stage, stop_in, violated
    from demi.fuzzer.run import ends_process

    path, trace = small.original
    report, rate = small.report, small.rate
    deadly = ends_process(trace.violation)  # no command that runs it would come back
    for number, one in enumerate(report.stages if report else ()):
        session.writer.detail(stage(one, number == 0))
    can = job.subject.world.capabilities
    if rate is None and not can.exact:
        session.writer.note(notice("tier", f"{can.tier}, {can.how}: {MAY_DIFFER}"))
    if rate is not None:
        session.writer.emit(rated(rate, f"{can.how}, not deterministic: the result fails in"))
    odd = {k: v for k, v in trace.header.settings.items() if v != job.config.get(k)}
    if odd:
        chosen = " ".join(f"{key}={value}" for key, value in odd.items())
        session.writer.emit(notice("with", f"{chosen}, drawn for this run", settings=odd))
    words = target_words(job.loaded, trace)
    often = [] if can.exact else ["--lenient", "--times", 20]
    commands = [command("view", small.path, *words)]
    if not deadly:
        commands.append(command("replay", small.path, *words, *often))
    small_already = driver_for(job.loaded.target).minimizes_findings
    if report is None and not deadly and not small_already:
        commands.append(command("minimize", small.path, *words))
    assert trace.violation is not None  # the hunt found it and the record repeated it
    stack = () if deadly or small.failure else _stack(job, small.trace)
    if stack:
        commands.append(command("debug", small.path, *words))
    elif not deadly:
        commands += stop_in(job.subject.world, small.path, *words)
    session.writer.emit(
        violated(
            trace, trace.violation, saved=path, minimized=small.path if report else None, report=report,
            hint="" if session.verbose else "; -v: passes",
            next_commands=commands if last else (),
            finding=finding_message(small.place) if small.place else None,
            confirmed=_confirmed(job, small) if small.failure is None else None,
            only_if="" if deadly or small.failure else only_if(job, small.trace), stack=stack,
        )
    )  # fmt: skip
    if small.failure is not None:
        session.trace, session.given = str(path), "".join(words[1:])
        raise small.failure


def _stack(job: PreparedHunt, trace: Trace) -> tuple[str, ...]:
    """Where the program was that ended, if it runs in a process of its own; the innermost function first."""
    from demi.core.invariant import CRASH
    from demi.scheduler.execute import with_config

    found = trace.violation
    if found is None or found.invariant != CRASH or not found.detail.nodes or not len(trace):
        return ()
    from demi.interpose.processes.world import processes  # slow to import

    if processes(job.subject.world) is None:
        return ()
    from demi.debugger.native import last_stack

    try:
        with with_config(job.subject, trace.header.config) as own:
            return last_stack(own, trace, found.detail.nodes[0])
    except DemiError:  # the finding is true without it
        return ()


def _confirmed(job: PreparedHunt, small: MinimizedViolation) -> Message | None:
    """Where models stand for services: does the violation show without them?"""
    from demi.console.messages import notice
    from demi.scheduler.confirm import UNDECIDED, confirm
    from demi.scheduler.execute import Subject, record, with_config
    from demi.trace.codec import save

    header = small.trace.header
    config = job.loaded.target.real(header.config)
    if config is None:
        return None
    real = Subject(job.loaded.target, dict(config))
    try:
        with with_config(job.subject, header.config) as modeled:
            found = confirm(modeled, small.trace, real)
        if not found.choices:
            return notice(found.verdict, found.text, verdict=found.verdict)
        path = beside(small.original[0], "real")
        save(record(real, found.choices, header.seed, strategy="confirmed"), path)
        return notice(
            found.verdict, f"{found.text}: {path}", verdict=found.verdict, saved=str(path)
        )
    except DemiError as error:
        return notice(UNDECIDED, f"the run with the real services failed: {error.what}")
    finally:
        real.world.close()
