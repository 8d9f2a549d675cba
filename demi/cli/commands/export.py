"""`demi export`, `demi report` and `demi diff`: convert, summarize and compare traces."""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import groupby
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from demi.cli.options import TargetOption, TraceFile
from demi.console.messages import notice
from demi.console.session import CommandSession, write_file
from demi.console.writer import Line, Message
from demi.core.errors import ExitCode, UsageError
from demi.core.formatting import plural
from demi.core.identity import TESTS_PREFIX, Identity, identify, is_covered
from demi.core.quoting import visible_lines
from demi.store.baseline import Baseline

if TYPE_CHECKING:
    from demi.export.steps import Source
    from demi.render.differences import Pair
    from demi.trace.model import Trace


def complete_export_format(incomplete: str) -> list[str]:
    """Return the export formats that start with a text, for the shell's completion."""
    from demi.export.registry import FORMATS

    return [name for name in (*FORMATS, SCENARIO, NATIVE) if name.startswith(incomplete)]


NATIVE = "native"
SCENARIO = "scenario"
JSON_FORMATS = ("chrome", "otlp")  # formats that are one JSON value


def export(
    context: typer.Context,
    to: Annotated[
        str,
        typer.Option(
            "--to",
            help=(
                "The format: shiviz, mermaid, html, svg, chrome, otlp, dot, text, junit, sarif,"
                " scenario or native."
            ),
            autocompletion=complete_export_format,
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
    target: TargetOption = "",
    strict: Annotated[
        bool | None,
        typer.Option(
            "--strict/--no-strict", help="For junit: notes fail too [no].", show_default=False
        ),
    ] = None,
) -> int:
    """Write a trace in the format of another tool. Only scenario and native need the target.

    junit and sarif also take a directory of traces, or .demi for all findings.

    \b
    shiviz    a log for ShiViz; its first two lines are the expressions to use
    mermaid   a sequence diagram for Markdown and wikis (at most 150 events)
    html      one page with a clickable space-time diagram, readable offline
    svg       the space-time diagram as a picture (at most 400 events)
    chrome    a timeline for Perfetto and chrome://tracing, in logical time
    otlp      OpenTelemetry spans as one JSON line; causality as links
    dot       the reduced happens-before graph for Graphviz
    text      the lanes, as demi view --plain prints them
    junit     one test result for CI services
    sarif     a finding for code scanning services
    scenario  a cluster's faults as a Python generator, to be edited
    native    a folder that repeats a cluster's finding on the real kernel

    \b
    Examples:
      demi export traces/raft/raft-45.min.jsonl --to html -o bug.html
      demi export traces/raft/raft-45.min.jsonl --to dot | dot -Tsvg -o bug.svg
    """
    from demi.export.registry import JOINING, find_format
    from demi.export.steps import original_of
    from demi.trace.codec import load

    session: CommandSession = context.obj
    if to == NATIVE:
        return _export_native(session, trace, out, target)
    if to == SCENARIO:
        return _export_scenario(session, trace, out, target)
    from demi.engine.loading.sources import read_source
    from demi.store.guarantees import load_tables

    form = find_format(to)
    trace = session.resolve(trace)
    rules = {"is_strict": session.settings("", {"strict": strict}).strict} if to == "junit" else {}
    if trace.is_dir():
        if to not in JOINING:
            raise UsageError(
                f"the format {to} holds one trace, but this is a directory",
                where=str(trace),
                remedy=f"name one of its files, or export it as {' or '.join(JOINING)}",
            )
        sources = _read_findings(session, _traces_in(trace, True), trace)
        if to != "junit":  # Only a test can pass.
            sources = [source for source in sources if source.state != "gone"]
        tables = {"tables": load_tables(trace)} if to == "junit" else {}
        text = visible_lines(JOINING[to](*sources, **tables, **rules))
    else:
        run = session.read(trace)
        beside = original or original_of(trace, run.header.parent)
        first = load(beside) if beside else None
        if original and first is not None:
            check_parent(run, first, original)
        is_known = _is_known(Baseline.load(Path.cwd()), run)
        store = session.project.store_folder() if to == "html" else None
        path = os.path.relpath(trace)
        source = read_source(run, trace.name, store, original=first, path=path, is_known=is_known)
        text = visible_lines(JOINING[to](source, **rules)) if rules else form.write(source)
    return _write(session, to, text, out, trace)


def _export_scenario(session: CommandSession, path: Path | None, out: str, target: str) -> int:
    from demi.engine.clusters.scenarios import export_scenario
    from demi.export.regression import write_title
    from demi.trace.masking import mask_trace

    trace = session.read(path)
    with session.load_recorded_target(trace, target)[1] as subject:
        source, doubt = export_scenario(subject, trace)
    usage = "To search with it, add target.scenario(scenario) to the target's file."
    text = f'"""{write_title(mask_trace(trace))}\n\n{usage}\n"""\n\nimport demi\n\n\n{source}'
    code = _write(session, SCENARIO, text, out, session.resolve(path))
    if not doubt:
        return code
    remedy = "demi minimize --emit-test writes a test that replays the failing run itself"
    session.writer.note(notice("note", f"this scenario may never fail: {doubt}; {remedy}", "warn"))
    return int(ExitCode.NOTHING)


def _write(session: CommandSession, to: str, text: str, out: str, trace: Path) -> int:
    if out == "-":
        print_document(session, "export", to, text)
    else:
        write_file(Path(out), text, trace)
        line = Line("saved", out, wrap=False)
        session.writer.emit(Message("export", {"format": to, "saved": out}, (line,)))
    return int(ExitCode.OK)


def _export_native(session: CommandSession, path: Path | None, out: str, target: str) -> int:
    """Write the folder of `--to native`, and say how to use it."""
    from demi.cli.refinding import LocalRun
    from demi.engine.clusters.native import export_native
    from demi.export.native.folder import MISSES_MOMENTS

    if out == "-":
        raise UsageError("the format native is a folder", remedy="name a new one, as in -o native")
    trace = session.read(path)
    loaded, subject = session.load_recorded_target(trace, target)
    with LocalRun(session, loaded, subject, trace) as local:
        local.follow_older_rules()
        with session.progress() as progress:
            faults, missed, contents = export_native(
                local.subject,
                local.trace,
                Path(out),
                lambda step: progress.update(f"replaying step {step} of {len(local.trace)}"),
            )
    command = shlex.join(["python3", os.path.join(out, "run.py")])
    lines = (
        Line("saved", f"{out}, with {len(faults)} faults and repairs", wrap=False),
        Line("copied", _list_some(contents.copied)),
        *([Line("left out", _list_some(contents.left_out))] if contents.left_out else []),
        *([Line("secrets", _list_some(contents.stand_ins))] if contents.stand_ins else []),
        Line("note", "A failure there confirms the finding, but a pass refutes nothing."),
        *([Line("caution", MISSES_MOMENTS)] if missed else []),
        *(Line("", sentence, hang=2) for sentence in missed),
        Line("next", command, wrap=False),
    )
    data = {"format": NATIVE, "saved": out, "missed_moments": missed, "next": [command]}
    session.writer.emit(Message("export", data | contents._asdict(), lines))
    return int(ExitCode.OK)


def _list_some(names: Sequence[str]) -> str:
    more = len(names) - MAX_LISTED_FILES
    rest = f", and {more} more, which its README.md lists" if more > 0 else ""
    return ", ".join(names[:MAX_LISTED_FILES]) + rest


def print_document(session: CommandSession, kind: str, form: str, text: str) -> None:
    """Print a document. With `--json` it is one message, which holds JSON formats as data."""
    import msgspec

    given = {"data": msgspec.json.decode(text)} if form in JSON_FORMATS else {"text": text}
    lines = tuple(Line("", row, room=0, wrap=False) for row in text.removesuffix("\n").split("\n"))
    session.writer.emit(Message(kind, {"format": form, "saved": None, **given}, lines))


def check_parent(run: Trace, original: Trace, path: Path) -> None:
    """Raise UsageError unless a trace was minimized from the given original."""
    from demi.trace.codec import digest

    if run.header.parent != digest(original):
        raise UsageError(
            "the trace was not minimized from the one that --original names, but from"
            f" {run.header.parent or 'none'}",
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
            "--brief",
            help="Write a short summary for the page of a CI job, even if no trace was found.",
        ),
    ] = False,
    out: Annotated[
        str, typer.Option("--out", "-o", help="The file to write; - means stdout.", metavar="FILE")
    ] = "-",
    target: TargetOption = "",
) -> int:
    """Write a Markdown report for a ticket: the violation, its steps, and how to reproduce it.

    It lists the last 200 steps and draws 40. The target is not run; --target is only written
    into the commands of the report. A race or flaky test that several directories hold, as those of
    the shards of a search may, is reported once.

    \b
    Examples:
      demi report traces/raft/raft-45.min.jsonl | less
      demi report traces/raft -o bugs.md
      demi report traces --brief >> "$GITHUB_STEP_SUMMARY"
    """
    from demi.export.report import report as written
    from demi.export.report import summary

    session: CommandSession = context.obj
    paths = [session.resolve(path) for path in traces or ()] or [session.resolve(None)]
    files = [file for path in paths for file in _traces_in(path, brief)]
    target = session.stored_target(target) if len(files) == 1 else target
    sources = [
        source for source in _read_findings(session, files, paths[0]) if source.state != "gone"
    ]
    target = _from_here(target)
    text = summary(sources, target) if brief else written(sources, target)
    if out == "-":
        print_document(session, "report", "md", text)
    else:
        write_file(Path(out), text, *files)
        line = Line("saved", out, wrap=False)
        session.writer.emit(Message("report", {"format": "md", "saved": out}, (line,)))
    return int(ExitCode.OK)


def _from_here(name: str) -> str:
    """Remove the current folder from a path, which then fits a colleague's checkout and names no user."""
    return name.removeprefix(f"{Path.cwd()}/")


def _is_known(baseline: Baseline, trace: Trace) -> bool:
    """Return whether a baseline lists the violation of a trace."""
    return trace.violation is not None and baseline.covers(identify(trace.violation))


def _read_findings(session: CommandSession, files: Sequence[Path], place: Path) -> list[Source]:
    """Read the traces that were found in a place, and keep one of each finding."""
    from demi.engine.loading.references import find_finding_of
    from demi.export.steps import Source
    from demi.store.database import exists

    baseline = Baseline.load(Path.cwd())
    seen: list[Identity] = []
    sources: list[Source] = []
    is_store = exists(place)
    store = place if is_store else session.project.store_folder()
    for path in files:
        trace = session.read(path)
        violation = trace.violation
        # The fingerprint of a target's invariant may stand for several bugs.
        if violation and (
            violation.detail.behaviour or trace.header.target.startswith(TESTS_PREFIX)
        ):
            if is_covered(identify(violation), seen):
                continue
            seen.append(identify(violation))
        is_known = _is_known(baseline, trace)
        source = Source(trace, _from_here(str(path)), path=os.path.relpath(path), is_known=is_known)
        found = find_finding_of(store, trace) if place.is_dir() else None
        if found is None:
            sources.append(source)
        elif all(other.finding != found.id for other in sources):
            sources.append(replace(source, finding=found.id, state=found.state if is_store else ""))
    return sources


def _traces_in(path: Path, may_lack: bool) -> list[Path]:
    """Return a trace file, or those of a directory, which may be empty only if `may_lack`."""
    from demi.store.database import exists, open_store
    from demi.store.findings import findings
    from demi.trace.codec import trace_files

    if exists(path):
        with open_store(path) as store:
            return [found.trace for found in findings(store)]
    if path.is_file() or (not path.is_dir() and not may_lack):
        return [path]
    if may_lack and not any(path.glob("*.jsonl*")):
        return []
    return trace_files(str(path), Path())


MAX_LISTED_FILES = 12
MAX_UNFOLDED_ROWS = 6  # rows of one kind in a row; a longer run is folded
ROWS_AT_EDGE = 2  # rows that a folded run still shows at each end
COMPARED_HEADER_FIELDS = (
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
_MARK_NAMES = {"-": "removed", "+": "added", " ": "equal", "~": "changed"}


def diff(
    context: typer.Context,
    first: Annotated[
        Path, typer.Argument(help="A trace file or the number of a finding.", metavar="A")
    ],
    second: Annotated[Path, typer.Argument(help="Another trace of the same target.", metavar="B")],
    whole: Annotated[
        bool,
        typer.Option(
            "--all",
            help="Print every step, without folding long stretches that differ in the same way.",
        ),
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
    first = session.resolve(first)
    second = session.resolve(second)
    left = session.read_masked(first)
    right = session.read_masked(second)
    if out:
        from demi.export import html
        from demi.export.steps import Source

        text = html.compare(Source(left, first.name), Source(right, second.name))
        write_file(Path(out), text, first, second)
        line = Line("saved", out, wrap=False)
        session.writer.emit(Message("export", {"format": "html", "saved": out}, (line,)))
        return int(ExitCode.OK)
    for message in _header_differences(left, right):
        session.writer.emit(message)
    pairs = align(left, right)
    rows = [_row(pair, left, right) for pair in pairs]
    for message in rows if whole else _fold(rows):
        session.writer.emit(message)
    counts = dict.fromkeys(("equal", "changed", "removed", "added", "moved"), 0)
    for pair, row in zip(pairs, rows, strict=True):
        moved = pair.moved is not None
        if not moved or pair.right is None:  # a moved event is two rows, and counts once
            counts["moved" if moved else _MARK_NAMES[row.data["mark"]]] += 1
    verdicts = _describe_ending(left), _describe_ending(right)
    counted = ", ".join(f"{number} {word}" for word, number in counts.items())
    lines = (Line("events", counted), Line("ends", f"A {verdicts[0]}; B {verdicts[1]}"))
    session.writer.emit(summary("compared", ExitCode.OK, lines, (), **counts, ends=list(verdicts)))
    return int(ExitCode.OK)


def _describe_ending(trace: Trace) -> str:
    """Describe how a run ended."""
    if trace.violation is not None:
        return f"violates {trace.violation.fingerprint} at step {trace.violation.step + 1}"
    return trace.footer.verdict.of_run if trace.footer else "was interrupted"


def _header_differences(left: Trace, right: Trace) -> Iterator[Message]:
    """Yield the header fields in which two traces differ."""
    from demi.render.cells import brief

    for key in COMPARED_HEADER_FIELDS:
        first = getattr(left.header, key)
        second = getattr(right.header, key)
        if first != second:
            text = f"{key} {brief(first, 200)} -> {brief(second, 200)}"
            data = {"key": key, "left": first, "right": second}
            yield Message("header", data, (Line("header", text, "warn"),))


def _row(pair: Pair, left: Trace, right: Trace) -> Message:
    """Return the row of one event, which is in one of the traces or in both."""
    from demi.render.differences import COMPARED, differences

    changed: list[str] = []
    values: dict[str, object] = {}
    if pair.left is not None and pair.right is not None:
        first = left.entries[pair.left]
        second = right.entries[pair.right]
        changed = differences(first, second)
        values = {
            part: [getattr(first, part), getattr(second, part)]
            for part in COMPARED
            if getattr(first, part) != getattr(second, part)
        }
        mark = "~" if changed else " "
    else:
        mark = "-" if pair.right is None else "+"
    numbers = ["" if index is None else str(index + 1) for index in (pair.left, pair.right)]
    text = f"{mark} {numbers[0]:>6} {numbers[1]:>6}  {pair.id}"
    if pair.moved is not None:
        text += f"  (there at step {pair.moved + 1})"
    style = {"-": "bad", "+": "good", "~": "warn"}.get(mark, "head")
    lines = [Line("", text, style, room=0, wrap=False)]
    lines += [Line("", " " * 18 + change, room=0, wrap=False) for change in changed]
    data: dict[str, object] = {
        "mark": mark,
        "event": pair.id,
        "left": _to_step_number(pair.left),
        "right": _to_step_number(pair.right),
        "moved": _to_step_number(pair.moved),
        "changes": values,
    }
    return Message("row", data, tuple(lines))


def _to_step_number(index: int | None) -> int | None:
    """Convert an index to a step number, counted from 1; None stays None."""
    return None if index is None else index + 1


def _fold(rows: Sequence[Message]) -> Iterator[Message]:
    """Yield the rows, with the middle of each long stretch of one mark replaced by its length."""
    for mark, group in groupby(rows, lambda row: str(row.data["mark"])):
        run = list(group)
        if len(run) <= MAX_UNFOLDED_ROWS:
            yield from run
            continue
        hidden = len(run) - 2 * ROWS_AT_EDGE
        text = (
            f"{mark} {'···':>13}  {plural(hidden, 'event')} {_MARK_NAMES[mark]}; --all shows them"
        )
        yield from run[:ROWS_AT_EDGE]
        yield replace(run[ROWS_AT_EDGE], lines=(Line("", text, room=0, wrap=False),))
        yield from (replace(row, lines=()) for row in run[ROWS_AT_EDGE + 1 : -ROWS_AT_EDGE])
        yield from run[-ROWS_AT_EDGE:]
