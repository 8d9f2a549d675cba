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

_LINE_OPTIONS = "--if, --writes, --steps, --from, --to and --limit"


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
            help="Evaluate the expressions at this line, each time the run reaches it. For processes,"
            " FILE:FIRST-LAST or FILE:FUNCTION also shows which lines run.",
            metavar="FILE:LINE",
        ),
    ] = "",
    node: Annotated[
        str,
        typer.Option(
            help="Watch only this process. Without --line, follow a global variable of its program."
        ),
    ] = "",
    set_: Sets = None,
    target: TargetOption = "",
    condition: Annotated[
        str,
        typer.Option(
            "--if", help="Print only the visits at which this holds.", metavar="EXPRESSION"
        ),
    ] = "",
    writes: Annotated[
        bool,
        typer.Option(
            "--writes", help="Find a field at --line, and print each change of it with its callers."
        ),
    ] = False,
    steps: Annotated[
        str, typer.Option(help="Watch only these numbered steps of the story.", metavar="N[-M]")
    ] = "",
    first: Annotated[
        int, typer.Option("--from", help="Watch from this event of the trace on.", min=0)
    ] = 0,
    last: Annotated[
        int | None, typer.Option("--to", help="Watch up to this event of the trace.", min=1)
    ] = None,
    limit: Annotated[
        int | None,
        typer.Option(
            help="End after so many stops [20,000, or 200,000 without expressions].", min=1
        ),
    ] = None,
) -> int:
    """Print values whenever they change during a recorded run.

    Fields that the trace records need no target. For other expressions the run is replayed.

    For servers in Go, C, C++, Rust or Python, --line works like a print statement that is added afterwards,
    on all nodes. The options from --if on apply only to that.

    \b
    Examples:
      demi watch traces/raft/raft-45.min.jsonl n1.role "len(n2.log)"
      demi watch traces/raft/raft-45.min.jsonl --line node.py:82 sender msg
      demi watch 1 --line raft.go:appendEntries --steps 2-4
      demi watch 1 --line raft.go:120 r.term "len(r.log)" --if "r.term > 1"
      demi watch 1 --line raft.go:120 r.commit --writes
    """
    from demi.debugger.expressions import WatchSet
    from demi.debugger.visits import visit_of
    from demi.interpose.processes.world import processes

    session: CommandSession = context.obj
    if trace is not None and not is_trace_argument(trace):  # an expression about the latest finding
        expressions = [str(trace), *(expressions or ())]
        trace = None
    run = session.read(trace)
    if not expressions and not line:
        raise UsageError(
            "there is nothing to watch", remedy="name an expression, as in n1.role, or --line"
        )
    visit_of(run, node=node)
    is_narrowed = bool(condition or writes or steps or first or last or limit)
    if is_narrowed and not line:
        raise UsageError(f"{_LINE_OPTIONS} need --line", remedy="add --line FILE:LINE")
    watching = None if line or node else WatchSet(run, expressions or ())
    if watching is not None and not watching.expressions:
        for value in watching.values(run.entries):
            session.writer.emit(value_change_message(value))
        return ExitCode.OK
    from demi.cli.refinding import LocalRun

    loaded, subject = session.load_recorded_target(run, target, list(set_ or []))
    with LocalRun(session, loaded, subject, run) as local:
        session.warn_of_other_version(run, subject)
        local.follow_older_rules(last or first)
        job = ReplayJob(session, loaded, local.subject, local.trace, set_ or ())
        if line and processes(job.subject.world) is not None:
            from demi.cli.line_watching import check_question, print_lines
            from demi.debugger.line_watch.question import Place, Question

            nodes = [node] if node else []
            texts = [*dict.fromkeys(expressions or ())]
            place = Place.parse(line)
            question = Question(place, texts, condition, writes, nodes, first, last, limit or 0)
            check_question(question, job.trace, steps)
            return print_lines(job, local, question, steps)
        if is_narrowed:
            raise UsageError(
                f"{_LINE_OPTIONS} work only for programs that run as processes",
                remedy="leave them out; an expression without --line is printed when it changes",
            )
        if node and not line:
            return _watch_writes(job, node, expressions or [])
        if watching is None:
            return _watch_line(job, line, expressions or [])
        return _watch_expressions(job, WatchSet(job.trace, expressions or ()))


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

    nodes = python_nodes(job)
    times = 0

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
