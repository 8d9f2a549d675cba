"""`demi export`, `demi report` and `demi diff`: a trace for another tool, for a ticket, beside another."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import groupby
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from demi.cli.options import TargetOption, TraceFile
from demi.console.session import CommandSession, write_file
from demi.console.writer import Line, Message
from demi.core.errors import ExitCode, UsageError
from demi.core.formatting import plural

if TYPE_CHECKING:
    from demi.render.differences import Pair
    from demi.trace.model import Trace


def formats(incomplete: str) -> list[str]:
    """Names of formats that begin so, for the shell's completion."""
    from demi.export.registry import FORMATS

    return [name for name in FORMATS if name.startswith(incomplete)]


IN_JSON = ("chrome", "otlp")  # formats that are one JSON value


def export(
    context: typer.Context,
    to: Annotated[
        str,
        typer.Option(
            "--to",
            help="shiviz, mermaid, html, svg, chrome, otlp, dot, text, junit or sarif.",
            autocompletion=formats,
        ),
    ],
    trace: TraceFile = None,
    out: Annotated[
        str, typer.Option("--out", "-o", help="The file to write; - means stdout.", metavar="FILE")
    ] = "-",
    original: Annotated[
        Path | None,
        typer.Option(help="The trace that this one was minimized from [found by its name]."),
    ] = None,
) -> int:
    """Write a trace in the format of another tool. The target is not run.

    \b
    shiviz   a log for ShiViz; its first two lines are the expressions to enter
    mermaid  a sequence diagram for Markdown and wikis (at most 150 events)
    html     one page with a clickable space-time diagram, readable offline
    svg      the space-time diagram as a picture (at most 400 events)
    chrome   a timeline for Perfetto and chrome://tracing, in logical time
    otlp     OpenTelemetry spans as one JSON line; causality as links
    dot      the reduced happens-before graph for Graphviz
    text     the lanes, as demi view --plain prints them
    junit    one test result for CI services
    sarif    a finding for code scanning services

    \b
    Examples:
      demi export traces/raft/raft-45.min.jsonl --to html -o bug.html
      demi export traces/raft/raft-45.min.jsonl --to dot | dot -Tsvg -o bug.svg
    """
    from demi.export.registry import find_format
    from demi.export.steps import Source, original_of
    from demi.trace.codec import load

    session: CommandSession = context.obj
    form = find_format(to)
    trace = session.resolve(trace)
    run = session.read(trace)
    beside = original or original_of(trace, run.header.parent)
    first = load(beside) if beside else None
    if original and first is not None:
        check_parent(run, first, original)
    text = form.write(Source(run, trace.name, first))
    if out == "-":
        deliver(session, "export", to, text)
    else:
        write_file(Path(out), text, trace)
        line = Line("saved", out, wrap=False)
        session.writer.emit(Message("export", {"format": to, "saved": out}, (line,)))
    return int(ExitCode.OK)


def deliver(session: CommandSession, kind: str, form: str, text: str) -> None:
    """A whole text on stdout, or in one NDJSON message: as data where the format is JSON."""
    import msgspec

    given = {"data": msgspec.json.decode(text)} if form in IN_JSON else {"text": text}
    lines = tuple(Line("", row, room=0, wrap=False) for row in text.removesuffix("\n").split("\n"))
    session.writer.emit(Message(kind, {"format": form, "saved": None, **given}, lines))


def check_parent(run: Trace, original: Trace, path: Path) -> None:
    """Refuse another trace as the original of a minimized one."""
    from demi.trace.codec import digest

    if run.header.parent != digest(original):
        raise UsageError(
            f"the trace was not minimized from it: its parent is {run.header.parent or 'none'}",
            where=str(path),
            remedy="leave out --original",
        )


def report(
    context: typer.Context,
    traces: Annotated[
        list[Path] | None,
        typer.Argument(
            help="Trace files, directories of them, or numbers of findings [the latest finding].",
            metavar="[TRACE]...",
            show_default=False,
        ),
    ] = None,
    brief: Annotated[
        bool,
        typer.Option(
            "--brief", help="Write a summary for the page of a CI job; a folder may be empty."
        ),
    ] = False,
    out: Annotated[
        str, typer.Option("--out", "-o", help="The file to write; - means stdout.", metavar="FILE")
    ] = "-",
    target: TargetOption = "",
) -> int:
    """Write a report for a ticket in Markdown: the bug on one page, its steps, how to reproduce it.

    It has the last 200 steps, and 40 in its picture. The target is not run; --target is only written
    into the commands of the report.

    \b
    Examples:
      demi report traces/raft/raft-45.min.jsonl | less
      demi report traces/raft -o bugs.md
      demi report traces --brief >> "$GITHUB_STEP_SUMMARY"
    """
    from demi.export.report import report as written
    from demi.export.report import summary
    from demi.export.steps import Source

    session: CommandSession = context.obj
    paths = [session.resolve(path) for path in traces or ()] or [session.resolve(None)]
    files = [file for path in paths for file in _traces_in(path, brief)]
    target = session.stored_target(target) if len(files) == 1 else target
    sources = [Source(session.read(path), str(path)) for path in files]
    text = summary(sources, target) if brief else written(sources, target)
    if out == "-":
        deliver(session, "report", "md", text)
    else:
        write_file(Path(out), text, *files)
        line = Line("saved", out, wrap=False)
        session.writer.emit(Message("report", {"format": "md", "saved": out}, (line,)))
    return int(ExitCode.OK)


def _traces_in(path: Path, may_lack: bool) -> list[Path]:
    """A trace file itself, or those of a folder.  Raises UsageError for a folder without any."""
    from demi.trace.codec import trace_files

    if path.is_file() or (not path.is_dir() and not may_lack):
        return [path]
    if may_lack and not any(path.glob("*.jsonl*")):
        return []
    return trace_files(str(path), Path())


RUN_MAX = 6  # rows of one kind in a row; a longer run is folded
EDGE = 2  # rows that a folded run still shows at each end
HEADER = (
    "target",
    "target_version",
    "versions",
    "config",
    "nodes",
    "network",
    "lossy",
    "timers",
    "strategy",
    "seed",
)
_WORDS = {"-": "removed", "+": "added", " ": "equal", "~": "changed"}


def diff(
    context: typer.Context,
    first: Annotated[
        Path, typer.Argument(help="A trace file or the number of a finding.", metavar="A")
    ],
    second: Annotated[Path, typer.Argument(help="Another trace of the same target.", metavar="B")],
    whole: Annotated[
        bool, typer.Option("--all", help="Print every row; do not fold long runs of equal marks.")
    ] = False,
    out: Annotated[
        str,
        typer.Option(
            "--out", "-o", help="Write a page with both runs side by side.", metavar="FILE"
        ),
    ] = "",
) -> int:
    """Compare two traces event by event. Events are matched by their ids.

    \b
    -  only in A      +  only in B      ~  in both, but it did something else

    \b
    Examples:
      demi diff traces/raft/raft-45.jsonl.gz traces/raft/raft-45.min.jsonl
      demi diff failing.jsonl passing.jsonl -o both.html
      demi --json diff failing.jsonl passing.jsonl
    """
    from demi.console.messages import summary
    from demi.render.differences import align

    session: CommandSession = context.obj
    first, second = session.resolve(first), session.resolve(second)
    left, right = session.read_masked(first), session.read_masked(second)
    if out:
        from demi.export import html
        from demi.export.steps import Source

        text = html.compare(Source(left, first.name), Source(right, second.name))
        write_file(Path(out), text, first, second)
        line = Line("saved", out, wrap=False)
        session.writer.emit(Message("export", {"format": "html", "saved": out}, (line,)))
        return int(ExitCode.OK)
    for message in _heads(left, right):
        session.writer.emit(message)
    pairs = align(left, right)
    rows = [_row(pair, left, right) for pair in pairs]
    for message in rows if whole else _folded(rows):
        session.writer.emit(message)
    counts = dict.fromkeys(("equal", "changed", "removed", "added", "moved"), 0)
    for pair, row in zip(pairs, rows, strict=True):
        moved = pair.moved is not None
        if not moved or pair.right is None:  # a moved event is two rows, and counts once
            counts["moved" if moved else _WORDS[row.data["mark"]]] += 1
    verdicts = _ending(left), _ending(right)
    counted = ", ".join(f"{number} {word}" for word, number in counts.items())
    lines = (Line("events", counted), Line("ends", f"A {verdicts[0]}; B {verdicts[1]}"))
    session.writer.emit(summary("compared", ExitCode.OK, lines, (), **counts, ends=list(verdicts)))
    return int(ExitCode.OK)


def _ending(trace: Trace) -> str:
    if trace.violation is not None:
        return f"violates {trace.violation.fingerprint} at step {trace.violation.step + 1}"
    return trace.footer.verdict.of_run if trace.footer else "was interrupted"


def _heads(left: Trace, right: Trace) -> Iterator[Message]:
    from demi.render.cells import brief

    for key in HEADER:
        one, other = getattr(left.header, key), getattr(right.header, key)
        if one != other:
            text = f"{key} {brief(one, 200)} -> {brief(other, 200)}"
            data = {"key": key, "left": one, "right": other}
            yield Message("header", data, (Line("header", text, "warn"),))


def _row(pair: Pair, left: Trace, right: Trace) -> Message:
    from demi.render.differences import COMPARED, differences

    changed: list[str] = []
    values: dict[str, Any] = {}
    if pair.left is not None and pair.right is not None:
        one, other = left.entries[pair.left], right.entries[pair.right]
        changed = differences(one, other)
        values = {
            part: [getattr(one, part), getattr(other, part)]
            for part in COMPARED
            if getattr(one, part) != getattr(other, part)
        }
        mark = "~" if changed else " "
    else:
        mark = "-" if pair.right is None else "+"
    numbers = ["" if at is None else str(at + 1) for at in (pair.left, pair.right)]
    text = f"{mark} {numbers[0]:>6} {numbers[1]:>6}  {pair.id}"
    if pair.moved is not None:
        text += f"  (there at step {pair.moved + 1})"
    style = {"-": "bad", "+": "good", "~": "warn"}.get(mark, "head")
    lines = [Line("", text, style, room=0, wrap=False)]
    lines += [Line("", " " * 18 + change, room=0, wrap=False) for change in changed]
    data: dict[str, Any] = {
        "mark": mark, "event": pair.id, "left": _step(pair.left), "right": _step(pair.right),
        "moved": _step(pair.moved), "changes": values,
    }  # fmt: skip
    return Message("row", data, tuple(lines))


def _step(at: int | None) -> int | None:
    return None if at is None else at + 1


def _folded(rows: Sequence[Message]) -> Iterator[Message]:
    """The rows; people read the middle of each long run of one mark as its length."""
    for mark, group in groupby(rows, lambda row: str(row.data["mark"])):
        run = list(group)
        if len(run) <= RUN_MAX:
            yield from run
            continue
        hidden = len(run) - 2 * EDGE
        text = f"{mark} {'···':>13}  {plural(hidden, 'event')} {_WORDS[mark]}; --all shows them"
        yield from run[:EDGE]
        yield replace(run[EDGE], lines=(Line("", text, room=0, wrap=False),))
        yield from (replace(row, lines=()) for row in run[EDGE + 1 : -EDGE])
        yield from run[-EDGE:]
