"""`demi view TRACE`: show a run with a column for each node and a row for each step.

In a terminal it opens the interactive viewer (`demi/viewer`). For a pipe or a very small terminal
it prints the same steps as rows (`demi/render`), and with `--json` as data.
"""

from __future__ import annotations

import os
import shutil
import sys
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from itertools import groupby
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from demi.cli.commands.export import diff
from demi.cli.options import TargetOption, TraceFile
from demi.console.session import CommandSession, read_trace_header, subject_of
from demi.console.writer import WIDTH, HumanWriter, Line, Message, has_screen, wants_color
from demi.core.errors import ExitCode, TraceError, UsageError, nearest
from demi.core.invariant import violation_to_json

if TYPE_CHECKING:
    from demi.render.cells import Row
    from demi.scheduler.execute import Subject
    from demi.trace.model import Trace
    from demi.viewer.app import Viewer
    from demi.viewer.target_process import ReplaySource


# narrower is unreadable, and no terminal is wider
WIDTH_MIN = 20
WIDTH_MAX = 1000

CONTEXT_STEPS = 10  # steps that are printed before and after `--at`


def view(
    context: typer.Context,
    trace: TraceFile = None,
    other: Annotated[
        Path | None,
        typer.Argument(help="A second trace of the same target, to compare.", metavar="OTHER"),
    ] = None,
    at: Annotated[str, typer.Option(help="Start at this step: its number or its event id.")] = "",
    filter_: Annotated[
        str, typer.Option("--filter", help="Show only matching steps, as in 'node:n1 term>=2'.")
    ] = "",
    plain: Annotated[
        bool,
        typer.Option(
            "--plain",
            help="Print the trace instead of opening the viewer (default without a terminal).",
        ),
    ] = False,
    calls: Annotated[
        bool, typer.Option("--calls", help="Print HTTP requests as a tree of causes.")
    ] = False,
    ascii_only: Annotated[bool, typer.Option("--ascii", help="Use ASCII characters only.")] = False,
    theme: Annotated[str, typer.Option(help="The colour theme of the viewer, such as nord.")] = "",
    width: Annotated[
        int | None,
        typer.Option(
            help="Print rows of this width [the terminal's, else 80].",
            min=WIDTH_MIN,
            max=WIDTH_MAX,
        ),
    ] = None,
    first: Annotated[
        int | None, typer.Option("--from", help="Print the steps from this one on.", min=1)
    ] = None,
    last: Annotated[
        int | None, typer.Option("--to", help="Print the steps up to this one.", min=1)
    ] = None,
    target: TargetOption = "",
) -> int:
    """Show a trace, with a column for each node and a row for each step.

    In the viewer, the key ? lists all keys.

    \b
    Examples:
      demi view                         # the latest finding
      demi view 3
      demi view traces/raft/raft-45.min.jsonl --at 20 --filter "node:n1"
      demi view traces/raft/raft-45.jsonl.gz traces/raft/raft-45.min.jsonl
      demi view traces/raft/raft-45.jsonl.gz --plain | less -R
      demi view traces/raft/raft-45.min.jsonl --width 100 --from 18 --to 22
      demi view shop.jsonl --calls
      demi view traces/raft             # a list of the traces there
    """
    from demi.console.messages import command

    session: CommandSession = context.obj
    encoding = getattr(sys.stdout, "encoding", "") or ""
    ascii_only = ascii_only or "utf" not in encoding.lower()
    columns = width or shutil.get_terminal_size((WIDTH, 24)).columns
    trace = session.resolve(trace)
    other = session.resolve(other) if other is not None else None
    if trace.is_dir():
        for message in list_directory(trace):
            session.writer.emit(message)
        return int(ExitCode.OK)
    if calls:
        for message in call_tree(session.read_masked(trace), trace, columns, ascii_only):
            session.writer.emit(message)
        return int(ExitCode.OK)
    printed = plain or not (width is None and first is None and last is None)
    if not printed and isinstance(session.writer, HumanWriter) and has_screen():
        session.ensure_hash_seed(read_trace_header(trace).hash_seed)
        session.may_restart = (
            False  # from here on there is a screen, and the target runs in a child
        )
        spec = session.stored_target(target)
        words = ("--target", spec) if spec else ()
        request = ViewRequest(other, at, filter_, ascii_only, theme, words)
        colour = wants_color(session.color, sys.stdout)
        return run_viewer(trace, request, colour, lambda path: subject_of(session, path, target))
    if other is not None:
        if at or filter_ or first or last:
            raise UsageError(
                "two traces are always printed completely: leave out --at, --filter, --from and --to",
                remedy=command("diff", trace, other),
            )
        if not isinstance(session.writer, HumanWriter):
            return diff(context, trace, other)
        for message in render_side_by_side(trace, other, columns, ascii_only):
            session.writer.emit(message)
        return int(ExitCode.OK)
    run = session.read(trace)
    shown = _step_range(run, trace, at, first, last)
    for message in render_trace_messages(run, columns, ascii_only, *shown, filter_):
        session.writer.emit(message)
    return int(ExitCode.OK)


def list_directory(folder: Path) -> list[Message]:
    """Return a row for each trace in a directory. A minimized trace replaces its original."""
    from demi.console.messages import command, summary
    from demi.console.writer import columns
    from demi.trace.codec import load, trace_files

    files = trace_files(str(folder), Path.cwd())
    rows = []
    for file in files:
        try:
            run = load(file)
        except TraceError as error:
            rows.append((file.name, "", "", error.what))
        else:
            violation = run.violation.fingerprint if run.violation else "no violation"
            rows.append((file.name, run.header.target, str(len(run)), violation))
    table = columns([("trace", "target", "steps", "violation"), *rows], frozenset({2}))
    keys = ("file", "target", "steps", "violation")
    return [
        Message("note", {}, (Line("", table[0], room=0, wrap=False),)),
        *(
            Message(
                "trace", dict(zip(keys, cells, strict=True)), (Line("", row, room=0, wrap=False),)
            )
            for cells, row in zip(rows, table[1:], strict=True)
        ),
        summary("listed", ExitCode.OK, (), [command("view", files[0])], traces=len(rows)),
    ]


def _step_range(
    run: Trace, path: object, at: str, first: int | None, last: int | None
) -> tuple[int | None, int | None]:
    """Return the first and last step to print, or None for the run's outline. Raise UsageError."""
    from demi.console.messages import command

    if at:
        step = _find_step(run, at)
        first = first or max(1, step - CONTEXT_STEPS)
        last = last or step + CONTEXT_STEPS
    if first is None and last is None:
        return None, None
    first = first or 1
    if last is not None and first > last:
        raise UsageError(f"--from {first} comes after --to {last}", remedy="swap them")
    if len(run) and first > len(run):
        raise UsageError(
            f"--from {first} is after the end: the trace has {len(run)} steps",
            remedy=command("view", path, "--from", max(1, len(run) - 20)),
        )
    return first, last


def _find_step(run: Trace, at: str) -> int:
    """Return the step that `--at` names by its number or by the start of its event id."""
    if at.isascii() and at.isdigit():
        return max(1, min(int(at[:12]), len(run)))
    for step, entry in enumerate(run.entries, 1):
        if entry.id.startswith(at):
            return step
    raise TraceError(
        f"no event {at!r} in the trace",
        where="--at",
        remedy="give an event id or the number of a step",
    )


def render_trace_messages(
    run: Trace,
    columns: int,
    ascii_only: bool = False,
    first: int | None = None,
    last: int | None = None,
    filter_: str = "",
) -> list[Message]:
    """Return the rendered rows of a trace as output messages, with its secrets masked.

    A filter selects among all steps.
    """
    from demi.render.lanes import rows
    from demi.trace.masking import mask_trace

    run = mask_trace(run)
    begin = first or 1 if filter_ else first  # a filter chooses among all steps, not the outline
    shown = rows(run, columns, ascii=ascii_only, first=begin, last=last, has_messages=True)
    if filter_:
        from demi.viewer.search import parse

        test = parse(filter_)
        passing = {step for step, e in enumerate(run.entries, 1) if test(e, e.name)}
        shown = [row for row in shown if not row.step or row.step in passing]
    return list(_messages(run, shown, 0 if filter_ else first or 1))


def _messages(run: Trace, shown: Sequence[Row], first: int) -> Iterator[Message]:
    """Yield the header, a message for each event, and the summary, each with its rows.

    From step `first` on, events without a row of their own are included. With 0, none is.
    """
    import msgspec

    from demi.console.messages import summary
    from demi.render.explanation import Explanation
    from demi.render.origin import name_models
    from demi.render.threads import thread_trace
    from demi.trace.codec import entry_line, header_line

    steps = [index for index, row in enumerate(shown) if row.step]
    begin, end = (steps[0], steps[-1] + 1) if steps else (len(shown), len(shown))
    header = msgspec.json.decode(header_line(run.header))
    models = Line("with", name_models(run.header), is_detail=True)
    yield Message("trace", header, (models, *map(_line, shown[:begin])))
    of_step = {step: [*rows] for step, rows in groupby(shown[begin:end], lambda row: row.step)}
    last = max(of_step, default=len(run))  # The rows of a flaky test belong to no step.
    for step in range(first, last + 1) if first else of_step:
        event = msgspec.json.decode(entry_line(run.entries[step - 1]))
        yield Message("event", {"step": step, **event}, tuple(map(_line, of_step.get(step, ()))))
    violation = run.violation
    verdict = run.footer.verdict.value if run.footer else "interrupted"
    position = violation.step + 1 if violation and len(run) else 0  # 0 means before any event
    yield summary(
        verdict,
        ExitCode.OK,
        tuple(map(_line, shown[end:])),
        steps=len(run),
        description=Explanation(thread_trace(run) or run, run).as_data(),
        violation={**violation_to_json(violation), "at": position} if violation else None,
    )


def render_side_by_side(left: Path, right: Path, columns: int, ascii_only: bool) -> list[Message]:
    """Align two traces by event id. Consecutive steps that only one of them has share a row."""
    from demi.console.messages import notice
    from demi.viewer.comparison import make_comparison_model, open_trace
    from demi.viewer.lanes import Picture

    model = make_comparison_model(open_trace(left), open_trace(right), ascii_only)
    picture = Picture(model, columns)
    rows = [
        picture.titles(),
        *(picture.line(index, False).row for index in range(len(model.lines))),
    ]
    said = (
        f"{left} (steps in column A) with {right} (column B). An event marked ~ has a different"
        " effect, <> happens at a different step, ! is swapped with another event, - is only in"
        " A, and + is only in B"
    )
    return [notice("compared", said), *map(_message, rows)]


def call_tree(run: Trace, path: object, columns: int, ascii_only: bool) -> list[Message]:
    """Return the HTTP calls of a trace as messages. Raise UsageError if it has none."""
    from demi.console.messages import command
    from demi.render.call_tree import CallPicture

    tree = CallPicture(run)
    shown = tree.rows(columns, ascii_only)
    if not shown:
        raise UsageError(
            "the trace has no calls, because it has no HTTP/1.1 requests",
            where=str(path),
            remedy=command("view", path),
        )
    heads = [(_line(shown[0]), _line(shown[1])), *((_line(row),) for row in shown[2:])]
    return [
        Message("call", tree.data(call), lines)
        for call, lines in zip(tree.calls, heads, strict=True)
    ]


def _message(row: Row) -> Message:
    """Wrap a rendered row as an output message."""
    return Message("row", {"step": row.step, "text": row.text}, (_line(row),))


def _line(row: Row) -> Line:
    """Convert a rendered row to an output line that keeps its colours."""
    from demi.render.cells import ansi

    return Line("", row.text, room=0, wrap=False, painted=ansi(row))


@dataclass(frozen=True, slots=True)
class ViewRequest:
    """The options of the interactive viewer.

    other: a second trace to compare with.
    at: the number or event id of the step to start at.
    plain: use ASCII characters only.
    words: the `--target` option, for the commands that the viewer suggests.
    """

    other: Path | None = None
    at: str = ""
    filter: str = ""
    plain: bool = False
    theme: str = ""
    words: tuple[str, ...] = ()


def make_viewer(path: Path, request: ViewRequest, live: ReplaySource | None = None) -> Viewer:
    """Build the viewer. Mistakes are raised here, before it takes over the terminal."""
    from demi.viewer.app import Viewer  # after the fork: the other process needs no screen
    from demi.viewer.comparison import make_comparison_model, open_trace
    from demi.viewer.model import ViewerModel

    facts = open_trace(path)
    if request.other is not None:
        model = make_comparison_model(facts, open_trace(request.other), request.plain, live)
    else:
        model = ViewerModel(facts, plain=request.plain, live=live)
    if request.filter:
        model.set_filter(request.filter)
    elif request.at:
        model.goto(request.at)
    viewer = Viewer(model, str(path), request.words)
    if not (request.filter or request.at):
        viewer.desk.toggle_threads()
    if request.theme and request.theme not in viewer.available_themes:
        raise UsageError(
            f"there is no theme {request.theme!r}",
            where="--theme",
            remedy=nearest(request.theme, viewer.available_themes),
        )
    viewer.theme = request.theme or viewer.theme
    return viewer


def run_viewer(
    path: Path, request: ViewRequest, colour: bool, make: Callable[[Path], Subject]
) -> int:
    """Run the viewer until the user leaves it, and return the exit code.

    `make` builds the target of a trace file. It is called in another process, on first use.
    """
    from demi.viewer.target_process import NoTarget, TargetProcess

    try:
        live = TargetProcess(make)
    except OSError as error:
        return _run_with(
            path,
            request,
            colour,
            NoTarget(f"cannot start another process: {error.strerror or error}"),
        )
    try:
        return _run_with(path, request, colour, live)
    finally:
        live.close()


def _run_with(path: Path, request: ViewRequest, colour: bool, live: ReplaySource) -> int:
    """Run the viewer with the given source of replay results, and return its exit code."""
    if not colour:
        os.environ["NO_COLOR"] = "1"  # how Textual is told
    else:
        os.environ.pop("NO_COLOR", None)  # --color always
    viewer: Viewer = make_viewer(path, request, live)
    code = viewer.run()
    viewer.desk.close()
    if viewer.failure is not None:
        raise viewer.failure
    return code or 0
