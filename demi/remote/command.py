"""`demi cluster`, and the description of a search that is sent to a cluster's workers.

A target consists of functions, which cannot be sent. Its name, settings and source files can, so
each worker builds the target from those, and refuses to if its versions differ. Any Dask cluster
works; the command merely starts a suitable one and compares its workers.
"""

from __future__ import annotations

import contextlib
import logging
import os
import platform
import sys
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from demi import __version__
from demi.confinement.scope import own_process
from demi.console.messages import command, summary
from demi.console.session import CommandSession
from demi.console.writer import Line, Message
from demi.core.errors import ExitCode, UsageError, nearest
from demi.core.formatting import plural
from demi.core.target import Profile, Target
from demi.engine.loading.loader import LoadedTarget, load_code
from demi.engine.loading.project import make_subject
from demi.engine.prepare import prepare_hunt, worker_count
from demi.interpose.python.process_setup import require
from demi.remote.files import is_target_file, list_sent_folders, list_sent_sources, pack_project

if TYPE_CHECKING:
    from demi.dpor.parallel import Part, Partition, SubtreeTask
    from demi.fuzzer.plan import FuzzPlan
    from demi.fuzzer.results import Block
    from demi.fuzzer.run import RunSpan
    from demi.remote.engine import Begin, Cluster
    from demi.scheduler.execute import Subject

PORT = 8786  # that of Dask
PORT_MAX = 65535
CHECK_RUNS = 20
CHECK_SECONDS = 60.0  # for these, where runs are slow


def cluster(
    context: typer.Context,
    action: Annotated[str, typer.Argument(help="The action: start, worker, status or check.")],
    address: Annotated[
        str, typer.Argument(help="The address of the scheduler, such as tcp://127.0.0.1:8786.")
    ] = "",
    target: Annotated[
        str, typer.Argument(help="For check: a target whose runs are compared.")
    ] = "",
    workers: Annotated[
        str | None,
        typer.Option("--workers", "-j", help="The number of worker processes [auto: cores]."),
    ] = None,
    port: Annotated[
        int,
        typer.Option(help="For start: the port of the scheduler, 0 for any.", min=0, max=PORT_MAX),
    ] = PORT,
) -> int:
    """Start a cluster for `--on`, add workers to it, or compare its workers.

    Anyone who can reach the scheduler can run code on its workers, so it listens only on this machine.

    \b
    Examples:
      demi cluster start -j 8
      demi cluster check tcp://127.0.0.1:8786 raft
    """
    session: CommandSession = context.obj
    known: dict[str, Callable[[], int]] = {
        "start": lambda: _start(
            session, worker_count(session.settings("", {"workers": workers})), port
        ),
        "worker": lambda: _become_worker(
            address, worker_count(session.settings("", {"workers": workers}))
        ),
        "status": lambda: _status(session, address),
        "check": lambda: _check(session, address, target),
    }
    if action not in known:
        raise UsageError(
            f"there is no action {action!r}", where="demi cluster", remedy=nearest(action, known)
        )
    if action != "start" and not address:
        raise UsageError(
            "the address of the scheduler is missing", remedy=f"for example tcp://127.0.0.1:{PORT}"
        )
    return known[action]()


def _start(session: CommandSession, workers: int, port: int) -> int:
    """Run a scheduler and workers on this machine until Ctrl-C."""
    require_dask()
    from distributed import LocalCluster

    logging.getLogger("distributed").setLevel(logging.ERROR)
    make: Any = LocalCluster  # it has few types
    try:
        started = make(
            n_workers=workers,
            threads_per_worker=1,
            host="127.0.0.1",
            scheduler_port=port,
            dashboard_address=f"127.0.0.1:{port + 1 if 0 < port < PORT_MAX else 0}",
        )
    except (OSError, RuntimeError) as error:
        first: BaseException = error
        while first.__cause__ is not None:
            first = first.__cause__
        raise UsageError(
            f"cannot listen on port {port}: {first}"[:200],
            where="--port",
            remedy="use --port 0 to choose a free one",
        ) from None
    with started:
        address = started.scheduler_address
        lines = (
            Line("cluster", f"{address}, {plural(workers, 'worker')}; Ctrl-C ends it"),
            Line("page", started.dashboard_link, wrap=False)
            if find_spec("bokeh")
            else Line(
                "page",
                "not available; after pip install bokeh, Dask shows its workers in a browser",
            ),
            Line("next", command("fuzz", "raft", "--on", address), wrap=False),
        )
        session.writer.emit(Message("cluster", {"address": address, "workers": workers}, lines))
        sys.stdout.flush()
        with contextlib.suppress(KeyboardInterrupt):
            started.sync(started.scheduler.finished)
    return int(ExitCode.OK)


def _become_worker(address: str, workers: int) -> int:
    """Replace this process by Dask workers that join a scheduler.

    A worker's port runs any code that it is sent, and Dask opens it on every interface unless it is given
    a host. So the workers get only the address from which this machine reaches the scheduler.
    """
    require_dask()
    from distributed.comm.addressing import get_address_host

    from demi.remote.engine import connect

    # Without a scheduler, Dask's worker would try for long, and then print a traceback.
    with connect(address) as client:
        own_host = get_address_host(client.scheduler_comm.comm.local_address)
    arguments = [
        sys.executable,
        "-m",
        "distributed.cli.dask_worker",
        address,
        "--nworkers",
        str(workers),
        "--nthreads",
        "1",
        "--host",
        f"[{own_host}]" if ":" in own_host else own_host,
        "--no-dashboard",
        "--dashboard-address",  # A worker serves HTTP even without a dashboard, and never with TLS.
        "127.0.0.1:0",
    ]
    os.execv(sys.executable, arguments)


def _status(session: CommandSession, address: str) -> int:
    """List the workers, and check that their versions match those of this machine."""
    require_dask()
    from demi.remote.engine import connect, versions

    client = connect(address)
    try:
        found = sorted(client.run(versions, on_error="return").items())
    finally:
        client.close()
    here = versions()
    lines = []
    alike = bool(found)
    for worker, there in found:
        known = there if isinstance(there, dict) else {"error": str(there)}
        alike = alike and known == here
        text = ", ".join(f"{name} {version}" for name, version in known.items())
        lines.append(Line("worker", f"{worker}: {text}", "good" if known == here else "bad"))
    if not found:
        lines.append(Line("worker", "none", "bad"))
    elif not alike:
        versions_here = ", ".join(f"{name} {version}" for name, version in here.items())
        lines.append(Line("here", f"{versions_here}; each worker needs the same"))
    code = ExitCode.OK if alike else ExitCode.USAGE
    commands = [] if found else [command("cluster", "worker", address)]
    data = [{"worker": worker, "versions": there} for worker, there in found]
    verdict = "alike" if alike else "different" if found else "no workers"
    session.writer.emit(summary(verdict, code, lines, commands, workers=data))
    return int(code)


def _check(session: CommandSession, address: str, name: str) -> int:
    """Make the same runs on every worker, and check that they end in the same way."""
    from demi.fuzzer.run import RunSpan

    if not name:
        raise UsageError(
            "demi cluster check needs the name of a target",
            remedy=command("cluster", "check", address, "raft"),
        )
    loaded = session.load(name)
    settings = session.settings(loaded.spec, {"seed": 0, "runs": CHECK_RUNS})
    job = prepare_hunt(session.project, loaded, replace(settings, on=address))
    with hunt_on(address, job.loaded, job.subject, job.plan, CHECK_RUNS) as engine:
        blocks = engine.each(RunSpan(0, CHECK_RUNS, CHECK_SECONDS))
    job.subject.world.close()
    runs = min(len(block.sizes) for block in blocks.values())  # a block of slow runs ends early
    ended = {
        worker: (block.sizes[:runs], block.ends[:runs]) for worker, block in sorted(blocks.items())
    }
    kinds = {repr(item): worker for worker, item in reversed(ended.items())}
    text = f"{plural(runs, 'run')} of {job.loaded.target.name} on {plural(len(ended), 'worker')}"
    if len(kinds) == 1:
        line = Line("result", f"{text}: each worker gives the same results", "good")
        session.writer.emit(summary("repeatable", ExitCode.OK, [line], [], workers=len(ended)))
        return int(ExitCode.OK)
    apart = ", ".join(sorted(kinds.values())[:2])
    lines = [Line("result", f"{text}: {apart} differ", "bad")]
    commands = [command("cluster", "status", address), command("check", job.loaded.spec)]
    session.writer.emit(summary("diverged", ExitCode.DIVERGED, lines, commands, workers=len(ended)))
    return int(ExitCode.DIVERGED)


@dataclass(frozen=True, slots=True)
class Remote:
    """A target and its configuration, as data.

    code: `module:attribute` or `file.py:attribute`.
    judged: the names of the invariants to check, or None for all.
    versions: the versions that a worker must have.
    address: the cluster's address, for error messages.
    images: the identities of its container images, which a worker may read from its own disk.
    """

    name: str
    code: str
    config: dict[str, object]
    judged: tuple[str, ...] | None
    versions: dict[str, str]
    address: str
    images: str = ""

    def load(self, folder: Path) -> Callable[[], Subject]:
        """Import the target from `folder`, and return a function that builds its world."""
        from demi.scheduler.sources import differences

        target = replace(
            load_code(self.code, folder, self.name, self.name).target, judged=self.judged
        )
        there = {**dict.fromkeys(self.versions, "none"), **_versions(target)}
        if other := differences(there, self.versions):
            status = command("cluster", "status", self.address)
            raise UsageError(
                f"the worker on {platform.node()} has other versions of some packages: {other}",
                where="--on",
                remedy=f"install the same versions on each machine; {status} shows all workers",
            )
        require(target.hash_seed)
        return lambda: self._check_images(make_subject(target, dict(self.config)))

    def _check_images(self, subject: Subject) -> Subject:
        from demi.scheduler.sources import images_of

        if self.images and (there := images_of(subject.world)) != self.images:
            subject.world.close()
            raise UsageError(
                f"the worker on {platform.node()} has the images {there}, not {self.images}",
                where="--on",
                remedy="copy the same archives to each machine",
            )
        return subject


@dataclass(frozen=True, slots=True)
class RemoteHunt:
    """A search, as data. The plan lacks its profile, which each worker takes from the target."""

    subject: Remote
    plan: FuzzPlan
    keep: int

    def begin(self, folder: Path) -> Callable[[], Callable[[RunSpan], Block]]:
        """Load the target on a worker, and return a factory of functions that each execute a span of runs."""
        from demi.fuzzer.run import blocks

        own_process()  # Only then is an application confined when it is loaded.
        make = self.subject.load(folder)

        def work() -> Callable[[RunSpan], Block]:
            """Build a world, and return the function that executes a span of runs in it."""
            subject = make()
            profile = replace(subject.target.profile(subject.config), steps=self.plan.steps)
            return blocks(subject, replace(self.plan, profile=profile), self.keep)

        return work


@dataclass(frozen=True, slots=True)
class RemoteExploration:
    """An exploration, as data."""

    subject: Remote
    partition: Partition

    def begin(self, folder: Path) -> Callable[[], Callable[[SubtreeTask], Part]]:
        """Load the target on a worker, and return a factory of functions that each explore a subtree."""
        own_process()  # Only then is an application confined when it is loaded.
        make = self.subject.load(folder)
        return lambda: self.partition.begin(make())


@dataclass(frozen=True, slots=True)
class RemotePoints:
    """A search of fault points, as data."""

    subject: Remote

    def begin(self, folder: Path) -> Callable[[], Callable[[Any], object]]:
        from demi.fuzzer.clusters.points.trial import perform

        own_process()
        make = self.subject.load(folder)
        return lambda: partial(perform, make())


def hunt_on(
    address: str, loaded: LoadedTarget, subject: Subject, plan: FuzzPlan, keep: int
) -> Cluster[RunSpan, Block]:
    """Return the engine that makes the runs of a search on a cluster."""
    sent = RemoteHunt(
        describe_target(address, loaded, subject), replace(plan, profile=Profile(weights={})), keep
    )
    return _cluster(address, sent.begin, loaded, subject.config)


def explore_on(
    address: str, loaded: LoadedTarget, subject: Subject, partition: Partition | None
) -> Cluster[Any, Any]:
    """Return the engine that explores subtrees on a cluster, or without a partition tries fault points."""
    remote = describe_target(address, loaded, subject)
    sent = RemotePoints(remote) if partition is None else RemoteExploration(remote, partition)
    return _cluster(address, sent.begin, loaded, subject.config)


def describe_target(address: str, loaded: LoadedTarget, subject: Subject) -> Remote:
    """Describe a loaded target as data for the workers."""
    from demi.scheduler.sources import images_of

    target = loaded.target
    config = subject.config
    images = images_of(subject.world)
    place, colon, attribute = loaded.source.rpartition(":")
    code = loaded.source
    if is_target_file(place or attribute):
        name = Path(place or attribute).name
        code = f"{name}:{attribute}" if colon else name
    return Remote(
        loaded.spec, code, dict(config), target.judged, _versions(target), address, images
    )


def require_dask() -> None:
    """Raise UsageError if the extra `cluster` is not installed."""
    if find_spec("distributed") is None:
        raise UsageError(
            "a cluster needs the package distributed", remedy="pip install distributed"
        )


def _versions(target: Target) -> dict[str, str]:
    """Return the versions of demi and of the target's packages, which workers must match."""
    from demi.scheduler.sources import versions_of

    return {"demi": __version__, **versions_of(target)}


def _cluster(
    address: str, begin: Begin, loaded: LoadedTarget, config: Mapping[str, object]
) -> Cluster[Any, Any]:
    """Connect to a cluster, and send it the target's files."""
    require_dask()
    from demi.remote.engine import Cluster
    from demi.remote.surroundings import SurroundingsCheck

    project = pack_project(loaded, config)
    texts = [*list_sent_sources(project), *map(str, config.values())]
    check = SurroundingsCheck(list_sent_folders(loaded), texts)
    return Cluster(address, begin, project, check, loaded.target.hash_seed)
