"""Start a web application on the simulated host `api`, beside its clients.

The application runs with its threads and its SQLite files. The clients are hosts without programs.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from contextlib import suppress
from inspect import Parameter, Signature
from pathlib import Path
from typing import Any

from demi.authoring.builder import TargetBuilder, state_rules
from demi.authoring.inputs import InputCall
from demi.authoring.nodes import services
from demi.authoring.options import TargetOptions
from demi.confinement.scope import describe_missing_protection
from demi.core.errors import DemiError, TargetError
from demi.core.invariant import Failure
from demi.core.target import LATE, Target
from demi.interpose.asyncio.host import Host
from demi.interpose.asyncio.serving import serve
from demi.interpose.asyncio.sqlite import appear
from demi.interpose.asyncio.world import AsyncioWorld
from demi.webapp.config import (
    API,
    CLIENTS,
    RULES,
    SETTINGS,
    SETUP,
    SINCE,
    lines_of_setting,
)
from demi.webapp.exceptions import describe_exception
from demi.webapp.inprocess.caches import clear_django_memory_caches
from demi.webapp.inprocess.discovery import (
    IMPORT_SECONDS,
    STEPS_MAX,
    AppInfo,
    StartError,
    run_until_quiescent,
)
from demi.webapp.inprocess.effects import begin_graded_run, graded_run
from demi.webapp.loading import is_sql_hook, prepare_for_serving, run_python_hook, run_sqlite_hook
from demi.webapp.outside.rules import load_rules
from demi.webapp.setup_files import read_sql_file

LIFE_SECONDS = 60.0

Prepare = Callable[..., None]
"""A function that receives the application's module after its import and before it serves, plus
settings by name.
"""


def build_services(
    look: AppInfo,
    name: str,
    options: TargetOptions,
    prepare: InputCall | None = None,
    when: Callable[[], float] = lambda: 0.0,
    *,
    is_graded: bool = True,
) -> TargetBuilder:
    """Return the builder of the application and its clients.

    `when` gives the seconds by which a run begins later. Without `is_graded`, a run is `UNGRADED`.
    """
    settings = {**SETTINGS, **options.get("settings", {})}
    stub_rules = load_rules(Path.cwd())

    def begin(host: Host) -> None:
        """Set a host's clock, and make the application's database files appear on its disk."""
        host.skew = when()
        if host.name == API:
            if run := graded_run(host):
                run.stub.restart()
            if warning := describe_missing_protection():
                host.loop.notices.add(warning)
            for path in look.databases:
                os.makedirs(os.path.dirname(path), exist_ok=True)  # on the host's own disk
                appear(path)

    async def api(host: Host, **config: Any) -> None:
        """Start the application. After a crash that the user has not asked for, it may fail to."""
        if is_graded:
            begin_graded_run(host, stub_rules)
        run = graded_run(host)
        if run is None or run.stub.fault is None:
            return await start(host, config)
        with suppress(Exception):  # Its client will notice.
            await start(host, {**config, SETUP: ""})

    async def start(host: Host, config: Mapping[str, Any]) -> None:
        """Load the application on the `api` host, serve it, and run the set-up hooks."""
        if prepare is not None:
            prepare(look.module(host), given=config)
        if not (look.roots or look.is_imported_once):
            clear_django_memory_caches()
        if not look.roots:
            look.clear_caches()
        app = await look.load(host)
        await serve(host, prepare_for_serving(app))
        for hook in () if SETUP in options.get("settings", {}) else lines_of_setting(config, SETUP):
            await host.loop.threads.submit(host, _run_hook, hook, app, host, name="setup")
        host.state = look.module(host) if name else look.place

    async def client(host: Host) -> None:
        """Start a client host, which only exposes itself to the observer."""
        host.state = host

    named = [
        Parameter(parameter_name, Parameter.KEYWORD_ONLY) for parameter_name in ("host", *settings)
    ]
    vars(api)["__signature__"] = Signature(named)
    own: TargetOptions = {
        "steps": STEPS_MAX,
        "strategy": "random",
        **options,
        "settings": settings,
        "since": {**SINCE, **options.get("since", {})},
        "weights": {**LATE, **options.get("weights", {})},
    }
    slow_start: dict[str, Any] = {"step_seconds": IMPORT_SECONDS} if look.is_large else {}
    target = services(
        name or look.place.partition(":")[0],
        {API: api, **dict.fromkeys(CLIENTS, client)},
        isolate=look.roots,
        prepare=begin,
        threads=True,
        databases=look.databases,
        clients=CLIENTS,
        life=LIFE_SECONDS,
        **own,
        **slow_start,
    )
    return state_rules(target, RULES)


def _run_hook(hook: str, app: object, host: Host) -> None:
    """Run one `--setup` hook, an SQL file or Python code; raise TargetError if it fails."""
    try:
        if is_sql_hook(hook):
            run_sqlite_hook(
                read_sql_file(Path(), hook), host.loop.threads.databases.paths(host.index)
            )
        else:
            run_python_hook(hook, app)
    except DemiError:
        raise
    except Exception as error:
        problem = f"the set-up failed: {describe_exception(error)}"
        raise TargetError(problem, where=f"--setup {hook}") from None


def check_start(look: AppInfo, target: Target) -> None:
    """Raise TargetError if the application does not come to serve."""
    world: Any = target.make(dict(target.defaults))
    try:
        raise_unless_serving(world, world.current.failure or run_until_quiescent(world), look.place)
    finally:
        world.close()


def raise_unless_serving(world: AsyncioWorld, failure: Failure | None, place: str) -> None:
    """Raise TargetError if the application of a quiescent world is not listening."""
    host = world.hosts[0]
    if host is None or host.state is None:
        failure = failure or world.current.failure
        why = (
            failure.message
            if failure
            else next(reversed(world.current.log), "its start does not end")
        )
        raise StartError(
            f"the application does not start: {why}"[:300],
            where=place,
            remedy="start it by itself first; it may need a variable, a file or another service",
        )
