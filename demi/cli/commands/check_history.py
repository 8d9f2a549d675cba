"""`demi check-history FILE`: check whether some order of the operations explains the clients' results."""

from __future__ import annotations

import gc
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, cast

import typer

from demi.console.session import CommandSession
from demi.console.writer import Line, Message
from demi.core.errors import TraceError, UsageError
from demi.core.formatting import plural

if TYPE_CHECKING:
    from demi.history.readers import HistoryFile

DEFAULT_LEVEL = "strict-serializable"
DEFAULT_MAX_TIME = "10s"


def check_history(
    context: typer.Context,
    file: Annotated[
        Path,
        typer.Argument(help="A history: JSON Lines, EDN, Jepsen's log, or a trace; or a HAR file."),
    ],
    model: Annotated[
        str,
        typer.Option(
            help="What the operations mean: register, kv, queue, set, counter, lock, g-set, broadcast,"
            " list-append, rw-register or bank [detected]."
        ),
    ] = "",
    form: Annotated[
        str, typer.Option("--format", help="The format of the file: auto, text, edn or jsonl.")
    ] = "auto",
    initial: Annotated[
        str,
        typer.Option(
            help="The initial value of each key as JSON, such as 0 for Jepsen's registers [none]."
        ),
    ] = "",
    keyed: Annotated[
        bool | None,
        typer.Option(
            "--keyed/--not-keyed",
            help="Read values as [key value] and check each key by itself [detected].",
        ),
    ] = None,
    level: Annotated[
        str,
        typer.Option(
            help="The isolation level of transactions: read-uncommitted, read-committed,"
            " snapshot-isolation, strong-snapshot-isolation, serializable or strict-serializable."
        ),
    ] = DEFAULT_LEVEL,
    service: Annotated[
        str,
        typer.Option(help="Check a HAR file against this application, such as app.main:app."),
    ] = "",
    max_time: Annotated[
        str,
        typer.Option(
            help=(
                "Stop after about this long, such as 30s. It is converted to steps, so every"
                " machine gives the same answer."
            )
        ),
    ] = DEFAULT_MAX_TIME,
    order: Annotated[
        str,
        typer.Option(
            help="What orders the events if their times contradict the file: file or time [both]."
        ),
    ] = "",
) -> int:
    """Check a recorded history: operations for linearizability, transactions for anomalies.

    The exit code is 0 if it passes, 1 if it does not, and 5 if the result is unknown
    or no operation that reads has succeeded.

    \b
    Examples:
      demi check-history history.edn --model register
      demi check-history history.jsonl --level snapshot-isolation
      demi check-history recorded.har --service app.main:app
    """
    from demi.console.history_check import HistoryCheck, detect_model
    from demi.core.text_files import read_text
    from demi.engine.loading.settings import seconds
    from demi.history.readers import read_history_file
    from demi.trace.foreign import HISTORY_FORMATS, is_trace

    session: CommandSession = context.obj
    try:
        budget = seconds(max_time)
    except ValueError as error:
        raise UsageError(
            f"{max_time!r} is not a duration", where="--max-time", remedy=str(error)
        ) from None
    if order not in ("", "file", "time"):
        raise UsageError(f"unknown order {order!r}", where="--order", remedy="known: file, time")
    text = read_text(file)
    if service:
        from demi.console.har_check import check_service

        return int(check_service(session, file, text, service, budget))
    if gc.isenabled():  # All objects of a history stay, so each collection would be in vain.
        gc.disable()
        context.call_on_close(gc.enable)
    try:
        with session.progress() as progress, progress.ticking(f"reading {file.name}"):
            history = _history_in_trace(text, file) or read_history_file(text, form, keyed=keyed)
    except TraceError as error:
        if not is_trace(text):
            _reject_other_kind(text, file)
        raise TraceError(
            error.what, where=f"{file}, {error.where}".rstrip(", "), remedy=error.remedy
        ) from None
    operations = history.as_written.operations
    if not operations:
        _reject_other_kind(text, file)
        raise TraceError("the history holds no operation", where=str(file), remedy=HISTORY_FORMATS)
    chosen = model or detect_model(operations)
    session.writer.note(
        Message(
            "history",
            {"file": str(file), "operations": len(operations), "model": chosen},
            (Line("history", f"{plural(len(operations), 'operation')} of {file}, model {chosen}"),),
        )
    )
    given = {
        "--model": model,
        "--format": "" if form == "auto" else form,
        "--initial": initial,
        "--level": "" if level == DEFAULT_LEVEL else level,
        "--order": order,
        "--max-time": "" if max_time == DEFAULT_MAX_TIME else max_time,
    }
    options = {name: value for name, value in given.items() if value}
    if keyed is not None:
        options["--keyed" if keyed else "--not-keyed"] = ""
    check = HistoryCheck(file, chosen, level, initial, order, budget, session.verbose, options)
    try:
        doing = f"checking {plural(len(operations), 'operation')}"
        with session.progress() as progress, progress.ticking(doing):
            messages = [*check.check_file(history)]
    except UsageError as error:  # about a line of the file
        where = f"{file}, {error.where}" if error.where.startswith("line") else error.where
        raise UsageError(error.what, where=where, remedy=error.remedy) from None
    for message in messages:
        session.writer.emit(message)
    return cast(int, messages[-1].data["exit"])


def _history_in_trace(text: str, file: Path) -> HistoryFile | None:
    """Return the history in a trace, or None for another file. Raise TraceError if a trace has none."""
    from demi.history.readers import HistoryFile, OrderedHistory, recorded_history
    from demi.trace.codec import loads
    from demi.trace.foreign import is_trace

    if not is_trace(text):
        return None
    events = recorded_history(loads(text.encode(), str(file)))
    if not events:
        remedy = "let the clients record their operations in a demi.Journal; see docs/targets/histories.md"
        raise TraceError("the trace has no history of its clients", remedy=remedy)
    return HistoryFile(OrderedHistory(events))


def _reject_other_kind(text: str, file: Path) -> None:
    """Raise TraceError if the file is of a known kind that is not a history."""
    from demi.importers.har import is_archive
    from demi.trace.foreign import HEAD_BYTES, kind_of

    kind = kind_of(text[:HEAD_BYTES])
    if is_archive(text):
        remedy = "use --service app.main:app to check them against the application"
        raise TraceError(
            "these are recorded HTTP requests, for which there is no model",
            where=str(file),
            remedy=remedy,
        )
    if kind is not None and kind.reader != "check-history":
        raise kind.refusal(str(file), "a history")
