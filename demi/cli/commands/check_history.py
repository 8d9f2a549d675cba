"""`demi check-history FILE`: check whether some order of the operations explains the clients' results."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from demi.console.session import CommandSession
from demi.console.writer import Line, Message
from demi.core.errors import ExitCode, TraceError, UsageError
from demi.core.formatting import count, plural
from demi.engine.verdict import exit_code_of

if TYPE_CHECKING:
    from demi.history.linearizability import PartFinding
    from demi.history.models import Model
    from demi.history.operations import ClientEvent, Operation
    from demi.history.transactions import Anomaly

SHOWN_MAX = 12  # operations of a failing prefix that people see without -v
BANK = "bank"
TRANSACTIONS = ("list-append", "rw-register")
_BLIND_WRITES = frozenset({"write", "put", "append", "delete", "enqueue", "add", "remove"})
_STYLES = {"holds": "good", "violated": "bad", "unknown": "warn"}


def check_history(
    context: typer.Context,
    file: Annotated[
        Path,
        typer.Argument(help="A history: JSON Lines, EDN, Jepsen's log, or a trace; or a HAR file."),
    ],
    model: Annotated[
        str,
        typer.Option(
            help="What the operations mean: register, kv, queue, set, counter, list-append, rw-register"
            " or bank [detected]."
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
            help="The isolation level of transactions: read-committed, snapshot-isolation,"
            " strong-snapshot-isolation, serializable"
            " or strict-serializable."
        ),
    ] = "strict-serializable",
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
    ] = "10s",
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
    from demi.console.messages import notice
    from demi.core.text_files import read_loosely
    from demi.engine.loading.settings import seconds
    from demi.history.operations import pair
    from demi.history.readers import read_history
    from demi.trace.foreign import is_trace

    session: CommandSession = context.obj
    try:
        budget = seconds(max_time)
    except ValueError as error:
        raise UsageError(
            f"{max_time!r} is not a duration", where="--max-time", remedy=str(error)
        ) from None
    text, encoding_problem = read_loosely(file)
    if encoding_problem:
        session.writer.note(
            notice("note", f"{file}: {encoding_problem}; read as Windows-1252", "warn")
        )
    if service:
        from demi.console.har_check import check_service

        return int(check_service(session, file, text, service, budget))
    try:
        events = _history_in_trace(text, file) or read_history(text, form, keyed=keyed)
    except TraceError as error:
        if not is_trace(text):
            _reject_other_kind(text, file)
        raise TraceError(
            error.what, where=f"{file}, {error.where}".rstrip(", "), remedy=error.remedy
        ) from None
    operations = pair(events)
    if not operations:
        _reject_other_kind(text, file)
        raise TraceError("the history holds no operation", where=str(file))
    chosen = model or _detect_model(operations)
    session.writer.note(
        Message(
            "history",
            {"file": str(file), "operations": len(operations), "model": chosen},
            (Line("history", f"{plural(len(operations), 'operation')} of {file}, model {chosen}"),),
        )
    )
    try:
        if chosen in TRANSACTIONS:
            return int(_check_transactions(session, operations, chosen, level, budget))
        if chosen == BANK:
            return int(_check_bank(session, operations))
        return int(
            _check_objects(
                session, file, operations, _make_model(chosen, initial), budget, bool(initial)
            )
        )
    except UsageError as error:  # about a line of the file
        where = f"{file}, {error.where}" if error.where.startswith("line") else error.where
        raise UsageError(error.what, where=where, remedy=error.remedy) from None


def _history_in_trace(text: str, file: Path) -> list[ClientEvent]:
    """Return the history in a trace, or nothing for another file. Raise TraceError if a trace has none."""
    from demi.history.readers import recorded_history
    from demi.trace.codec import loads
    from demi.trace.foreign import is_trace

    if not is_trace(text):
        return []
    events = recorded_history(loads(text.encode(), str(file)))
    if not events:
        remedy = "let the clients record their operations in a demi.Journal; see docs/targets/histories.md"
        raise TraceError("the trace has no history of its clients", remedy=remedy)
    return events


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


def _detect_model(operations: list[Operation]) -> str:
    """Return the name of the model that has all operations of a history. Raise UsageError if none has."""
    from demi.history.dependencies import TRANSFERS, are_accounts
    from demi.history.invariants import workload_of
    from demi.history.models import MODELS

    used = {operation.f for operation in operations}
    if used == {"txn"}:
        return workload_of(operations)
    if used <= TRANSFERS and ("transfer" in used or are_accounts(operations)):
        return BANK
    fitting = [name for name, model in MODELS.items() if used <= model.functions]
    if len(fitting) > 1 and "add" in used:  # a set's read gives elements, a counter's a number
        numbers = any(
            operation.f == "read" and isinstance(operation.result, int) for operation in operations
        )
        fitting = ["counter" if numbers else "set"]
    if not fitting:
        raise UsageError(
            f"no built-in model has all of these operations: {', '.join(sorted(used))}",
            where="--model",
            remedy="; ".join(f"{n}: {', '.join(sorted(m.functions))}" for n, m in MODELS.items())
            + "; transactions: txn; bank: read, transfer",
        )
    return fitting[0]


def _check_objects(
    session: CommandSession,
    file: Path,
    operations: list[Operation],
    model: Model,
    seconds: float,
    has_initial: bool,
) -> ExitCode:
    """Check linearizability. `has_initial` says whether the user has given the keys' initial value."""
    from demi.console.messages import command, summary
    from demi.history.linearizability import (
        Judgement,
        check_linearizable,
        combine_verdicts,
        infer_initial_value,
    )

    for operation in operations:
        if operation.f not in model.functions:
            raise UsageError(
                f"model {model.name} has no operation {operation.f!r}",
                where=f"{file}, line {operation.at}",
                remedy=f"known: {', '.join(sorted(model.functions))}",
            )
    try:
        findings = check_linearizable(model, operations, seconds=seconds)
        answer = combine_verdicts(findings)
        if answer is Judgement.NO and not has_initial:
            begins = infer_initial_value(model, operations, findings, seconds)
            if begins is not None:
                return _report_missing_initial(session, file, model, begins, len(operations))
    except (TypeError, ValueError) as error:
        raise TraceError(
            f"model {model.name} cannot apply an operation: {error}",
            where=str(file),
            remedy="check the values: a cas needs [old new], and a counter adds numbers",
        ) from None
    for finding in findings:
        if finding.answer is not Judgement.YES:
            session.writer.emit(_finding_message(finding, session.verbose))
    if answer is Judgement.YES and not _observes_anything(operations):
        return _report_untested(session, operations)
    code = exit_code_of(answer is Judgement.NO, answer is not Judgement.UNKNOWN)
    keys = plural(len(findings), "key")
    text = {
        Judgement.YES: f"linearizable: {plural(len(operations), 'operation')} on {keys}",
        Judgement.NO: "not linearizable",
        Judgement.UNKNOWN: "unknown: the budget ran out before there was a verdict.",
    }[answer]
    more = [command("check-history", file, "--max-time", f"{seconds * 10:g}s")]
    session.writer.emit(
        summary(
            answer.value,
            code,
            (Line("result", text, _STYLES[answer.value]),),
            more if answer is Judgement.UNKNOWN else (),
            operations=len(operations),
            keys=len(findings),
        )
    )
    return code


def _observes_anything(operations: list[Operation]) -> bool:
    """Tell whether any operation succeeded whose result could have contradicted the model."""
    from demi.history.operations import OK

    return any(entry.status == OK and entry.f not in _BLIND_WRITES for entry in operations)


def _report_untested(session: CommandSession, operations: list[Operation]) -> ExitCode:
    """Report a history that every system would pass."""
    from demi.console.messages import summary
    from demi.history.operations import OK

    succeeded = sum(entry.status == OK for entry in operations)
    text = f"nothing was tested: {count(succeeded)} of {plural(len(operations), 'operation')} succeeded"
    line = Line("result", text + (", and none of them reads" if succeeded else ""), "warn")
    session.writer.emit(
        summary(
            "unknown", ExitCode.NOTHING, (line,), operations=len(operations), succeeded=succeeded
        )
    )
    return ExitCode.NOTHING


def _make_model(name: str, initial: str) -> Model:
    """Return the named model with its initial value. Raise UsageError."""
    import msgspec

    from demi.history.models import KeyValue, Register, find_model
    from demi.history.operations import hashable

    model = find_model(name)
    if not initial:
        return model
    try:
        value = hashable(msgspec.json.decode(initial))
    except msgspec.DecodeError:
        value = initial
    if not isinstance(model, Register | KeyValue):
        raise UsageError(
            f"a {name} always starts empty, so it cannot be given an initial value",
            where="--initial",
            remedy="only register and kv have an initial value",
        )
    return replace(model, initial=value)


def _report_missing_initial(
    session: CommandSession, file: Path, model: Model, begins: object, count: int
) -> ExitCode:
    """Report that the verdict depends on an initial value which the history does not state."""
    import msgspec

    from demi.console.messages import command, summary

    value = msgspec.json.encode(begins).decode()
    text = (
        f"the history is linearizable if each key starts as {value}, but not if keys start unset,"
        " and it does not say which applies"
    )
    line = Line("unknown", text, "warn")
    commands = [
        command("check-history", file, "--model", model.name, "--initial", initial)
        for initial in (value, "null")
    ]
    session.writer.emit(
        summary("unknown", ExitCode.NOTHING, (line,), commands, operations=count, begins=begins)
    )
    return ExitCode.NOTHING


def _finding_message(finding: PartFinding, verbose: bool) -> Message:
    """Report one key whose history is not linearizable, or could not be decided."""
    from demi.history.linearizability import Judgement

    bad = finding.answer is Judgement.NO
    where = f" on key {finding.key}" if finding.key is not None else ""
    lines = [
        Line("VIOLATED" if bad else "unknown", f"{finding.text}{where}", "bad" if bad else "warn")
    ]
    end_line = finding.last.ended_at if finding.last else 0
    if finding.last is not None:
        size = f"{count(len(finding.prefix))} of {plural(finding.operations, 'operation')}"
        lines.append(
            Line(
                "prefix",
                f"the smallest failing part of the history ends at line {end_line}: {size}{where}",
            )
        )
        shown = finding.prefix if verbose else finding.prefix[-SHOWN_MAX:]
        lines += [
            Line("", f"{_line_range(operation)}  {operation.text}", wrap=False)
            for operation in shown
        ]
    data: dict[str, object] = {
        "verdict": finding.answer.value,
        "key": finding.key,
        "operations": finding.operations,
        "text": finding.text,
        "line": end_line,
        "prefix": [operation.text for operation in finding.prefix],
    }
    return Message("finding", data, tuple(lines))


def _line_range(operation: Operation) -> str:
    """Return the lines of the file on which an operation starts and ends."""
    return f"{operation.at:>6}-{operation.ended_at or '':<6}"


def _check_transactions(
    session: CommandSession, operations: list[Operation], workload: str, level: str, seconds: float
) -> ExitCode:
    """Check a history of transactions against an isolation level."""
    from demi.console.messages import summary
    from demi.history.cycles import STRICT
    from demi.history.invariants import find_anomalies, find_order
    from demi.history.linearizability import Judgement

    anomalies = find_anomalies(operations, level, workload)
    for anomaly in anomalies:
        session.writer.emit(_anomaly_message(anomaly, operations))
    if not anomalies and not _observes_anything(operations):
        return _report_untested(session, operations)
    what = plural(len(operations), "transaction")
    if anomalies:
        answer = Judgement.NO
        text = f"not {level}: {len(anomalies)} found"
    elif level != STRICT:
        answer = Judgement.YES
        text = f"{level}: no anomaly in {what}"
    else:
        finding = find_order(operations, seconds)
        answer = finding.answer
        if answer is Judgement.NO:
            session.writer.emit(_finding_message(finding, session.verbose))
        text = {
            Judgement.YES: f"{level}: one order explains {what}",
            Judgement.NO: f"not {level}",
            Judgement.UNKNOWN: (
                f"no anomaly was found in {what}, but the time ran out before a valid order"
                " was found"
            ),
        }[answer]
    code = exit_code_of(answer is Judgement.NO, answer is not Judgement.UNKNOWN)
    line = Line("result", text, _STYLES[answer.value])
    session.writer.emit(
        summary(answer.value, code, (line,), operations=len(operations), anomalies=len(anomalies))
    )
    return code


def _check_bank(session: CommandSession, operations: list[Operation]) -> ExitCode:
    """Check that every read of all accounts adds up to the same total."""
    from demi.console.messages import summary
    from demi.history.dependencies import check_totals

    found = check_totals(operations)
    for number, (read, total) in enumerate(found.wrong, 1):
        text = f"{read.text} adds up to {total:g}, other reads to {found.total:g}"
        data = {"text": text, "line": read.ended_at, "total": total}
        shown = number <= SHOWN_MAX or session.verbose
        session.writer.emit(
            Message("finding", data, (Line("VIOLATED", text, "bad"),) if shown else ())
        )
    bad = bool(found.wrong)
    code = exit_code_of(bad, is_answered=bool(found.reads))
    text = (
        f"{len(found.wrong)} of {plural(found.reads, 'read')} with another total"
        if bad
        else f"{plural(found.reads, 'read')}, each with a total of {found.total:g}; single balances "
        "are not checked"
        if found.reads
        else "no read of the accounts completed, so nothing was checked"
    )
    verdict = "violated" if bad else "holds" if found.reads else "unknown"
    line = Line("result", text, _STYLES[verdict])
    session.writer.emit(summary(verdict, code, (line,), operations=len(operations)))
    return code


def _anomaly_message(anomaly: Anomaly, history: list[Operation]) -> Message:
    """Report one isolation anomaly with the dependencies that form it."""
    from demi.console.messages import anomaly_lines
    from demi.history.anomaly_report import report_anomaly

    report = report_anomaly(anomaly, history)
    places = ", ".join(str(transaction.at) for transaction in report.transactions)
    lines = [
        Line("VIOLATED", f"{report.title} ({report.narrowest_class})", "bad"),
        *anomaly_lines(report.rows),
        Line("lines", places),
    ]
    data = {
        "title": report.title,
        "rows": [list(row) for row in report.rows],
        "name": anomaly.name,
        "class": report.narrowest_class,
        "text": anomaly.text,
        "steps": list(anomaly.steps),
        "lines": [transaction.at for transaction in anomaly.transactions],
    }
    return Message("anomaly", data, tuple(lines))
