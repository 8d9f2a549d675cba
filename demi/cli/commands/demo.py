"""`demi demo [SYSTEM]`: find and minimize a bug in a real system, and show it here and as a page."""

from __future__ import annotations

import importlib.util
import re
import shutil
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from demi.console.session import CommandSession, write_file
from demi.console.writer import WIDTH, Line
from demi.core.errors import ExitCode, UsageError, nearest
from demi.engine.loading.settings import NOWHERE
from demi.engine.prepare import PreparedHunt, prepare_hunt

if TYPE_CHECKING:
    from demi.engine.events import MinimizedViolation


@dataclass(frozen=True, slots=True)
class Demonstration:
    """A known bug of an installed target.

    about: a description of the system.
    """

    target: str
    bug: str
    about: str
    seed: int = 1


SYSTEMS = {
    "library": Demonstration(
        "pysyncobj", "84", "three nodes of the Raft library pysyncobj, unmodified"
    ),
    "services": Demonstration("shop", "timeout-budget", "eight services of a shop, unmodified"),
    "network": Demonstration("sdn", "R1", "a controller, three switches and three hosts"),
    "processes": Demonstration(
        "redis",
        "lost_write",
        "a primary, a replica and a sentinel of Redis, unmodified, and two clients",
        seed=1005,
    ),
    "raft": Demonstration("raft", "raft-45", "the Raft that demi includes, four nodes"),
}
"""The demonstrations by name, in the order of a tour."""
LAST_RELEASE = "0.3.15"  # of pysyncobj that has the bug
RUNS = 20_000
MAX_TIME = "5m"  # The default seeds need seconds; a slow or busy machine must get there too.
OUT = "traces/demo"
SERVERS_NEED = ("redis-server", "redis-cli"), "apt-get install redis-server"


def demo(
    context: typer.Context,
    system: Annotated[
        str,
        typer.Argument(
            help="The demonstration to run: library, services, network, processes or raft.",
            metavar="[SYSTEM]",
        ),
    ] = "library",
    seed: Annotated[
        int | None, typer.Option(help="The seed of the first run.", min=0, show_default=False)
    ] = None,
    out: Annotated[str, typer.Option(help="The directory for traces and pages.")] = OUT,
) -> int:
    """Find, minimize and show a real bug, in the kind of system that you name.

    \b
    library    a Raft library from PyPI that elects two leaders
    services   a shop that charges an order which it reports as failed
    network    an OpenFlow controller that loses a host which moved
    processes  Redis servers that lose a write
    raft       a Raft with a published bug, written for demi

    The exit code is 0 if the bug was found and shown, or if the system cannot run here.

    \b
    Examples:
      demi demo
      demi demo services --seed 7
    """
    from demi.console.hunt import HuntReporter
    from demi.console.hunt_summary import summarize
    from demi.console.messages import notice, summary
    from demi.engine.events import (
        FindingReported,
        HuntEvent,
        HuntStarted,
        SearchStopped,
        StoryConfirmed,
    )
    from demi.engine.searching.hunt import run_hunt, verdict_of

    session: CommandSession = context.obj
    if system not in SYSTEMS:
        remedy = nearest(system, list(SYSTEMS))
        raise UsageError(f"there is no demonstration {system!r}", where="demi demo", remedy=remedy)
    names = list(SYSTEMS)
    following = names[(names.index(system) + 1) % len(names)]
    why, remedy = _missing_requirement(system)
    if why:
        lines = (Line("skipped", why), Line("remedy", remedy))
        session.writer.emit(
            summary("skipped", ExitCode.OK, lines, [f"demi demo {following}"], why=why)
        )
        return int(ExitCode.OK)
    if system == "library" and not _has_bug():
        system = "raft"
        more = f"to see the bug in a released library: pip install pysyncobj=={LAST_RELEASE}"
        session.writer.note(notice("more", more))
    shown = SYSTEMS[system]
    seed = shown.seed if seed is None else seed
    loaded = session.load(shown.target)
    given = {"seed": str(seed), "out": out, "runs": RUNS, "max_time": MAX_TIME}
    settings = session.settings(shown.target, {**given, "minimize": True, "store": NOWHERE})
    job = prepare_hunt(session.project, loaded, settings, bug=shown.bug)
    version = loaded.target.version(job.config)
    words = f"demi fuzz {shown.target} --bug {shown.bug} --seed {seed}"
    session.writer.note(notice("demo", f"{shown.about}{version and f' ({version})'}"))
    session.writer.note(notice("bug", loaded.target.bugs[shown.bug].doc))
    session.writer.note(notice("seed", f"{seed}; the same as: {words}"))

    def listen(event: HuntEvent) -> None:
        """Report as `demi fuzz` does, except for the violation, which is shown with its picture."""
        if not isinstance(event, HuntStarted | FindingReported | StoryConfirmed):
            reporter(event)
        if isinstance(event, SearchStopped) and event.result.found:
            found = event.result.found[0]
            where = f"in run {found.number + 1}, seed {found.seed}, {found.steps} steps"
            session.writer.note(notice("found", f"{where}; minimizing it now"))

    with job.subject:
        with HuntReporter(session, job) as reporter:
            finished = run_hunt(job, listen)
        finished.raise_error()
        if not finished.findings:
            session.writer.emit(summarize(job, finished))
            return int(verdict_of(finished).exit_code)
        return _show_finding(session, job, finished.findings[0], system, following)


def _show_finding(
    session: CommandSession,
    job: PreparedHunt,
    finding: MinimizedViolation,
    system: str,
    following: str,
) -> int:
    """Print the finding, write its page, and suggest `following`, the next system of the tour."""
    from demi.cli.commands.view import render_trace_messages
    from demi.console.messages import command, notice, summary
    from demi.console.violation import raise_minimizer_error, write_finding
    from demi.export.registry import FORMATS
    from demi.export.steps import Source

    write_finding(session.writer, job.subject, finding, ())
    raise_minimizer_error(session, job.loaded, finding)
    for message in render_trace_messages(finding.trace, WIDTH):
        session.writer.emit(message)
    path = finding.original_path
    original = finding.original
    page = Path(job.settings.out) / f"{system}.html"
    source = Source(finding.trace, finding.path.name, original if finding.report else None)
    write_file(page, FORMATS["html"].write(source))
    session.writer.emit(notice("page", f"{page}, to be opened in a browser", saved=str(page)))
    lenient = [] if job.subject.world.capabilities.exact else ["--lenient"]
    commands = [
        command("replay", finding.path, "--times", 20, *lenient),
        command("view", finding.path),
        command("demo", following),
    ]
    code = ExitCode.INTERRUPTED if finding.interrupted else ExitCode.OK
    session.writer.emit(
        summary("demonstrated", code, (), commands, saved=str(path), page=str(page))
    )
    return int(code)


def _has_bug() -> bool:
    """Tell whether the installed release of pysyncobj has the bug."""
    from importlib.metadata import version

    if importlib.util.find_spec("pysyncobj") is None:
        return False
    return _version_numbers(version("pysyncobj")) <= _version_numbers(LAST_RELEASE)


def _version_numbers(release: str) -> list[int]:
    """Return the first three numbers of a version string."""
    return [int(number) for number in re.findall(r"\d+", release)[:3]]


def _missing_requirement(system: str) -> tuple[str, str]:
    """Return why a system cannot run here and what to do about it, or two empty strings."""
    from demi.engine.loading.importing import missing_packages
    from demi.interpose.processes.programs.launch import missing

    packages = [] if system == "library" else missing_packages(SYSTEMS[system].target)
    if packages:
        names = " ".join(packages)
        return f"not installed: {names.replace(' ', ', ')}", f"pip install {names}"
    if system != "processes":
        return "", ""
    programs, package = SERVERS_NEED
    absent = [program for program in programs if shutil.which(program) is None]
    return (f"not installed: {', '.join(absent)}", package) if absent else missing()
