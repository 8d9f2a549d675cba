"""`demi findings`: what hunts found here, grouped; and `demi again`: which of it is still there.

Whether a finding is still there is asked of a process of its own, `demi replay --lenient`
on the minimized run, so one target that ends its process, or needs another hash seed, costs no other answer.

A run that no longer fails says something only as long as it can happen: where an input of it is refused, or
less than half of its events take place, the answer is that nothing can be said.

Not here: the database (`demi/store`), what hunts write to it (`demi/console/hunt_store.py`).
"""

from __future__ import annotations

import os
import time
from collections.abc import Mapping, Sequence
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from demi.console.session import CommandSession
from demi.console.writer import Line, Message, columns
from demi.core.errors import ExitCode, StoreError, UsageError, nearest
from demi.core.formatting import plural
from demi.engine.hunt_store import current_commit, timestamp
from demi.engine.recheck import ENDS_PROCESS, Reproduction, recheck_finding
from demi.engine.references import TRACE_LOST, finding_target_options, open_findings

if TYPE_CHECKING:
    from demi.store.database import Store
    from demi.store.findings import Finding, Sighting


ACTIONS = ("list", "show", "mark", "merge", "split", "forget")

NONE = "there are no findings"

Numbers = Annotated[
    list[int] | None, typer.Argument(help="The numbers of findings.", metavar="[N]...", min=1)
]


def findings(
    context: typer.Context,
    action: Annotated[str, typer.Argument(help=f"{', '.join(ACTIONS[:-1])} or forget.")] = "list",
    numbers: Numbers = None,
    target: Annotated[
        str, typer.Option(help="List the findings of this target only, by its name.")
    ] = "",
    link: Annotated[
        str, typer.Option(help="With mark: where more is said, such as an issue.", metavar="URL")
    ] = "",
    unknown: Annotated[
        bool, typer.Option("--unknown", help="With mark: the finding is no longer known.")
    ] = False,
) -> int:
    """List what hunts have found in this project, or change how it is grouped and marked.

    Violations whose minimized runs have the same kinds of events are one finding, even those of two
    bugs. `merge` makes several one, `split` undoes that. `mark` is for what is known: it is no longer
    tried first.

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
        raise UsageError(f"no action {action!r}", remedy=remedy)
    if bool(numbers) == (action == "list"):
        what = "wants the number of a finding" if action != "list" else "takes no numbers"
        raise UsageError(f"{action} {what}", remedy="as in demi findings show 1")
    with open_findings(session.project.store_folder()) as store:
        if action == "list":
            return int(listed(session, store, target))
        return int(changed(session, store, action, numbers or [], link, not unknown))


def as_data(one: Finding) -> dict[str, Any]:
    """For NDJSON."""
    sightings = {"first": one.first._asdict(), "last": one.last._asdict()}
    outcome = _word_of(one.verdict) if one.verdict else ""
    return {
        **asdict(one), **sightings, "trace": str(one.trace), "state": one.state, "outcome": outcome
    }  # fmt: skip


def _word_of(verdict: str) -> str:
    """`still`, `gone` or `unclear`, for programs."""
    from demi.store.findings import GONE, STILL

    return {GONE: "gone", STILL: "still"}.get(verdict, "unclear")


def listed(session: CommandSession, store: Store, target: str) -> ExitCode:
    from demi.console.messages import summary
    from demi.store.findings import findings as all_of

    found = all_of(store, target)
    if target and not found:
        names = {one.target for one in all_of(store)}
        raise UsageError(f"no finding of target {target!r}", remedy=nearest(target, names))
    rows = [
        (
            str(one.id), one.state, one.target, one.fingerprint, plural(one.events, "event"),
            f"seen {plural(one.seen, 'time')}", one.text,
        )
        for one in found
    ]  # fmt: skip
    for one, text in zip(found, columns(rows, frozenset({0})) if rows else (), strict=True):
        line = Line("", text, room=0, wrap=False)
        session.writer.emit(Message("finding", as_data(one), (line,)))
    commands = [f"demi findings show {found[-1].id}", "demi again"] if found else []
    lines = [] if found else [Line("result", NONE)]
    session.writer.emit(summary("listed", ExitCode.OK, lines, commands, findings=len(found)))
    return ExitCode.OK


def changed(
    session: CommandSession,
    store: Store,
    action: str,
    numbers: Sequence[int],
    link: str,
    known: bool,
) -> ExitCode:
    """Do it, and show what is now there."""
    from demi.console.messages import summary
    from demi.store import findings as table

    numbers = list(dict.fromkeys(numbers))
    if action != "split":  # which takes numbers that were merged into others
        left = [table.finding(store, number) for number in numbers]  # all, before anything changes
    if action == "show":
        pass
    elif action == "mark":
        left = [table.mark(store, number, known, link) for number in numbers]
    elif action == "merge":
        left = [table.merge(store, numbers[0], numbers[1:])]
    elif action == "split":
        left = [one for number in numbers for one in table.split(store, number)]
    else:
        left = []
        for number in numbers:
            gone = table.forget(store, number)
            line = Line("forgotten", f"finding {gone.id}, {gone.fingerprint} in {gone.target}")
            session.writer.emit(Message("forgotten", {"id": gone.id}, (line,)))
    for one in left:
        said = table.notes(store, one.id)
        lines = [*shown(one), *(Line("note", note.text) for note in said)]
        data = as_data(one) | {"notes": [note._asdict() for note in said]}
        session.writer.emit(Message("finding", data, tuple(lines)))
    commands = _next(store, left[0]) if left else ["demi findings"]
    session.writer.emit(summary(action, ExitCode.OK, (), commands, findings=len(left)))
    return ExitCode.OK


def shown(one: Finding) -> tuple[Line, ...]:
    what = f"{one.id}: {one.fingerprint} in {one.target}, {plural(one.events, 'event')}"
    seen = plural(one.seen, "time") + f", first {_when(one.first)}"
    lines = [Line("finding", what, "bad"), Line("", one.text), Line("seen", seen)]
    if one.seen > 1:
        lines.append(Line("", f"last {_when(one.last)}"))
    if one.known:
        lines.append(Line("known", one.link or "without a link"))
    if one.verdict:
        where = f" at {one.checked}" if one.checked else ""
        lines.append(Line("checked", f"{one.verdict}{where}: {one.reason}"))
    if one.members:
        lines.append(Line("merged", f"with {', '.join(map(str, one.members))}"))
    return (
        *lines,
        Line("trace", os.path.relpath(one.trace) if one.trace.is_file() else TRACE_LOST),
    )


def _when(sighting: Sighting) -> str:
    day = time.strftime("%Y-%m-%d", time.gmtime(sighting.at))
    return f"{day} at commit {sighting.place}" if sighting.place else day


def _next(store: Store, one: Finding) -> list[str]:
    from demi.console.messages import command

    if not one.trace.is_file():
        return ["demi findings"]
    path, words = (
        os.path.relpath(one.trace),
        finding_target_options(one, store.folder.parent, Path()),
    )
    file = "".join(words[1:]).partition(":")[0]
    if file.endswith(".py") and not Path(file).is_file():  # the run can still be looked at
        return [command("view", path)]
    again = command("again", one.id)
    view = command("view", path, *words)
    if one.fingerprint == ENDS_PROCESS:  # replay would not come back
        return [view, again]
    return [view, command("replay", path, *words), again]


def again(context: typer.Context, numbers: Numbers = None) -> int:
    """Run all findings again with the code as it is now; say which are still there.

    The exit code is 1 when one is that is not marked as known, 5 when nothing can be said of any.

    \b
    Examples:
      demi again
      demi again 3 5
    """
    from demi.console.messages import notice, summary
    from demi.store import findings as table

    session: CommandSession = context.obj
    place = current_commit()
    answers: list[tuple[Finding, Reproduction]] = []
    refused: StoreError | None = None
    with open_findings(session.project.store_folder()) as store:
        root = store.folder.parent.resolve()
        chosen = [table.finding(store, n) for n in numbers or ()] or table.findings(store)
        for one in chosen:
            words = finding_target_options(one, root, root)
            answer = Reproduction(table.UNCLEAR, TRACE_LOST)
            if one.trace.is_file():
                answer = recheck_finding(
                    one.trace.resolve(), one.fingerprint, words, root, os.environ
                )
            try:
                table.judge(store, one.id, answer.verdict, answer.reason, place, timestamp())
            except StoreError as error:
                refused = error
            answers.append((one, answer))
            session.writer.emit(_answered(one, answer))
    if refused is not None:
        text = f"these answers are not remembered: {refused}"
        session.writer.emit(notice("note", text, "warn"))
    counts = {
        verdict: sum(answer.verdict == verdict for _, answer in answers)
        for verdict in (table.STILL, table.GONE, table.UNCLEAR)
    }
    there = [one for one, answer in answers if answer.verdict == table.STILL and not one.known]
    code = ExitCode.VIOLATION if there else ExitCode.OK
    if answers and counts[table.UNCLEAR] == len(answers):
        code = ExitCode.NOTHING
    commands = [f"demi findings show {there[0].id}"] if there else ["demi findings"] * bool(answers)
    commands += [_with_defaults(one, answer, root) for one, answer in answers if answer.today][:1]
    text = ", ".join(f"{count} {verdict}" for verdict, count in counts.items() if count)
    lines = [Line("result", text or NONE)]
    session.writer.emit(summary("checked", code, lines, commands, **_keys(counts)))
    return int(code)


def _with_defaults(one: Finding, answer: Reproduction, root: Path) -> str:
    """The command that runs it under today's settings."""
    from demi.console.messages import command

    words = finding_target_options(one, root, Path())
    return command("replay", os.path.relpath(one.trace), *words, "--lenient", *answer.today)


def _answered(one: Finding, answer: Reproduction) -> Message:
    word = _word_of(answer.verdict)
    style = {"gone": "good", "still": "bad", "unclear": "warn"}[word]
    text = f"finding {one.id}, {one.fingerprint} in {one.target}: {answer.reason}"
    data = {
        "id": one.id,
        "verdict": word,
        "outcome": word,
        "reason": answer.reason,
        "known": one.known,
        "settings": answer.recorded,
    }
    lines = [Line(word, text, style)]
    if answer.recorded:
        said = f"its run has {answer.recorded}; {' '.join(answer.today)} tries today's default"
        lines.append(Line("settings", said, "warn"))
    return Message("again", data, tuple(lines))


def _keys(counts: Mapping[str, int]) -> dict[str, int]:
    return dict(zip(("still", "gone", "unclear"), counts.values(), strict=True))
