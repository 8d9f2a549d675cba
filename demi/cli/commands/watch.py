"""`demi watch TRACE EXPRESSION...`: prints that nobody put into the program, over a whole recorded run.

Not here: evaluating (`demi/debugger/expressions.py`).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import typer

from demi.cli.commands.replay import ReplayJob, check_innocent, python_nodes, tell_diverged
from demi.cli.options import Sets, TargetOption, TraceFile, names_trace
from demi.console.messages import command, new_value
from demi.console.session import CommandSession
from demi.console.writer import Line, Message
from demi.core.errors import ExitCode, UsageError
from demi.core.formatting import plural
from demi.debugger.expressions import NewValue

if TYPE_CHECKING:
    from demi.debugger.expressions import LineReached, Watching
    from demi.scheduler.replay import Divergence


def watch(
    context: typer.Context,
    trace: TraceFile = None,
    words: Annotated[
        list[str] | None,
        typer.Argument(
            help="NODE.FIELD, or any expression; the names of nodes are the nodes.",
            metavar="EXPRESSION...",
        ),
    ] = None,
    line: Annotated[
        str,
        typer.Option(
            help="Print whenever the run reaches this line, with the names that are known there.",
            metavar="FILE:LINE",
        ),
    ] = "",
    node: Annotated[
        str,
        typer.Option(
            help="For a program in another language: its node, and variables of it as expressions."
        ),
    ] = "",
    set_: Sets = None,
    target: TargetOption = "",
) -> int:
    """Print values over a whole recorded run, whenever they change.

    What the trace shows needs no target; for everything else the run happens again.

    For programs in other languages it is each write to a variable, with the functions that did it.

    \b
    Examples:
      demi watch traces/raft/raft-45.min.jsonl n1.role "len(n2.log)"
      demi watch traces/raft/raft-45.min.jsonl --line node.py:82 sender msg
    """
    from demi.debugger.expressions import Watching
    from demi.debugger.visits import visit_of

    session: CommandSession = context.obj
    if trace is not None and not names_trace(trace):  # an expression about the latest finding
        words, trace = [str(trace), *(words or ())], None
    run = session.read(trace)
    if not words and not line:
        raise UsageError("nothing to watch", remedy="name an expression, as in n1.role, or --line")
    visit_of(run, node=node)
    watching = None if line or node else Watching(run, words or ())
    if watching is not None and not watching.expressions:
        for value in watching.values(run.entries):
            session.writer.emit(new_value(value))
        return ExitCode.OK
    loaded, subject = session.recorded(run, target, list(set_ or []))
    job = ReplayJob(session, loaded, subject, run, set_ or ())
    with subject:
        session.warn_of_other_version(run, subject)
        if node and not line:
            return _writes(job, node, words or [])
        return _line(job, line, words or []) if watching is None else _values(job, watching)


def _values(job: ReplayJob, watching: Watching) -> int:
    with job.session.progress():
        seen = watching.run(job.subject, python_nodes(job))
    check_innocent(job, watching, seen.divergence)
    for value in watching.values(seen.entries):
        job.session.writer.emit(new_value(value))
    return _ended(job, seen.divergence)


def _writes(job: ReplayJob, node: str, variables: list[str]) -> int:
    """Who wrote to variables of a program."""
    from demi.debugger.writes import writes
    from demi.interpose.python.inspection import inside

    if inside(job.subject.world) is not None:
        remedy = command("watch", *job.arguments, f"{node}.{variables[0]}")
        raise UsageError(f"{node} is Python, where expressions name their nodes", remedy=remedy)
    for variable in variables:
        for one in writes(job.subject, job.trace, node, variable):
            event = job.trace.entries[one.step - 1].id if one.step else "start"
            job.session.writer.emit(
                new_value(
                    NewValue(one.step, variable, one.value, event, (node, variable), one.stack)
                )
            )
    return ExitCode.OK


def _line(job: ReplayJob, place: str, words: list[str]) -> int:
    from demi.debugger.expressions import reached
    from demi.debugger.program import ProgramFiles, line_in

    nodes, times = python_nodes(job), 0

    def tell(found: LineReached) -> None:
        nonlocal times
        times += 1
        values = ", ".join(f"{word} = {value}" for word, value in found.values.items())
        text = f"{times:>4}  step {found.step} of {len(job.trace)}  {found.event}"
        data = {"time": times, "step": found.step, "event": found.event, "values": found.values}
        row = Line("line", text + (f"  {values}" if values else ""), wrap=False)
        job.session.writer.emit(Message("line", data, (row,)))

    files = ProgramFiles(job.subject.target, nodes)
    seen = reached(job.subject, job.trace, nodes, line_in(files, place), words, tell)
    if not times:
        said = f"{place} is not reached in {plural(len(seen.entries), 'step')}"
        job.session.writer.emit(Message("line", {"time": 0}, (Line("line", said),)))
    return _ended(job, seen.divergence)


def _ended(job: ReplayJob, found: Divergence | None) -> int:
    if found is None:
        return ExitCode.OK
    tell_diverged(job, found)
    return ExitCode.DIVERGED
