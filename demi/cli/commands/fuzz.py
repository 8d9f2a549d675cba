"""`demi fuzz TARGET`: search for a violation, then save, minimize and show it."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Annotated

import typer

from demi.cli.interrupts import answering_interrupts
from demi.cli.options import (
    Depth,
    FullScreen,
    Ignored,
    Minimize,
    On,
    Only,
    Out,
    Sets,
    Strategy,
    Strict,
    TargetName,
    parse_target_options,
)
from demi.console.messages import notice
from demi.console.session import CommandSession, write_file
from demi.core.errors import UsageError
from demi.core.reach import Reach
from demi.core.target import SCENARIO
from demi.engine.loading.project import format_set, parse_sets, setting_options
from demi.engine.loading.settings import DEFAULTS, RANDOM
from demi.engine.prepare import HuntMode, PreparedHunt, ViolationFilter, prepare_hunt

COMMAND_EPILOG = """\b
Options for a web application:
  --login NAME:PASSWORD  Log in as this user instead of registering one.
  --header 'NAME: TEXT'  Send this header with every request; repeatable.
  --skip PATTERN         Do not send requests that match this expression.
  --setup FILE|COMMAND   Create initial data with this; repeatable.
  --api FILE             Read the routes from this OpenAPI or HAR file.
  --host NAME            Use only this host's requests of a HAR file.
  --worker COMMAND       Run this background worker too; repeatable.
  --with SERVER          Start this database for it, such as postgres.
  --env NAME             Pass this variable of your shell on; repeatable."""


def fuzz(
    context: typer.Context,
    target: TargetName,
    runs: Annotated[
        str | None,
        typer.Option(
            "--runs",
            "-n",
            metavar="N",
            help=f"Stop after this many runs, or unlimited [{DEFAULTS.runs}].",
        ),
    ] = None,
    max_time: Annotated[
        str | None,
        typer.Option(help="Stop after 30s, 2m or 1h, which includes minimizing [none]."),
    ] = None,
    each: Annotated[
        bool,
        typer.Option("--each", help="Go on after violations, and keep each kind."),
    ] = False,
    seed: Annotated[
        str | None,
        typer.Option(help="The seed of the first run; each further run adds 1 [random, printed]."),
    ] = None,
    workers: Annotated[
        str | None,
        typer.Option(
            "--workers",
            "-j",
            help="The number of processes; it does not change the result [auto: cores].",
        ),
    ] = None,
    set_: Sets = None,
    scenario: Annotated[
        str, typer.Option(help="Give all runs to this scenario of a cluster.", metavar="NAME")
    ] = "",
    minimize: Minimize = None,
    bug: Annotated[
        str, typer.Option(help='Enable a known bug and look for it; "none" disables all.')
    ] = "",
    strategy: Strategy = None,
    depth: Depth = None,
    max_violations: Annotated[
        int | None, typer.Option(help="Stop after this many violations [1].")
    ] = None,
    steps: Annotated[
        int | None, typer.Option(help="The most events in one run [the target's].")
    ] = None,
    min_events: Annotated[
        int | None, typer.Option(help="Ignore violations in runs with fewer events [0].")
    ] = None,
    out: Out = None,
    expect: Annotated[
        str,
        typer.Option(
            help="Look only for the violation with this fingerprint [that of --bug, or any]."
        ),
    ] = "",
    invariant: Only = None,
    ignore: Ignored = None,
    on: On = None,
    new_only: Annotated[
        bool, typer.Option("--new-only", help="Skip what earlier searches have found.")
    ] = False,
    resume: Annotated[
        bool,
        typer.Option("--resume", help="Continue this search where it was interrupted."),
    ] = False,
    nightly: Annotated[
        bool,
        typer.Option(
            "--nightly",
            help="Recheck the findings, search until --max-time, and fail only for what is new or back.",
        ),
    ] = False,
    coverage: Annotated[
        bool, typer.Option(help="Measure the lines that servers execute [yes].", show_default=False)
    ] = True,
    lcov: Annotated[
        str, typer.Option(help="Write those lines to this file, for genhtml.", metavar="FILE")
    ] = "",
    strict: Strict = None,
    ui: FullScreen = False,
) -> int:
    """Search random schedules for a violation, then save, minimize and show it.

    The exit code is 1 if a violation was found and 0 if none was, which is not a proof.
    Without --seed, the failures of earlier searches are tried first. By default, a search
    of real servers takes ten minutes or more.

    \b
    Examples:
      demi fuzz my_cluster.py
      demi fuzz my_cluster.py --each --max-time 10m
      demi fuzz my_cluster.py --nightly --max-time 6h
      demi fuzz raft --bug 45 --seed 1
      demi fuzz app.main:app --login ann:secret --skip 'DELETE|/admin'
      demi fuzz 'node server.js' --with postgres --api openapi.json

    A target's settings, which `demi targets TARGET` lists, can follow it as options.
    """
    from demi.console.hunt import HuntReporter
    from demi.console.hunt_summary import summarize
    from demi.console.progress import report_slow_start
    from demi.console.violation import write_notice
    from demi.engine.searching.hunt import run_beyond, run_hunt, settings_beyond, verdict_of
    from demi.engine.searching.nightly import recheck_findings
    from demi.webapp.slow_start import limiting_starts

    session: CommandSession = context.obj
    if nightly:
        each = new_only = True
        runs = runs or "unlimited"
    given = {
        "runs": runs,
        "max_time": max_time,
        "strategy": strategy,
        "depth": depth,
        "seed": seed,
        "workers": workers,
        "max_violations": max_violations,
        "minimize": minimize,
        "steps": steps,
        "min_events": min_events,
        "out": out,
        "on": on,
        "strict": strict,
    }
    # A given seed means its runs and no others.
    settings = session.settings(target, given)
    if nightly and not settings.max_time:
        raise UsageError(
            "a nightly search needs a time limit", where="--nightly", remedy="add --max-time 6h"
        )
    mode = HuntMode(
        new_only=new_only,
        resume=resume,
        retry_old_failures=settings.seed == RANDOM and not (resume or new_only),
        saves_checkpoints=True,
        counts_coverage=ui or session.status.is_watched,
        began=time.monotonic(),
        measures_reach=coverage,
    )
    set_ = [*(set_ or ()), f"{SCENARIO}={scenario}"] if scenario else set_
    wanted = ViolationFilter(expect, tuple(invariant or ()), tuple(ignore or ()), each)
    with report_slow_start(target, session.quiet or ui), limiting_starts(settings.max_time):
        prepared = prepare_from_options(context, target, given, bug, set_ or (), wanted, mode)
        with prepared.subject, answering_interrupts(prepared.subject.world, session.quiet):
            if lcov:
                _check_lcov(prepared, Path(lcov))
            returned: tuple[int, ...] = ()
            if nightly and not resume:
                prepared, returned = recheck_findings(prepared, partial(write_notice, session))
            with HuntReporter(session, prepared, ui) as reporter:
                finished = replace(run_hunt(prepared, reporter), returned=returned)
            beyond = settings_beyond(prepared, finished)
            is_chosen = any(word.lstrip("-").startswith(tuple(beyond)) for word in prepared.options)
            more = [] if is_chosen else [format_set(*item) for item in beyond.items()]
            options = " ".join(setting_options("", more))
            if more and 0 < prepared.settings.max_time <= finished.seconds:
                text = f"the time is up; {options} searches for what this violation hides"
                session.writer.note(notice("beyond", text))
            elif more:
                text = f"searching again with {options}, for what this violation hides"
                session.writer.note(notice("beyond", text))
                prepared.subject.world.close()  # Two controllers cannot share this process.
                sets = [*(set_ or ()), *more]
                anew = replace(mode, resume=False, retry_old_failures=False, began=None)
                second = prepare_from_options(context, target, given, bug, sets, wanted, anew)
                with second.subject, HuntReporter(session, second, ui) as reporter:
                    finished = run_beyond(second, finished, reporter)
            if lcov:
                _write_lcov(session, prepared, finished.result.reach, lcov)
            finished.raise_error()
            session.writer.emit(summarize(prepared, finished))
            return int(verdict_of(finished).exit_code)


def _write_lcov(session: CommandSession, prepared: PreparedHunt, reach: Reach, path: str) -> None:
    from demi.engine.searching.unreached import format_lcov

    write_file(Path(path), format_lcov(reach, prepared.source_folder))
    session.writer.note(notice("saved", path, saved=path))


def _check_lcov(prepared: PreparedHunt, path: Path) -> None:
    """Raise UsageError now, and not after the search, if it could write no coverage."""
    from demi.engine.searching.hunt import can_measure

    if not (prepared.mode.measures_reach and can_measure(prepared)):
        raise UsageError(
            "lines are measured only for a cluster of processes or a controller's command, and not"
            " with --no-coverage",
            where="--lcov",
            remedy="leave out --lcov",
        )
    if path.is_dir():
        raise UsageError("this is a directory", where=str(path), remedy="name a file for --lcov")


def prepare_from_options(
    context: typer.Context,
    name: str,
    given: Mapping[str, object],
    bug: str,
    sets: Sequence[str],
    wanted: ViolationFilter,
    mode: HuntMode | None = None,
) -> PreparedHunt:
    """Call `prepare_hunt` for the target and the options of a command line."""
    session: CommandSession = context.obj
    loaded = session.load(name)
    sets = [*sets, *parse_target_options(context, loaded.target)]
    settings = session.settings(loaded.spec, given)
    session.config(loaded, bug, sets)  # on a mistake, this suggests the list of settings
    chosen = parse_sets(loaded.target, sets)
    return prepare_hunt(
        session.project, loaded, settings, bug=bug, chosen=chosen, wanted=wanted, mode=mode
    )
