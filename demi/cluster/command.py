"""`demi cluster`: a cluster of Dask on this machine; and what a process on any cluster needs to search, as
data.

A target is functions, which cannot be sent, but a name, settings and source files can; each
process builds the target from them, and refuses to if the versions there are others.

Any cluster of Dask will do, so the command only starts one in the way that demi needs it, and compares what
its workers have and do.

Not here: the cluster as an engine (`engine.py`), and the option `--on` of `fuzz` and `explore`.
"""

from __future__ import annotations

import contextlib
import logging
import os
import platform
import re
import sys
from collections.abc import Callable
from dataclasses import dataclass, replace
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
from demi.core.target import Profile
from demi.engine.applications import COMPOSE_SUFFIXES
from demi.engine.loader import LoadedTarget, load_code
from demi.engine.prepare import prepare_hunt, worker_count
from demi.engine.project import make_subject
from demi.interpose.python.process_setup import require

if TYPE_CHECKING:
    from demi.cluster.engine import Begin, Cluster
    from demi.dpor.parallel import Part, Partition, SubtreeTask
    from demi.fuzzer.plan import FuzzPlan
    from demi.fuzzer.results import Block
    from demi.fuzzer.run import RunSpan
    from demi.scheduler.execute import Subject

PORT = 8786  # that of Dask
PORT_MAX = 65535
CHECK_RUNS = 20
CHECK_SECONDS = 60.0  # for these, where runs are slow


def cluster(
    context: typer.Context,
    action: Annotated[str, typer.Argument(help="start, worker, status or check.")],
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

    Whoever reaches the scheduler can run code on its workers, so it listens on this machine only.

    \b
    Examples:
      demi cluster start -j 8
      demi cluster check tcp://127.0.0.1:8786 raft
    """
    session: CommandSession = context.obj
    known: dict[str, Callable[[], int]] = {
        "start": lambda: _start(session, worker_count(session.settings("", {"workers": workers})), port),
        "worker": lambda: _worker(address, worker_count(session.settings("", {"workers": workers}))),
        "status": lambda: _status(session, address),
        "check": lambda: _check(session, address, target),
    }  # fmt: skip
    if action not in known:
        raise UsageError(
            f"no action {action!r}", where="demi cluster", remedy=nearest(action, known)
        )
    if action != "start" and not address:
        raise UsageError(
            "the address of the scheduler is missing", remedy=f"as in tcp://127.0.0.1:{PORT}"
        )
    return known[action]()


def _start(session: CommandSession, workers: int, port: int) -> int:
    """A scheduler and workers, until Ctrl-C."""
    need_dask()
    from distributed import LocalCluster

    logging.getLogger("distributed").setLevel(logging.ERROR)
    make: Any = LocalCluster  # it has few types
    try:
        started = make(
            n_workers=workers, threads_per_worker=1, host="127.0.0.1", scheduler_port=port,
            dashboard_address=f"127.0.0.1:{port + 1 if 0 < port < PORT_MAX else 0}",
        )  # fmt: skip
    except (OSError, RuntimeError) as error:
        first: BaseException = error
        while first.__cause__ is not None:
            first = first.__cause__
        raise UsageError(
            f"cannot listen on port {port}: {first}"[:200],
            where="--port",
            remedy="--port 0 takes a free one",
        ) from None
    with started:
        address = started.scheduler_address
        lines = (
            Line("cluster", f"{address}, {plural(workers, 'worker')}; Ctrl-C ends it"),
            Line("page", started.dashboard_link, wrap=False)
            if find_spec("bokeh")
            else Line("page", "none; with pip install bokeh, Dask shows its workers in a browser"),
            Line("next", command("fuzz", "raft", "--on", address), wrap=False),
        )
        session.writer.emit(Message("cluster", {"address": address, "workers": workers}, lines))
        sys.stdout.flush()
        with contextlib.suppress(KeyboardInterrupt):
            started.sync(started.scheduler.finished)
    return int(ExitCode.OK)


def _worker(address: str, workers: int) -> int:
    """Goes on as a worker of Dask."""
    need_dask()
    from demi.cluster.engine import connect

    connect(address).close()  # Dask's worker tries for long, and then prints a traceback
    words = [
        sys.executable, "-m", "distributed.cli.dask_worker", address, "--nworkers", str(workers),
        "--nthreads", "1", "--no-dashboard",
    ]  # fmt: skip
    os.execv(sys.executable, words)


def _status(session: CommandSession, address: str) -> int:
    """The workers, and whether their versions are those of this machine."""
    need_dask()
    from demi.cluster.engine import connect, versions

    client = connect(address)
    try:
        found = sorted(client.run(versions, on_error="return").items())
    finally:
        client.close()
    here, lines, alike = versions(), [], bool(found)
    for worker, there in found:
        known = there if isinstance(there, dict) else {"error": str(there)}
        alike = alike and known == here
        told = ", ".join(f"{name} {version}" for name, version in known.items())
        lines.append(Line("worker", f"{worker}: {told}", "good" if known == here else "bad"))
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
    """The same runs on each worker: do they end alike?"""
    from demi.fuzzer.run import RunSpan

    if not name:
        raise UsageError(
            "check needs a target", remedy=command("cluster", "check", address, "raft")
        )
    loaded = session.load(name)
    settings = session.settings(loaded.spec, {"seed": 0, "runs": CHECK_RUNS})
    job = prepare_hunt(session.project, loaded, replace(settings, on=address))
    with hunt_on(address, job.loaded, job.config, job.plan, CHECK_RUNS) as engine:
        blocks = engine.each(RunSpan(0, CHECK_RUNS, CHECK_SECONDS))
    job.subject.world.close()
    runs = min(len(block.sizes) for block in blocks.values())  # a block of slow runs ends early
    ended = {
        worker: (block.sizes[:runs], block.ends[:runs]) for worker, block in sorted(blocks.items())
    }
    kinds = {repr(one): worker for worker, one in reversed(ended.items())}
    text = f"{plural(runs, 'run')} of {job.loaded.target.name} on {plural(len(ended), 'worker')}"
    if len(kinds) == 1:
        line = Line("result", f"{text}: each worker gives the same", "good")
        session.writer.emit(summary("repeatable", ExitCode.OK, [line], [], workers=len(ended)))
        return int(ExitCode.OK)
    apart = ", ".join(sorted(kinds.values())[:2])
    lines = [Line("result", f"{text}: {apart} differ", "bad")]
    commands = [command("cluster", "status", address), command("check", job.loaded.spec)]
    session.writer.emit(summary("diverged", ExitCode.DIVERGED, lines, commands, workers=len(ended)))
    return int(ExitCode.DIVERGED)


@dataclass(frozen=True, slots=True)
class Remote:
    """A target with its settings.  code: `module:attribute` or `file.py:attribute`.

    judged: the invariants that are checked, None for all.  versions: of all that must be the same.
    address: of the cluster, for messages.
    """

    name: str
    code: str
    config: dict[str, Any]
    judged: tuple[str, ...] | None
    versions: dict[str, str]
    address: str

    def load(self, folder: Path) -> Callable[[], Subject]:
        """What makes the subject, in a process that has the files in `folder`.  Raises UsageError."""
        from demi.scheduler.sources import differences

        own_process()
        target = replace(
            load_code(self.code, folder, self.name, self.name).target, judged=self.judged
        )
        there = {**dict.fromkeys(self.versions, "none"), **_versions(target)}
        if other := differences(there, self.versions):
            status = command("cluster", "status", self.address)
            raise UsageError(
                f"the worker on {platform.node()} has other versions: {other}",
                where="--on",
                remedy=f"install the same on each machine; {status} shows all workers",
            )
        require(target.hash_seed)
        return lambda: make_subject(target, dict(self.config))


@dataclass(frozen=True, slots=True)
class RemoteHunt:
    """Blocks of a hunt.  plan: without its profile, which is the target's."""

    subject: Remote
    plan: FuzzPlan
    keep: int

    def begin(self, folder: Path) -> Callable[[], Callable[[RunSpan], Block]]:
        from demi.fuzzer.run import blocks

        make = self.subject.load(folder)

        def work() -> Callable[[RunSpan], Block]:
            subject = make()
            profile = replace(subject.target.profile(subject.config), steps=self.plan.steps)
            return blocks(subject, replace(self.plan, profile=profile), self.keep)

        return work


@dataclass(frozen=True, slots=True)
class RemoteExploration:
    """Subtrees of an exploration."""

    subject: Remote
    partition: Partition

    def begin(self, folder: Path) -> Callable[[], Callable[[SubtreeTask], Part]]:
        make = self.subject.load(folder)
        return lambda: self.partition.begin(make())


def hunt_on(
    address: str, loaded: LoadedTarget, config: dict[str, Any], plan: FuzzPlan, keep: int
) -> Cluster[RunSpan, Block]:
    sent = RemoteHunt(
        remote(address, loaded, config), replace(plan, profile=Profile(weights={})), keep
    )
    return _cluster(address, sent.begin, loaded)


def explore_on(
    address: str, loaded: LoadedTarget, config: dict[str, Any], partition: Partition
) -> Cluster[SubtreeTask, Part]:
    return _cluster(
        address, RemoteExploration(remote(address, loaded, config), partition).begin, loaded
    )


def remote(address: str, loaded: LoadedTarget, config: dict[str, Any]) -> Remote:
    target = loaded.target
    place, colon, attribute = loaded.source.rpartition(":")
    code = loaded.source
    if _is_file(place or attribute):
        name = Path(place or attribute).name
        code = f"{name}:{attribute}" if colon else name
    return Remote(loaded.spec, code, dict(config), target.judged, _versions(target), address)


def _is_file(code: str) -> bool:
    return code.endswith((".py", ".toml", *COMPOSE_SUFFIXES))


def files_of(loaded: LoadedTarget) -> dict[str, bytes]:
    """The files of a target that is not installed, by their names relative to where it is found.

    They are its sources, and the programs and folders that these name and that lie beside it.
    """
    from demi.scheduler.sources import sources_of

    beside, own = None, set[Path]()
    if _is_file(loaded.source.rpartition(":")[0] or loaded.source):
        file = Path(loaded.file).resolve()
        beside, own = file.parent, {file}
        if loaded.source.endswith(COMPOSE_SUFFIXES):
            own |= {one for one in [beside / ".env"] if one.is_file()}
    while True:
        sources = {one.resolve() for one in sources_of(loaded.target, *own)}
        named = own.union(*(_named(one, beside) for one in {*sources, *own} if beside))
        if named == own:
            break
        own = named
    roots = [*([beside] if beside else []), *(Path(one or ".").resolve() for one in sys.path)]
    found: dict[str, bytes] = {}
    for file in sorted(sources | own):
        root = next((root for root in roots if file.is_relative_to(root)), None)
        if root is not None:
            found[str(file.relative_to(root))] = file.read_bytes()
    return found


def _named(source: Path, beside: Path) -> set[Path]:
    """The files beside the target that a source names; where it names a folder in quotes, all in it."""
    if not _is_file(source.name):
        return set()
    text = source.read_text("utf-8", "replace")
    quoted = (
        r"[\w./+-]+" if source.name.endswith(COMPOSE_SUFFIXES) else r"(?<=[\"'])[\w./+-]+(?=[\"'])"
    )
    folders = [beside / word for word in set(re.findall(quoted, text)) if word.strip("./")]
    files = [beside / word for word in set(re.findall(r"[\w./+-]+", text))]
    files += [one for folder in folders if folder.is_dir() for one in folder.rglob("*")]
    found = {one.resolve() for one in files if one.is_file()}
    return {one for one in found if one.is_relative_to(beside)}


def need_dask() -> None:
    """Raises UsageError where the extra `cluster` is not installed."""
    if find_spec("distributed") is None:
        raise UsageError(
            "a cluster needs the package distributed", remedy="pip install distributed"
        )


def _versions(target: Any) -> dict[str, str]:
    from demi.scheduler.sources import versions_of

    return {"demi": __version__, **versions_of(target)}


def _cluster(address: str, begin: Begin, loaded: LoadedTarget) -> Cluster[Any, Any]:
    need_dask()
    from demi.cluster.engine import Cluster

    return Cluster(address, begin, files_of(loaded), loaded.target.hash_seed)
