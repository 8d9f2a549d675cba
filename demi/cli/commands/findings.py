"""`demi findings`: list, show, mark and regroup what searches have found in this project."""

from __future__ import annotations

import os
import time
from collections.abc import Sequence
from dataclasses import asdict, replace
from pathlib import Path
from typing import Annotated, Any

import typer

from demi.cli.options import is_given
from demi.console.messages import command, description_message, notice, summary
from demi.console.session import CommandSession
from demi.console.writer import Line, Message, columns
from demi.core.errors import DemiError, ExitCode, UsageError, nearest
from demi.core.formatting import plural
from demi.core.invariant import Severity
from demi.engine.hunt_store import pending_traces
from demi.engine.loading.references import TRACE_LOST, finding_target, open_findings
from demi.engine.rechecking.recheck import ENDS_PROCESS
from demi.store import findings as table
from demi.store.database import Store, exists
from demi.store.findings import Finding, Sighting

ACTIONS = ("list", "show", "mark", "merge", "split", "forget")
NO_FINDINGS = "there are no findings"

Numbers = Annotated[
    list[int] | None,
    typer.Argument(help="The numbers of findings.", metavar="[N]...", min=1),
]


def findings(
    context: typer.Context,
    action: Annotated[str, typer.Argument(help=f"{', '.join(ACTIONS[:-1])} or forget.")] = "list",
    numbers: Numbers = None,
    target: Annotated[str, typer.Option(help="List only the findings of this target.")] = "",
    link: Annotated[
        str,
        typer.Option(
            help="For the action mark: a link to store with the finding, such as an issue.",
            metavar="URL",
        ),
    ] = "",
    unknown: Annotated[
        bool, typer.Option("--unknown", help="For the action mark: remove the finding's mark.")
    ] = False,
) -> int:
    """List what searches have found in this project, or change how it is grouped and marked.

    Violations whose minimized traces have the same kinds of events count as one finding. `merge`
    combines findings that are the same bug, and `split` undoes that. `mark` declares a finding as
    known: searches no longer try it first, and it no longer fails `demi again`.

    \b
    Examples:
      demi findings
      demi findings show 3
      demi findings mark 3 --link https://example.org/issues/17
      demi findings merge 3 5
    """
    session: CommandSession = context.obj
    if action not in ACTIONS:
        remedy = f"{nearest(action, ACTIONS)}; --target NAME lists those of one target"
        raise UsageError(f"there is no action {action!r}", remedy=remedy)
    if action == "list" and numbers:
        raise UsageError(
            "demi findings list does not take the number of a finding",
            remedy="demi findings show 1 shows one finding",
        )
    if action not in ("list", "show") and not numbers:
        raise UsageError(
            f"{action} needs the number of a finding",
            remedy=f"for example demi findings {action} 1",
        )
    if action == "list":
        _list(session, target)
    else:
        with open_findings(session.project.store_folder()) as store:
            chosen = list(dict.fromkeys(numbers or [table.latest_finding(store).id]))
            # An empty link removes the stored one, which otherwise stays.
            new_link = link if is_given(context, "link") else None
            changed = _apply(session, store, action, chosen, new_link, not unknown)
            _show(session, store, action, changed)
    return int(ExitCode.OK)


def outcome_word(verdict: str) -> str:
    """Convert the stored result of rechecking a finding to its JSON word: `still`, `gone` or `unclear`."""
    return {table.GONE: "gone", table.STILL: "still"}.get(verdict, "unclear")


def _as_data(finding: Finding, severity: Severity) -> dict[str, Any]:
    """Convert a finding to the data of its JSON message."""
    return {
        **asdict(finding),
        "first": finding.first._asdict(),
        "last": finding.last._asdict(),
        "trace": str(finding.trace),
        "state": finding.state,
        "severity": severity.value,
        "outcome": outcome_word(finding.verdict) if finding.verdict else "",
    }


def _list(session: CommandSession, target: str) -> None:
    """Print one row for each finding, and name saved traces that are not findings yet."""
    from demi.engine.headlines import Headlines

    folder = session.project.store_folder()
    pending = pending_traces(folder)
    found: list[Finding] = []
    data: list[dict[str, Any]] = []
    if not pending or (folder is not None and exists(folder)):
        with open_findings(folder) as store:
            found = table.findings(store, target)
            if target and not found:
                remedy = nearest(target, table.targets(store))
                raise UsageError(f"there is no finding of target {target!r}", remedy=remedy)
            headlines = Headlines(store)
            data = [
                _as_data(one, headlines.find_severity(one)) | {"headline": headlines.find(one)}
                for one in found
            ]
    rows = [
        (
            str(finding.id),
            finding.state
            if finding.state != "open" or fields["severity"] == Severity.FAILURE
            else fields["severity"],
            finding.target,
            finding.fingerprint,
            plural(finding.events, "event"),
            f"seen {plural(finding.seen, 'time')}",
            fields["headline"],
        )
        for finding, fields in zip(found, data, strict=True)
    ]
    for fields, text in zip(data, columns(rows, frozenset({0})) if rows else (), strict=True):
        session.writer.emit(Message("finding", fields, (Line("", text, room=0, wrap=False),)))
    commands = [f"demi findings show {found[-1].id}", "demi again"] if found else []
    for trace in pending:
        text = f"{trace.path} was saved, but its minimization did not finish"
        session.writer.emit(notice("pending", text, "warn", saved=str(trace.path)))
        commands.append(command("minimize", trace.path, "--target", trace.target))
    lines = [] if found or pending else [Line("result", NO_FINDINGS)]
    session.writer.emit(summary("listed", ExitCode.OK, lines, commands, findings=len(found)))


def _apply(
    session: CommandSession,
    store: Store,
    action: str,
    numbers: Sequence[int],
    link: str | None,
    known: bool,
) -> list[Finding]:
    """Carry out an action, and return the findings that result from it."""
    if action == "split":  # the only action that accepts numbers that were merged into others
        return [finding for number in numbers for finding in table.split(store, number)]
    chosen = [table.finding(store, number) for number in numbers]  # check all before any change
    if action == "mark":
        return [table.mark(store, number, known, link) for number in numbers]
    if action == "merge":
        return [table.merge(store, numbers[0], numbers[1:])]
    if action == "show":
        return chosen
    for number in numbers:
        gone = table.forget(store, number)
        line = Line("forgotten", f"finding {gone.id}, {gone.fingerprint} in {gone.target}")
        session.writer.emit(Message("forgotten", {"id": gone.id}, (line,)))
    return []


def _show(session: CommandSession, store: Store, action: str, shown: Sequence[Finding]) -> None:
    """Print the details and notes of findings, followed by the commands to run next."""
    for finding in shown:
        notes = table.notes(store, finding.id)
        told = _describe_trace(finding, is_whole=action == "show")
        lines = (*told.lines, *_describe(finding), *(Line("note", note.text) for note in notes))
        data = {
            **_as_data(finding, finding.severity),
            **told.data,
            "notes": [note._asdict() for note in notes],
        }
        session.writer.emit(Message("finding", data, lines))
    commands = _next_commands(store, shown[0]) if shown else ["demi findings"]
    session.writer.emit(summary(action, ExitCode.OK, (), commands, findings=len(shown)))


def _describe_trace(finding: Finding, *, is_whole: bool) -> Message:
    """Return the description of a finding, or only its headline."""
    from demi.trace.codec import load

    try:
        described = description_message(load(finding.trace))
    except DemiError:  # The other rows need no trace, and say if it is lost.
        return Message("finding", {}, (Line("", finding.text, room=0),))
    return described if is_whole else replace(described, lines=described.lines[:1])


def _describe(finding: Finding) -> list[Line]:
    """Return the output lines that describe one finding."""
    title = f"{finding.fingerprint} in {finding.target}, {plural(finding.events, 'event')}"
    lines = [Line("finding", f"{finding.id}: {title}", "bad")]
    if (severity := finding.severity) is not Severity.FAILURE:
        lines.append(Line("severity", f"{severity.value}; it gives exit code 1 only with --strict"))
    lines.append(
        Line("seen", f"{plural(finding.seen, 'time')}, first {_describe_sighting(finding.first)}")
    )
    if finding.seen > 1:
        lines.append(Line("", f"last {_describe_sighting(finding.last)}"))
    if finding.known:
        lines.append(Line("known", finding.link or "without a link"))
    if finding.verdict:
        where = f" at {finding.checked}" if finding.checked else ""
        lines.append(Line("checked", f"{finding.verdict}{where}: {finding.reason}"))
    if finding.members:
        lines.append(Line("merged", f"with {', '.join(map(str, finding.members))}"))
    path = os.path.relpath(finding.trace) if finding.trace.is_file() else TRACE_LOST
    return [*lines, Line("trace", path)]


def _describe_sighting(sighting: Sighting) -> str:
    """Format the date and commit at which a finding was seen."""
    day = time.strftime("%Y-%m-%d", time.gmtime(sighting.at))
    return f"{day} at commit {sighting.place}" if sighting.place else day


def _next_commands(store: Store, finding: Finding) -> list[str]:
    """Return the commands to suggest for a finding, leaving out those that cannot work."""
    if not finding.trace.is_file():
        return ["demi findings"]
    verbs = ["view", "replay", "again"]
    file = finding_target(finding, store.folder.parent, Path()).partition(":")[0]
    if file.endswith(".py") and " " not in file and not Path(file).is_file():
        verbs = ["view"]  # which needs no target
    elif finding.fingerprint == ENDS_PROCESS:
        verbs.remove("replay")  # it would not come back
    return [command(verb, finding.id) for verb in verbs]
