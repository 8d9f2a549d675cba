"""`demi shell TRACE`: inspect a node's files or memory, or query it, as it was after a step."""

from __future__ import annotations

import os
import subprocess
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from demi.cli.options import Sets, TargetOption, TraceFile
from demi.console.messages import command, notice
from demi.console.session import CommandSession
from demi.console.writer import JsonWriter, Line, Message
from demi.core.errors import DivergenceError, ExitCode, UsageError
from demi.core.formatting import plural
from demi.core.identity import TESTS_PREFIX
from demi.engine.loading.loader import COMMAND_RACES_TARGET

if TYPE_CHECKING:
    from demi.debugger.stopped_system import StoppedSystem
    from demi.debugger.visits import Visit


def shell(
    context: typer.Context,
    trace: TraceFile = None,
    at: Annotated[
        str, typer.Option(help="Stop after this step: its number or its event id [the last].")
    ] = "",
    node: Annotated[
        str, typer.Option(help="The node to inspect [the one that ran in the step].")
    ] = "",
    do: Annotated[
        list[str] | None,
        typer.Option(
            help="Run this in the shell; repeatable. The shell exits after the last.",
            metavar="COMMAND",
        ),
    ] = None,
    ask: Annotated[
        str,
        typer.Option(
            help="Run this command inside the system, where {NODE} is the address of a node.",
            metavar="COMMAND",
        ),
    ] = "",
    core: Annotated[
        Path | None,
        typer.Option(help="Write a core file of each process of the node into this directory."),
    ] = None,
    set_: Sets = None,
    target: TargetOption = "",
) -> int:
    """Inspect a node of a recorded run as it was after a step.

    Without options it opens a shell in a copy of the node's files. --ask sends a command, or an HTTP
    request for Python services, while the rest of the system is held still; the exit code is 5 if
    there is no answer. --core works for nodes that are processes.

    \b
    Examples:
      demi shell redis.min.jsonl --at 45 --node r1
      demi shell redis.min.jsonl --at 45 --ask 'redis-cli -h {r1} smembers x'
      demi shell orders.min.jsonl --ask 'GET http://orders:8000/orders'
      demi shell redis.min.jsonl --at 45 --node r1 --core cores
    """
    from demi.cli.refinding import LocalRun
    from demi.debugger.stopped_system import StoppedSystem
    from demi.debugger.visits import title, visit_of

    session: CommandSession = context.obj
    run = session.read(trace)
    if run.header.target == COMMAND_RACES_TARGET:
        raise UsageError(
            "demi cannot inspect an application that a test command starts",
            remedy="run demi view, which shows the statements in their order",
        )
    visit = visit_of(run, at or str(len(run)), node)
    if run.header.target.startswith(TESTS_PREFIX) and visit.node == "test" and not (ask or core):
        text = "a test runs in your project, so its own folder is empty; use demi debug"
        session.writer.emit(notice("note", text))
    loaded, subject = session.load_recorded_target(run, target, list(set_ or []))
    with LocalRun(session, loaded, subject, run) as local:
        session.warn_of_other_version(run, subject)
        local.follow_older_rules(visit.step if at else 0)
        run = local.trace
        visit = visit_of(run, at or str(len(run)), node)
        try:
            stopped = StoppedSystem(local.subject, run, visit.step)
        except DivergenceError as error:
            if set_:
                raise
            local.recover(error, visit.step if at else 0)
            run = local.trace
            visit = visit_of(run, at or str(len(run)), node)
            stopped = StoppedSystem(local.subject, run, visit.step)
        about = {"step": visit.step, "node": visit.node}
        session.writer.note(
            Message("visit", about, (Line("after", title(run, visit.step), wrap=False),))
        )
        is_answered = not ask or _query_system(session, stopped, node, ask)
        if core is not None:
            _write_cores(session, stopped, visit, core)
        if do or not (ask or core):
            _open_shell(session, stopped, visit, do or ())
    return ExitCode.OK if is_answered else ExitCode.NOTHING


def _query_system(
    session: CommandSession, stopped: StoppedSystem, node: str, question: str
) -> bool:
    """Run a command against the stopped system, print its output, and return whether it responded."""
    lines: list[str] = []

    def show(line: str) -> None:
        """Collect and print one line of the command's output."""
        lines.append(line)
        session.writer.emit(Message("said", {"text": line}, (Line("", line, wrap=False, room=0),)))

    done = stopped.ask(node, question, show)
    outcome = (
        "no answer"
        if done.code is None
        else f"status {done.code}"
        if done.code >= 100
        else f"exit {done.code}"
    )
    for failure in done.failures:
        row = Line(
            "crashed", f"{failure.node} has exited with {failure.error}: {failure.message}", "bad"
        )
        session.writer.emit(
            Message("crashed", {"node": failure.node, "error": failure.error}, (row,))
        )
    summary_text = f"{outcome}, {plural(done.events, 'event')} later; the recorded run is untouched"
    data = {"code": done.code, "events": done.events, "lines": lines, "released": done.released}
    rows = [Line("ended", summary_text)]
    if done.released and done.code is not None:
        text = (
            f"the answer had to wait for {plural(done.released, 'event')} of the rest of the system,"
            " so it may describe a later state"
        )
        rows.append(Line("note", text, "warn"))
    session.writer.emit(Message("asked", data, tuple(rows)))
    return done.code is not None


def _write_cores(
    session: CommandSession, stopped: StoppedSystem, visit: Visit, folder: Path
) -> None:
    """Write a core file of each process of a node, and print how to open it."""
    for core in stopped.write_cores(visit.node, folder):
        size = f"{core.size / 1e6:.1f} MB, {plural(core.threads, 'thread')}"
        lines = (
            Line("core", f"{core.path}  {size}", wrap=False),
            Line("next", f"gdb {core.program} {core.path}", wrap=False),
        )
        data = {
            "path": str(core.path),
            "program": core.program,
            "threads": core.threads,
            "bytes": core.size,
        }
        session.writer.emit(Message("core", data, lines))


def _open_shell(
    session: CommandSession, stopped: StoppedSystem, visit: Visit, commands: Sequence[str]
) -> None:
    """Open a shell or run commands in a copy of a node's files, so that the run is not affected."""
    is_json = isinstance(session.writer, JsonWriter)
    if is_json and not commands:
        raise UsageError(
            "an interactive shell cannot be combined with --json",
            remedy=command("shell", session.trace, "--do", "ls -l"),
        )
    with tempfile.TemporaryDirectory(prefix=f"demi-{visit.node}-") as temporary:
        folder = Path(temporary) / visit.node
        stopped.copy_files(visit.node, folder)
        if not commands:
            subprocess.run([os.environ.get("SHELL", "sh")], cwd=folder, check=False)
        for line in commands:
            done = subprocess.run(
                ["sh", "-c", line],
                cwd=folder,
                check=False,
                text=True,
                errors="replace",
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
            )
            lines = [Line("", row, wrap=False, room=0) for row in done.stdout.splitlines()]
            data = {"command": line, "code": done.returncode, "text": done.stdout}
            session.writer.emit(Message("shell", data, tuple(lines)))
