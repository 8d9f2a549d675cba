"""`demi fuzz TARGET`: many runs from one seed; the first violation is saved, minimized and shown.

Not here: the hunt itself (`demi/engine/hunt.py`), what is said of it meanwhile (`demi/console/hunt.py`).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Annotated, Any

import typer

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
    TargetName,
    own_options,  # fmt: skip
)
from demi.console.hunt import HuntReporter, as_run, job_of, prepare
from demi.console.hunt_store import NO_STORE, HuntStore
from demi.console.hunt_summary import conclude, described, missing_invariant_warning, tell_notices
from demi.console.session import (
    CommandSession,
    PreparedHunt,
    ViolationFilter,
    worker_count,
)
from demi.core.errors import ExitCode, UsageError
from demi.core.formatting import plural
from demi.engine.drivers import driver_for
from demi.engine.settings import DEFAULTS, NOWHERE, RANDOM
from demi.interpose.notices import take_notices


def fuzz(
    context: typer.Context,
    target: TargetName,
    runs: Annotated[
        int | None, typer.Option("--runs", "-n", help=f"Stop after so many runs [{DEFAULTS.runs}].")
    ] = None,
    max_time: Annotated[
        str | None,
        typer.Option(help="Stop after 30s, 2m or 1h; the minimizer has the same limit [none]."),
    ] = None,
    strategy: Strategy = None,
    depth: Depth = None,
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
    bug: Annotated[
        str, typer.Option(help='Switch a known bug on and look for it; "none" switches all off.')
    ] = "",
    set_: Sets = None,
    max_violations: Annotated[
        int | None, typer.Option(help="Stop after so many violations [1].")
    ] = None,
    minimize: Minimize = None,
    steps: Annotated[
        int | None, typer.Option(help="End each run after so many events [the target's].")
    ] = None,
    min_events: Annotated[
        int | None, typer.Option(help="Ignore violations in runs with fewer events [0].")
    ] = None,
    out: Out = None,
    expect: Annotated[
        str,
        typer.Option(
            help="Look for this violation only, by its fingerprint [that of the bug, else any]."
        ),
    ] = "",
    invariant: Only = None,
    ignore: Ignored = None,
    each: Annotated[
        bool, typer.Option("--each", help="Make all runs; keep one violation of each fingerprint.")
    ] = False,
    on: On = None,
    new_only: Annotated[
        bool, typer.Option("--new-only", help="Pass over violations that earlier hunts have found.")
    ] = False,
    resume: Annotated[
        bool,
        typer.Option(
            "--resume", help="Go on where a hunt with these options was killed or interrupted."
        ),
    ] = False,
    ui: FullScreen = False,
) -> int:
    """Run a target many times in random orders; save and minimize the first violation.

    The exit code is 1 when a violation was found and 0 when none was, which is not a proof.
    Without --seed, what failed in earlier hunts is tried first.
    Settings of the target can follow it as options.

    \b
    Examples:
      demi fuzz raft --bug 45 --seed 1
      demi fuzz my_target.py -n 100000 --max-time 10m --strategy pct
      demi fuzz sdn --app learning --topology line:3

    """
    given = {
        "runs": runs, "max_time": max_time, "strategy": strategy, "depth": depth, "seed": seed,
        "workers": workers, "max_violations": max_violations, "minimize": minimize, "steps": steps,
        "min_events": min_events, "out": out, "on": on,
    }  # fmt: skip
    looked_for = ViolationFilter(expect, tuple(invariant or ()), tuple(ignore or ()), each)
    job = ordered(context, target, given, bug, set_ or (), looked_for)
    if new_only and not job.settings.minimize:
        raise UsageError(
            "--new-only compares minimized runs",
            where="--no-minimize",
            remedy="leave one of them out",
        )
    if (new_only or resume) and job.settings.store == NOWHERE:
        raise UsageError(
            NO_STORE,
            where="--new-only" if new_only else "--resume",
            remedy="name a folder: DEMI_STORE=.demi",
        )
    return int(_hunt(context.obj, replace(job, ui=ui, new_only=new_only), resume))


def _hunt(session: CommandSession, order: PreparedHunt, resume: bool) -> ExitCode:
    """Run a hunt to its end and tell.  resume: go on where one like it was killed or interrupted.

    With a given seed, the runs are those of that seed.  Without one, what failed before comes first.
    """
    from demi.console.messages import notice, started
    from demi.fuzzer.run import drain_events

    with order.subject:
        settings, target = order.settings, order.loaded.target
        memory = HuntStore(session, order, "fuzz")
        seed = None if settings.seed == RANDOM else settings.seed
        before = None
        if resume:
            seed, before = memory.unfinished(seed)
            order = replace(order, plan=replace(order.plan, seed=seed))
        session.writer.note(
            started(
                target.name, target.version(order.config), described(order.plan), order.plan.seed,
                settings.runs, worker_count(settings), order.bug, settings.on,
            )
        )  # fmt: skip
        tell_notices(session, take_notices(order.subject.world))  # before anything runs
        tell_notices(session, driver_for(target).describe_plan(order.config))
        blind = missing_invariant_warning(order, finished=False)
        if blind is not None:
            tell_notices(session, [f"{blind.why}: {blind.remedy}"])
        if before is not None:
            session.writer.note(
                notice("resumed", f"after {plural(before.runs, 'run')}", runs=before.runs)
            )
        retry = seed is None and not order.new_only
        with HuntReporter(session, order, memory) as tell:
            hunt = tell.stream(job_of(session, order), retry=retry, before=before)
            ended = drain_events(hunt, tell).checked()
        return conclude(
            session, as_run(order, ended.job), ended.result, ended.seconds, memory, ended.known,
            ended.enough,
        )  # fmt: skip


def ordered(
    context: typer.Context,
    name: str,
    given: Mapping[str, Any],
    bug: str,
    sets: Sequence[str],
    looked_for: ViolationFilter,
) -> PreparedHunt:
    """`prepare` for the target and the options of a command line."""
    session: CommandSession = context.obj
    loaded = session.load(name)
    sets = [*sets, *own_options(context, loaded.target)]
    settings = session.settings(loaded.spec, given)
    return prepare(session, loaded, settings, bug, sets, looked_for)
