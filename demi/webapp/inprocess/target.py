"""Make a target of a web application that runs in demi's own process: `demi fuzz app.main:app`.

The application is its own specification. Requests are generated from its OpenAPI document and sent
concurrently, and `demi.Serial` compares the outcome with sequential runs of the same requests.
"""

from __future__ import annotations

import json
import os
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import cached_property, partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Unpack, overload

from demi.authoring.builder import TargetBuilder
from demi.authoring.inputs import bind
from demi.authoring.options import TargetOptions
from demi.confinement.blocked import server_kind_named
from demi.confinement.scope import Restart, call_separately, confinable, request_restart
from demi.core.errors import TargetError, user_frame, user_line
from demi.core.events import External, Item, Program
from demi.core.invariant import Invariant
from demi.core.target import Config, Profile, Target
from demi.core.world import World
from demi.history.serial import (
    PLAIN,
    Scenario,
    program_key,
)
from demi.history.serial_invariant import Serial
from demi.interpose.python.call_sites import EscapeError
from demi.webapp.config import (
    API,
    AT_ONCE,
    CLIENTS,
    OPTIONAL_SETTINGS,
    SETTINGS,
    SETUP,
    UNGRADED,
    WITH,
    WORKER,
    lines_of_setting,
)
from demi.webapp.exceptions import watch_exceptions
from demi.webapp.faults import NO_FAULT, fault_of, faults_for, has_fault, with_fault
from demi.webapp.funnel import EARLY_RUNS, describe_start
from demi.webapp.inprocess.backend import InProcessBackend
from demi.webapp.inprocess.clients import (
    ClientAnswers,
    ask,
    explain_refusal,
    hurry,
    read,
    serial_invariant,
)
from demi.webapp.inprocess.discovery import AppInfo, StartError, inspect_app, prepare_process
from demi.webapp.inprocess.effects import note_exception
from demi.webapp.inprocess.forked_backend import ForkedBackend
from demi.webapp.inprocess.preemption_points import CallSite, choose_preemption_points, overtake
from demi.webapp.inprocess.programs import as_program, asked_again
from demi.webapp.inprocess.search import ApplicationScope
from demi.webapp.inprocess.startup import Prepare, build_services, check_start
from demi.webapp.loading import is_shell_hook
from demi.webapp.ordering import SEED_PERIOD, Ordering
from demi.webapp.probing import Prober
from demi.webapp.routes import not_tried
from demi.webapp.scenarios import read_catalog
from demi.webapp.served_document import complete_document

if TYPE_CHECKING:
    from demi.webapp.multiprocess.builder import DeploymentBuilder


def _declare(builder: TargetBuilder) -> None:
    """Declare the inputs and observers by which demi drives and checks an application."""
    builder.input(*CLIENTS, part=[AT_ONCE], at=[0], request=[{}])(ask)
    builder.input(CLIENTS[0], requests=[[]])(read)
    builder.input(CLIENTS[0], requests=[[]])(hurry)
    builder.input(API, calls=[1])(overtake)
    builder.observe(*CLIENTS)(ClientAnswers)


class ApplicationBuilder(TargetBuilder):
    """Builds the target of an in-process application, whose requests come from its API document.

    If the user adds inputs or faults, every second run includes some of them. Those runs are checked
    only by the user's invariants, because no sequential run has these inputs.
    """

    def __init__(
        self, look: AppInfo, name: str, options: TargetOptions, prepare: Prepare | None = None
    ) -> None:
        """Declare the hosts, inputs and observers for the inspected application `look`. `prepare` is the
        user's optional set-up function.
        """
        settings = [*SETTINGS, *options.get("settings", {})]
        call = bind(prepare, settings, "the function that prepares", 1) if prepare else None
        self._serve = partial(build_services, look, name, options, call)
        made = self._serve()
        super().__init__(made.name, made._adapter, made._options)
        self._look = look
        self._options_of_user = tuple(options.get("settings", {}))
        added = [*self._choices]  # faults among the options
        _declare(self)
        self._choices[:] = added
        self._judges: dict[str, Serial] = {}
        self._backends: dict[str, InProcessBackend] = {}
        self._orderings: dict[str, Ordering] = {}
        self._worlds = 0  # whose end closes those

    def check(self, *invariants: Invariant) -> None:
        """Add invariant objects such as `demi.Serial()`; raise TargetError for anything else."""
        for invariant in invariants:
            if getattr(invariant, "of_application", False):
                self._invariants.append(self._serial)
            else:
                super().check(invariant)

    def _make(self, config: Config) -> World:
        """Prepare this process for the application, then build its world."""
        prepare_process(self._look)
        return super()._make(config)

    def _serial(self, config: Config) -> Serial:
        """Return the cached invariant that compares runs with sequential ones, for a configuration."""
        key = self._key(config)
        if key not in self._judges:
            self._judges[key] = serial_invariant(self._backend(config).serial)
        return self._judges[key]

    def _key(self, config: Config) -> str:
        """Return the cache key of the settings in a configuration that affect the application."""
        return json.dumps(
            [config.get(name) for name in (*self._settings, *OPTIONAL_SETTINGS, UNGRADED)]
        )

    def _calls(self, config: Config, plan: Scenario) -> list[CallSite]:
        """Return the calls of the longest request, after each of which its thread may be preempted."""
        judge: Any = self._serial(config).judge
        first = tuple({"at": index, **request} for index, request in enumerate(plan.first))
        program = replace(plan, first=first)  # as the run is judged, so that this one is made once
        judge.serial(program, tuple(range(len(plan.at_once))), PLAIN)
        if not self._worlds:
            self._close()
        calls: list[CallSite] = self._backend(config).calls[program_key(program)]
        return calls

    def _backend(self, config: Config) -> InProcessBackend:
        """Return the cached backend that makes sequential runs for a configuration."""

        def world(when: Callable[[], float]) -> Any:
            """Build a new world of the application, whose clock starts `when()` seconds late."""
            prepare_process(self._look)
            builder = self._serve(when, is_graded=UNGRADED not in config)
            _declare(builder)
            return builder.target.make({name: config[name] for name in self._settings})

        key = self._key(config)
        look = self._look
        if key not in self._backends:
            self._backends[key] = (
                ForkedBackend(world, look.place) if look.is_large else InProcessBackend(world)
            )
        return self._backends[key]

    def _ordering(self, config: Config) -> Ordering:
        """Return the cached ordering of request pairs to race for a configuration."""
        key = self._key(config)
        if key not in self._orderings:
            backend = self._backend(config)
            inferred = self._look.document
            document = inferred if config["api"] else complete_document(inferred, backend)
            if not self._worlds:
                backend.close()
            self._orderings[key] = Ordering(
                Prober(read_catalog(config, document or inferred), backend),
                # The user's own invariants must not fail under a fault that the user has not chosen.
                injects_faults=self._invariants == [self._serial] and not self._choices,
            )
        return self._orderings[key]

    def _profile(self, config: Config) -> Profile:
        """Return the fuzzing profile, in which the seed selects a scenario and its preemption points."""
        ordering, mixed = self._ordering(config), bool(self._choices)

        def program(seed: int) -> Program:
            """Return the inputs for a seed: its scenario and preemption points."""
            plan, nth = ordering.scenario_for_seed(seed)
            if has_fault(plan):
                return as_program(plan)
            if mixed:  # the others are not judged by serial runs
                nth //= 2
            return as_program(plan, choose_preemption_points(nth, self._calls(config, plan), seed))

        def whole(seed: int) -> Program | None:
            """Return the complete inputs for a seed, or None if the user's own inputs are mixed in."""
            # These are two kinds of test, not tactics: generated requests, and the user's own inputs.
            return None if mixed and seed % 2 else program(seed)

        def beginning(seed: int) -> Sequence[Item]:
            """Return the inputs for a seed without the final reads."""
            return program(seed).items[:-2]  # without what is read when all is over

        def again(inputs: Sequence[External], seed: int) -> Program:
            """Return the inputs of a recorded run: with its own preemption points for seed 0, else
            new ones.
            """
            plan, stops = asked_again(inputs)
            if has_fault(
                plan
            ):  # An edit may have moved the effects, so each seed tries another fault.
                faults = faults_for(
                    self._backend(config).observe(with_fault(plan, NO_FAULT)).effects
                )
                # This is no search: a check of a finding counts seeds from 0 to try each fault in turn.
                fault = faults[seed % len(faults)] if seed and faults else fault_of(plan.at_once[0])
                return as_program(with_fault(plan, fault or NO_FAULT))
            return as_program(
                plan,
                choose_preemption_points(seed, self._calls(config, plan), seed) if seed else stops,
            )

        return replace(
            super()._profile(config),
            program=whole,
            beginning=beginning,
            interrupted=API,
            again=None if mixed else again,
            refused=lambda view, recorded: explain_refusal(self._serial(config), view, recorded),
        )

    @cached_property
    def target(self) -> Target:
        """The finished target; raises TargetError if the application does not start serving."""
        plain = super().target
        if not self._look.is_large:  # a large one is checked when its template starts
            call_separately(check_start, self._look, plain)
        scope = ApplicationScope(
            self._describe_start,
            lambda config, seed, runs: "",
            SEED_PERIOD,
            ordering=self._ordering,
            backend=self._backend,
        )

        def make(config: Config) -> Any:
            """Build a world, and offer it to a forking backend as its template."""
            self._check_needs_no_processes(config)
            world: Any = plain.make(
                {name: value for name, value in config.items() if name not in unlisted}
            )
            self._worlds += 1
            world.closes_too += self._closed, watch_exceptions(note_exception)
            if isinstance(backend := self._backend(config), ForkedBackend):
                backend.offer_world(world)
            return world

        unlisted = tuple(name for name in OPTIONAL_SETTINGS if name not in self._settings)
        return replace(
            plain,
            make=make,
            pipeline="deviations",  # what matters are requests, and their order
            scope=scope,
            files=(self._look.file,),
            unlisted=(*plain.unlisted, *unlisted),
        )

    def _check_needs_no_processes(self, config: Config) -> None:
        """If `--with`, `--worker` or a shell `--setup` is given, request a restart with the application
        as a process, and raise TargetError.
        """
        options = [name for name in (WITH, WORKER) if config.get(name)]
        options += [SETUP for hook in lines_of_setting(config, SETUP) if is_shell_hook(hook)]
        if options and options[0] not in self._options_of_user:
            request_restart(Restart(f"--{options[0]} needs that"))
            raise TargetError(
                f"--{options[0]} needs the application to run as a process",
                remedy=(
                    f'name its servers, as in demi.application("{self._look.place}", servers=[...])'
                ),
            )

    def _describe_start(self, config: Config) -> list[str]:
        """Probe the application and return the notes that precede a search."""
        look = self._look
        backend = self._backend(config)
        files = ", ".join(
            sorted(path.removeprefix(os.getcwd() + os.sep) for path in look.databases)
        )
        mode = "the application runs inside demi" + (f", on copies of {files}" if files else "")
        try:
            runs_max = (
                0 if look.is_large or len(look.document["paths"]) > EARLY_RUNS else EARLY_RUNS
            )
            if isinstance(backend, ForkedBackend):
                backend.template()
            first, *notes = describe_start(self._ordering(config), runs_max)
        except (StartError, EscapeError) as error:
            request_restart(Restart(f"inside demi {error.what}"))
            raise
        finally:
            if not (
                look.is_large and self._worlds
            ):  # workers inherit a template, but no other world
                backend.close()
        return [f"{mode}; {first}", *notes, *not_tried(look.sockets)]

    def _closed(self) -> None:
        """Note that a world was closed, and close the backends."""
        self._worlds -= 1
        self._close()

    def _close(self) -> None:
        """Close the backends of all configurations."""
        for backend in self._backends.values():
            backend.close()


def target_of(look: AppInfo) -> Target:
    """Return the target of an inspected application, checked against its own sequential runs.

    Its settings are `login` (NAME:PASSWORD of existing users), `skip` (a pattern of requests not to
    send) and `api` (an OpenAPI document to use instead of the application's own). Raises TargetError if
    no request changes anything.
    """
    doc = f"{look.place}, which its own serial runs judge"
    builder = ApplicationBuilder(look, "", {"doc": doc})
    builder.check(Serial())
    return builder.target


@overload
def application(
    place: str, *, prepare: Prepare | None = None, **options: Unpack[TargetOptions]
) -> ApplicationBuilder: ...
@overload
def application(
    place: str, *, servers: Sequence[str], workers: Sequence[str] = ()
) -> DeploymentBuilder: ...
def application(
    place: str,
    *,
    prepare: Prepare | None = None,
    servers: Sequence[str] | None = None,
    workers: Sequence[str] = (),
    **options: Unpack[TargetOptions],
) -> ApplicationBuilder | DeploymentBuilder:
    """Return a target for a web application, to which invariants, inputs and faults can be added.

    The application's node is `api`, and the clients `c1`, `c2` and `c3` send the requests that its routes
    offer. Without `servers` it runs inside demi, listens at port 8000, and invariants see the plain data of
    its module. A file that imports the application's modules itself must do so below this call, because
    modules that are loaded before it are shared by all runs.

    Args:
        place: Its name as a server takes it: `app.main:app` or `app:create_app()`. With `servers`, it may
            also be the command that serves it.
        prepare: Is called with the application's module, which each run imports anew, before it serves.
            It may take settings by name.
        servers: The database servers that it needs, such as `["postgres", "redis"]`. It then runs as a
            process beside demi's own servers; invariants see the stored rows, and the fault is `crash`.
        workers: With `servers`, the commands of its background workers: the nodes `worker1`, `worker2`, ...

    Raises:
        TargetError: The name is not that of a web application, or it needs `servers`.
    """
    frame = user_frame()
    name = Path(str((frame and frame.f_globals.get("__file__")) or place).partition(":")[0]).stem
    if servers is not None or workers:
        if prepare or options or isinstance(servers, str) or isinstance(workers, str):
            raise TargetError(
                "with database servers, demi.application takes only the lists servers and workers",
                where=user_line(),
                remedy=f'as in demi.application("{place}", servers=["postgres"]); prepare data with --setup',
            )
        from demi.webapp.multiprocess.builder import DeploymentBuilder

        return DeploymentBuilder(name, place, servers or (), workers)
    is_named = isinstance(place, str) and place.count(":") == 1
    look = confinable(inspect_app)(place) if is_named else None
    if look is None:
        raise TargetError(
            f"{place!r} names no web application"[:200],
            where=user_line(),
            remedy='as for your server: demi.application("app.main:app")',
        )
    if look.servers:
        kinds = sorted({server_kind_named(server) or "postgres" for server in look.servers})
        raise TargetError(
            f"{place} keeps its data in a database server",
            where=user_line(),
            remedy=f'name its servers, as in demi.application("{place}", servers={json.dumps(kinds)})',
        )
    return ApplicationBuilder(look, name, options, prepare)
