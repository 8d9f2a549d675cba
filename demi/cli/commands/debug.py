"""`demi debug TRACE`: stop in a debugger at any step of a recorded run. The prompt is `demi/debugger`."""

from __future__ import annotations

import json
import re
import sys
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Annotated, NamedTuple

import typer

from demi.cli.commands.replay import ReplayJob, report_divergence
from demi.cli.options import Sets, TargetOption, TraceFile
from demi.console.messages import command
from demi.console.session import CommandSession
from demi.console.writer import JsonWriter, Line, Message
from demi.core.errors import DivergenceError, ExitCode, UsageError
from demi.core.formatting import plural
from demi.core.quoting import visible_lines
from demi.engine.loading.loader import COMMAND_RACES_TARGET, RACES_TARGET, LoadedTarget

if TYPE_CHECKING:
    from demi.cli.refinding import LocalRun
    from demi.debugger.visiting import VisitEnd
    from demi.debugger.visits import Start, Visit
    from demi.interpose.python.inspection import Inside
    from demi.trace.model import Trace


def debug(
    context: typer.Context,
    trace: TraceFile = None,
    at: Annotated[
        str,
        typer.Option(help="The step to stop at: its number or its event id [the deciding step]."),
    ] = "",
    node: Annotated[
        str, typer.Option(help="Inspect this node, even if it does not run in the step.")
    ] = "",
    break_: Annotated[
        str,
        typer.Option(
            "--break",
            help="Stop when the run reaches this line for the first or the NTH time.",
            metavar="FILE:LINE[:NTH]",
        ),
    ] = "",
    listen: Annotated[
        int | None,
        typer.Option(
            help="Wait on this port of 127.0.0.1 for an editor, such as VS Code.",
            metavar="PORT",
            min=0,
            max=65535,
        ),
    ] = None,
    do: Annotated[
        list[str] | None,
        typer.Option(
            help="Run this debugger command; repeatable. The debugger exits after the last one.",
            metavar="COMMAND",
        ),
    ] = None,
    lenient: Annotated[
        bool,
        typer.Option(
            "--lenient",
            help=(
                "Skip recorded events that can no longer happen, for example because the code"
                " has changed."
            ),
        ),
    ] = False,
    gdb: Annotated[
        bool, typer.Option("--gdb", help="Debug a Python process with gdb, as a native program.")
    ] = False,
    set_: Sets = None,
    target: TargetOption = "",
) -> int:
    """Stop in a debugger at any step of a recorded run.

    For Python the debugger is pdb, with these further commands: `back` steps back one line, `at N`
    jumps to another step, `node NAME` and `thread N` show where others wait, and `event` shows the
    current event. This includes Python programs that run as processes, as beside a database server.

    For programs in other languages it is gdb, in which `continue` and `reverse-continue` move through
    the recorded run. Without --at, it starts at the deciding line, or else where the program ends.

    If the trace diverges here, its failure is found again first, and the exit code is 4 if that fails.

    \b
    Examples:
      demi debug traces/raft/raft-45.min.jsonl
      demi debug traces/raft/raft-45.min.jsonl --at 5 --node n2
    """
    from demi.cli.refinding import LocalRun
    from demi.debugger.visits import visit_of
    from demi.interpose.processes.world import processes

    session: CommandSession = context.obj
    run = session.read(trace)
    if run.header.target == COMMAND_RACES_TARGET:
        raise UsageError(
            "demi cannot open a debugger in an application that a test command starts",
            remedy="run demi view, which shows the statements in their order",
        )
    visit = visit_of(run, at, node)
    loaded, subject = session.load_recorded_target(run, target, list(set_ or []))
    with LocalRun(session, loaded, subject, run) as local:
        session.warn_of_other_version(run, subject)
        options = _Options(at, node, break_, listen, do, lenient, gdb, set_ or ())
        if not lenient:
            local.follow_older_rules(visit.step if at else 0)
        if not (lenient or set_) and local.can_be_replaced:
            if (
                processes(local.subject.world) is not None
            ):  # A replay takes seconds, so one should suffice.
                with suppress(DivergenceError):
                    return _open_debugger(session, loaded, local, options, is_strict=True)
            _follow_failure(local, visit.step if at else 0)
        return _open_debugger(session, loaded, local, options, is_strict=False)


class _Options(NamedTuple):
    at: str
    node: str
    break_: str
    listen: int | None
    do: Sequence[str] | None
    lenient: bool
    gdb: bool
    sets: Sequence[str]


def _open_debugger(
    session: CommandSession,
    loaded: LoadedTarget,
    local: LocalRun,
    options: _Options,
    *,
    is_strict: bool,
) -> int:
    """Debug a run. With `is_strict`, raise DivergenceError if it diverges before the first stop."""
    from demi.debugger.program import ProgramFiles, line_in, split_breakpoint
    from demi.debugger.visiting import Breakpoint, DebuggerVisit
    from demi.debugger.visiting import debug as visit_run
    from demi.debugger.visits import starting_point, visit_of
    from demi.interpose.python.inspection import inside

    at, node, break_, listen, do, lenient, gdb, sets = options
    run = local.trace
    subject = local.subject
    job = ReplayJob(session, loaded, subject, run, sets)
    start = None if at or node else starting_point(run)
    visit = visit_of(run, str(start.step), start.node) if start else visit_of(run, at, node)
    if subject.target.name == RACES_TARGET:
        return _debug_request(
            job,
            visit.step if at else _racing_step(run, node),
            node,
            do,
            has_other_options=bool(break_ or listen or lenient),
        )
    nodes = inside(subject.world)
    if nodes is None and listen:
        raise UsageError(
            "an editor can debug only Python code that runs inside demi's own process",
            where="--listen",
            remedy="leave out --listen, and demi opens pdb or gdb",
        )
    if nodes is None and not gdb and not any(map(_GDB_COMMAND.match, do or ())):
        code = _debug_python_process(
            job, visit, do, break_, start=start, node=node, is_strict=is_strict
        )
        if code is not None:
            return code
    if nodes is None:
        if break_:
            return _debug_at_breakpoint(job, visit, options)
        return _debug_program(job, visit, do or (), start, end=not at, lenient=lenient)
    if listen:
        return _debug_in_editor(job, nodes, visit.step, listen)
    files = ProgramFiles(subject.target, nodes)
    place, nth = split_breakpoint(break_)
    where = (Breakpoint(*line_in(files, place), nth),) if break_ else ()
    resting = node and run.entries[visit.step - 1].name.node != node
    line = None if break_ else 0 if resting else 1
    typed = tuple(do) if do else None
    own = start.line if start and not break_ else None
    goal = Breakpoint(own.file, own.line, start.nth) if own and start else None
    with debugger_output(bool(do) and isinstance(session.writer, JsonWriter)) as (out, text):
        first = DebuggerVisit(
            *(visit.step, line, visit.node, where),
            lenient=lenient,
            typed=typed,
            out=out,
            goal=goal,
        )
        ended = visit_run(subject, run, nodes, first)
        said = text()
    if not ended.stopped and (lenient or ended.divergence is None):
        if not break_:
            raise UsageError(
                f"step {visit.step} of the trace no longer happens with the current code",
                where=run.entries[visit.step - 1].id,
                remedy=command("replay", *job.arguments, "--lenient"),
            )
        raise UsageError(
            f"the run does not reach {break_}",
            remedy=command("watch", *job.arguments, "--line", ":".join(break_.split(":")[:2])),
        )
    return report_end(job, ended, said, lenient)


def _follow_failure(local: LocalRun, step: int) -> None:
    """Replace a trace that diverges before the `step` that was asked for or, for 0, before its end."""
    if (found := local.find_divergence(step or None)) is None:
        return
    # A step that begins as recorded is the right one, and the user may want to see why it ends otherwise.
    if not (step and found.step == step - 1 and found.what not in ("the event", "msg")):
        local.replace(found, step)


def _racing_step(trace: Trace, node: str) -> int:
    """Return the deciding step of a race, or 0 if another request is asked for or it is unknown."""
    from demi.render.cause import find_cause

    deciding = find_cause(trace).deciding
    return deciding.step if deciding and deciding.basis == "race" and not node else 0


def _native_start(trace: Trace, start: Start) -> tuple[int, list[str]]:
    """Return the step at which gdb opens, or 0 for the end of the run, and the commands that go on."""
    from demi.render.cause import find_cause
    from demi.trace.deciding import CODE_LEADS

    deciding = find_cause(trace).deciding
    line = start.line
    if deciding is None or deciding.basis in ("raised", "stopped", "waits"):
        return 0, []
    if (
        deciding.basis == "held"
    ):  # The hold has its own breakpoint, so gdb meets the thread as it resumes.
        later = enumerate(trace.entries[start.step :], start.step + 1)
        resumed = (
            step for step, entry in later if any(text.endswith(" resumes") for text in entry.log)
        )
        return next(resumed, 0), []
    # The name comes from the trace, and must not become another command of gdb.
    if line is not None and not line.line and re.fullmatch(r"[\w:]+", line.function):
        return start.step, [f"tbreak {line.function}", "continue"]
    is_elsewhere = line is not None and line.external and deciding.basis not in CODE_LEADS
    if line is None or is_elsewhere or not re.fullmatch(r"[\w./@+-]+(?<!\.py)", line.file):
        return start.step, []
    return start.step, [f"tbreak {line.file}:{line.line}", "continue", "delete"]


def _debug_request(
    job: ReplayJob, step: int, node: str, do: Sequence[str] | None, has_other_options: bool
) -> int:
    """Open pdb in the worker process of a request that `pytest --demi-races` has recorded."""
    from demi.debugger.visits import title
    from demi.webapp.scenes.debugging import debug_request, step_to_debug

    if has_other_options:
        raise UsageError(
            "--break, --listen and --lenient do not work on a finding of pytest --demi-races",
            remedy="choose a statement with --at or --node, and set breakpoints at the prompt",
        )
    step = step or step_to_debug(job.trace, node)
    job.session.writer.emit(
        Message("step", {"step": step}, (Line("", title(job.trace, step), room=0),))
    )
    with debugger_output(bool(do) and isinstance(job.session.writer, JsonWriter)) as (out, text):
        replayed = debug_request(job.subject, job.trace, step, (0, out), list(do) if do else None)
        data = {"text": text(), "left": replayed is None}
    if replayed is not None and replayed.divergence is not None:
        report_divergence(job, replayed.divergence)
        return ExitCode.DIVERGED
    violation = replayed and replayed.outcome.violation
    lines = (Line("ended", f"as recorded: {violation.fingerprint}"),) if violation else ()
    job.session.writer.emit(Message("debug", data, lines))
    return ExitCode.OK


def _debug_python_process(
    job: ReplayJob,
    visit: Visit,
    do: Sequence[str] | None,
    break_: str,
    *,
    start: Start | None,
    node: str,
    is_strict: bool,
) -> int | None:
    """Open pdb inside a traced Python process. Return None if the run has none to stop in."""
    from demi.debugger import python_process
    from demi.interpose.processes.world import processes

    world = processes(job.subject.world)
    trace = job.trace
    if world is None or (break_ and ".py:" not in break_):
        return None
    if break_:
        goal: python_process.Goal | None = python_process.goal_at_line(world, node, break_)
    elif start is None:
        goal = python_process.goal_at_step(world, trace, visit, node_is_chosen=bool(node))
    else:
        goal = python_process.default_goal(world, trace, start)
    if goal is None:
        return None
    is_json = isinstance(job.session.writer, JsonWriter)
    printed: list[str] = []
    write = printed.append if is_json else _print_now
    if not do and (is_json or not sys.stdin.isatty()):
        do = ["where"] if is_json else sys.stdin.read().splitlines() or ["where"]
    read = (
        python_process.make_command_reader(do, write) if do else python_process.read_from_terminal
    )
    debugger = python_process.PythonProcessDebugger(job.subject, world, trace, read, write)
    ended = debugger.run(goal, is_step_chosen=start is None, is_strict=is_strict)
    if ended.stopped:
        return report_end(
            job,
            ended,
            "".join(printed),
            lenient=True,
            place={"step": visit.step, "node": visit.node},
        )
    if break_:
        remedy = (
            "name a line that runs; a program that replaces PYTHONPATH or uses -I cannot be stopped"
        )
        raise UsageError(f"the run does not reach {break_}", where="--break", remedy=remedy)
    if not debugger.has_seen_python or goal.mode == python_process.Mode.EXCEPTION:
        return None
    if ended.divergence is not None:
        raise DivergenceError(ended.divergence.brief(), remedy=ended.divergence.causes)
    lines = [f"no line of the project runs on {visit.node} from step {visit.step} on; in the end:"]
    lines += python_process.describe_threads(world, visit.node)
    lines.append("choose another step with --at STEP, and another node with --node NAME")
    data = {"step": visit.step, "node": visit.node, "text": "\n".join(lines)}
    job.session.writer.emit(Message("debug", data, tuple(Line("", line, room=0) for line in lines)))
    return ExitCode.OK


def _print_now(text: str) -> None:
    """Print text with its control characters escaped, but for the tabs of listings, and flush it."""
    print("\t".join(map(visible_lines, text.split("\t"))), end="", flush=True)


def _debug_in_editor(job: ReplayJob, nodes: Inside, step: int, port: int) -> int:
    """Wait for an editor to attach, and replay the run under its debugger."""
    from demi.debugger.editor import LOOPBACK, follow_in_editor, wait_for_editor

    place = {"host": LOOPBACK, "port": port}
    entry = {
        "name": "demi",
        "type": "debugpy",
        "request": "attach",
        "connect": place,
        "justMyCode": False,
    }
    lines = [
        Line("waits", f"for an editor at {LOOPBACK}:{port}; in .vscode/launch.json of VS Code:"),
        Line("", json.dumps({"version": "0.2.0", "configurations": [entry]}), wrap=False),
    ]
    wait_for_editor(port, lambda: job.session.writer.emit(Message("listen", entry, tuple(lines))))
    seen = follow_in_editor(job.subject, job.trace, nodes, step)
    if seen.divergence is not None:
        report_divergence(job, seen.divergence)
        return ExitCode.DIVERGED
    found = seen.outcome.violation
    said = f"as recorded: {found.fingerprint if found else 'no violation'}"
    job.session.writer.emit(Message("ended", {"text": said}, (Line("ended", said),)))
    return ExitCode.OK


_GDB_COMMAND = re.compile(
    r"(info|monitor|thread|frame|finish|watch|print|disassemble) |reverse-|x/"
)
"""Commands that pdb does not have. Scripts that use them on a Python process keep getting gdb."""
_BREAK_REMEDY = "name FILE:LINE or a function of the program"


@contextmanager
def debugger_output(kept: bool) -> Iterator[tuple[int, Callable[[], str]]]:
    """Yield the descriptor on which the debugger prints, and a function that returns its output.

    The output is captured only if `kept` is true.
    """
    if not kept:
        yield sys.stdout.fileno(), str
        return
    with tempfile.TemporaryFile() as file:

        def text() -> str:
            """Return everything that the debugger has printed so far."""
            file.seek(0)
            return file.read().decode("utf-8", "replace")

        yield file.fileno(), text


def _debug_program(
    job: ReplayJob,
    visit: Visit,
    do: Sequence[str],
    start: Start | None,
    *,
    end: bool,
    lenient: bool,
) -> int:
    """Debug a traced process with gdb. With `end`, stop at `start`, or else where it or the run ends."""
    from demi.debugger.visits import Visit, point_step

    first: list[str] = []
    if (
        end
        and (step := point_step(job.trace, visit.node))
        and (start is None or start.step == step)
    ):
        visit = Visit(step, visit.node, is_at_point=True)
        end = False
    elif start is not None and not do:
        step, first = _native_start(job.trace, start)
        visit = visit._replace(step=step or visit.step)
        end = not step
    return _run_gdb(job, visit, first, do, end=end, lenient=lenient)


def _debug_at_breakpoint(job: ReplayJob, visit: Visit, options: _Options) -> int:
    """Open gdb at `--break`: on the node of a visit or, if the user has named none, on another one."""
    from demi.debugger import native
    from demi.debugger.program_visit import BreakpointNotReached
    from demi.debugger.visits import Visit

    text = options.break_
    place, _, nth = text.rpartition(":") if text.count(":") > 1 else (text, "", "")
    if not nth.isdigit():  # as in std::list
        place = text
        nth = "1"

    def run(node: str) -> int:
        first = native.seek_breakpoint(place, int(nth[:9]))
        return _run_gdb(
            job, Visit(0, node), first, options.do or (), end=False, lenient=options.lenient
        )

    with suppress(BreakpointNotReached):
        return run(visit.node)
    other = "" if options.node else _find_other_node(job, place, visit.node)
    if other:
        with suppress(BreakpointNotReached):
            return run(other)
    elif why := native.why_no_breakpoint(job.subject, job.trace, Visit(0, visit.node), place):
        raise UsageError(why, where="--break", remedy=_BREAK_REMEDY)
    raise UsageError(
        f"{other or visit.node} does not reach {text} after its start",
        where="--break",
        remedy=command("watch", *job.arguments, "--line", place) if ":" in place else _BREAK_REMEDY,
    )


def _find_other_node(job: ReplayJob, place: str, tried: str) -> str:
    """Return the first node but one that reaches a line, or ""."""
    from demi.debugger.line_watch.question import Place, Question
    from demi.debugger.line_watch.run import list_servers, watch_lines
    from demi.interpose.processes.world import processes

    world = processes(job.subject.world)
    if world is None:
        return ""
    nodes = [node for node in list_servers(job.trace) if node != tried and node in world.names]
    if not nodes:
        return ""
    try:
        question = Question(Place.parse(place), nodes=nodes, first_step=1, limit=1)
        hits = watch_lines(job.subject, world, job.trace, question).log.hits
    except UsageError:  # gdb itself will say what is wrong with the place.
        return ""
    return hits[0].node if hits else ""


def _run_gdb(
    job: ReplayJob,
    visit: Visit,
    first: Sequence[str],
    do: Sequence[str],
    *,
    end: bool,
    lenient: bool,
) -> int:
    """Run gdb with the commands `first`, and then with those of `do` or else with the terminal."""
    from demi.debugger import native

    if not do and sys.stdin.isatty() and not isinstance(job.session.writer, JsonWriter):
        return native.debug(job.subject, job.trace, visit, first, end=end, lenient=lenient)
    commands = [*first, *(do or ["backtrace"])]
    text = native.run_gdb_commands(
        job.subject, job.trace, visit, commands, end=end, lenient=lenient
    )
    lines = [Line("", row, wrap=False, room=0) for row in text.expandtabs().splitlines()]
    data = {"step": max(visit.step, 1), "node": visit.node, "text": text}
    job.session.writer.emit(Message("debug", data, tuple(lines)))
    return ExitCode.OK


def report_end(
    job: ReplayJob,
    ended: VisitEnd,
    said: str,
    lenient: bool,
    place: Mapping[str, object] | None = None,
) -> int:
    """Report how the run ended after the debugger, and return the exit code.

    `said` is the captured output of the prompt, and `place` has further keys for the JSON data.
    """
    place = place or {}
    if ended.left:
        job.session.writer.emit(Message("debug", {**place, "text": said, "left": True}))
        return ExitCode.OK
    divergence = ended.divergence
    if divergence is not None and not ended.changed and not lenient:
        report_divergence(job, divergence, again="debug")
        return ExitCode.DIVERGED
    verdict = ended.violation or "no violation"
    lines = [Line("ended", f"as recorded: {verdict}")]
    if divergence is not None:
        wanted = job.trace.violation.fingerprint if job.trace.violation else "no violation"
        missing = f"; {plural(ended.absent, 'event')} could not happen" if ended.absent else ""
        lines = [
            Line(
                "changed",
                f"the run differs from the recording at {divergence.title}{missing}",
                "warn",
            ),
            Line(
                "ended",
                f"with {verdict}, " + ("as before" if verdict == wanted else f"not {wanted}"),
            ),
        ]
    data = {
        "text": said,
        "left": False,
        "violation": ended.violation or None,
        "changed": divergence is not None,
        "absent": ended.absent,
        "step": divergence.step + 1 if divergence else None,
        **place,
    }
    job.session.writer.emit(Message("debug", data, tuple(lines)))
    return ExitCode.OK
