"""`demi watch TRACE EXPRESSION...`: print how values change during a recorded run."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import typer

from demi.cli.commands.replay import ReplayJob, python_nodes, reject_side_effects, report_divergence
from demi.cli.options import Sets, TargetOption, TraceFile, is_trace_argument
from demi.console.messages import command, value_change_message
from demi.console.session import CommandSession
from demi.console.writer import Line, Message
from demi.core.errors import ExitCode, UsageError
from demi.core.formatting import plural
from demi.debugger.expressions import NewValue

if TYPE_CHECKING:
    from demi.debugger.expressions import LineReached, WatchSet
    from demi.scheduler.replay import Divergence


def watch(
    context: typer.Context,
    trace: TraceFile = None,
    expressions: Annotated[
        list[str] | None,
        typer.Argument(
            help="NODE.FIELD, or any Python expression over the names of the nodes.",
            metavar="EXPRESSION...",
        ),
    ] = None,
    line: Annotated[
        str,
        typer.Option(
            help="Evaluate the expressions at this line, each time the run reaches it.",
            metavar="FILE:LINE",
        ),
    ] = "",
    node: Annotated[
        str,
        typer.Option(help="For a program in another language: the node whose variables to watch."),
    ] = "",
    set_: Sets = None,
    target: TargetOption = "",
) -> int:
    """Print values whenever they change during a recorded run.

    Fields that the trace records need no target. For other expressions the run is replayed.

    For programs in other languages, it prints each write to a variable with the stack that made it.

    \b
    Examples:
      demi watch traces/raft/raft-45.min.jsonl n1.role "len(n2.log)"
      demi watch traces/raft/raft-45.min.jsonl --line node.py:82 sender msg
    """
    from demi.debugger.expressions import WatchSet
    from demi.debugger.visits import visit_of

    session: CommandSession = context.obj
    if trace is not None and not is_trace_argument(trace):  # an expression about the latest finding
        expressions, trace = [str(trace), *(expressions or ())], None
    run = session.read(trace)
    if not expressions and not line:
        raise UsageError(
            "there is nothing to watch", remedy="name an expression, as in n1.role, or --line"
        )
    visit_of(run, node=node)
    watching = None if line or node else WatchSet(run, expressions or ())
    if watching is not None and not watching.expressions:
        for value in watching.values(run.entries):
            session.writer.emit(value_change_message(value))
        return ExitCode.OK
    loaded, subject = session.load_recorded_target(run, target, list(set_ or []))
    job = ReplayJob(session, loaded, subject, run, set_ or ())
    with subject:
        session.warn_of_other_version(run, subject)
        if node and not line:
            return _watch_writes(job, node, expressions or [])
        return (
            _watch_line(job, line, expressions or [])
            if watching is None
            else _watch_expressions(job, watching)
        )


def _watch_expressions(job: ReplayJob, watching: WatchSet) -> int:
    """Replay the run, and print each change of the watched expressions."""
    with job.session.progress():
        seen = watching.run(job.subject, python_nodes(job))
    reject_side_effects(job, watching, seen.divergence)
    for value in watching.values(seen.entries):
        job.session.writer.emit(value_change_message(value))
    return _exit_code(job, seen.divergence)


def _watch_writes(job: ReplayJob, node: str, variables: list[str]) -> int:
    """Print each write to the variables of a traced process, with the stack that made it."""
    from demi.debugger.writes import list_writes
    from demi.interpose.python.inspection import inside

    if inside(job.subject.world) is not None:
        remedy = command("watch", *job.arguments, f"{node}.{variables[0]}")
        raise UsageError(
            f"--node is not needed for the Python node {node}; put its name into the expression",
            remedy=remedy,
        )
    for variable in variables:
        for write in list_writes(job.subject, job.trace, node, variable):
            event = job.trace.entries[write.step - 1].id if write.step else "start"
            job.session.writer.emit(
                value_change_message(
                    NewValue(
                        write.step, variable, write.value, event, (node, variable), write.stack
                    )
                )
            )
    return ExitCode.OK


def _watch_line(job: ReplayJob, place: str, expressions: list[str]) -> int:
    """Print the expressions each time the run reaches a source line."""
    from demi.debugger.expressions import watch_line
    from demi.debugger.program import ProgramFiles, line_in

    nodes, times = python_nodes(job), 0

    def show(found: LineReached) -> None:
        """Print the watched values for one visit of the source line."""
        nonlocal times
        times += 1
        values = ", ".join(f"{word} = {value}" for word, value in found.values.items())
        text = f"{times:>4}  step {found.step} of {len(job.trace)}  {found.event}"
        data = {"time": times, "step": found.step, "event": found.event, "values": found.values}
        row = Line("line", text + (f"  {values}" if values else ""), wrap=False)
        job.session.writer.emit(Message("line", data, (row,)))

    files = ProgramFiles(job.subject.target, nodes)
    seen = watch_line(job.subject, job.trace, nodes, line_in(files, place), expressions, show)
    if not times:
        text = f"{place} is not reached in {plural(len(seen.entries), 'step')}"
        job.session.writer.emit(Message("line", {"time": 0}, (Line("line", text),)))
    return _exit_code(job, seen.divergence)


def _exit_code(job: ReplayJob, found: Divergence | None) -> int:
    """Report a divergence, if there was one, and return the exit code."""
    if found is None:
        return ExitCode.OK
    report_divergence(job, found)
    return ExitCode.DIVERGED
