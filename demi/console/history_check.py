"""Check a recorded history against a model, and word the verdict of `demi check-history`."""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import msgspec

from demi.console.messages import command, notice, summary
from demi.console.report import as_lines
from demi.console.writer import Line, Message
from demi.core.errors import ExitCode, TraceError, UsageError
from demi.core.formatting import count, plural
from demi.engine.verdict import exit_code_of
from demi.history.anomaly_report import report_anomaly
from demi.history.cycles import REAL_TIME_LEVELS, SERIALIZABLE, STRICT
from demi.history.dependencies import TRANSFERS, are_accounts, check_totals
from demi.history.growing_sets import GrowingSet
from demi.history.invariants import (
    WORKLOADS,
    find_anomalies,
    find_fractured_reads,
    find_order,
    find_serial_order,
    workload_of,
)
from demi.history.linearizability import (
    Judgement,
    PartFinding,
    check_linearizable,
    combine_verdicts,
    find_failed_write,
    infer_initial_value,
)
from demi.history.models import MODELS, ComparedRegister, KeyValue, Lock, Model, Register
from demi.history.operations import DIFFERS, FAIL, OK, Operation, brief, hashable
from demi.history.readers import HistoryFile, OrderedHistory
from demi.history.transactions import Anomaly
from demi.render.facts import list_anomaly

SHOWN_MAX = 12  # operations of a failing prefix that people see without -v
BANK = "bank"
BROADCAST = "broadcast"
GROWING_SET = "g-set"
_GROWING_SETS = {
    BROADCAST: frozenset({"broadcast", "read"}),
    GROWING_SET: frozenset({"add", "read"}),
}
_FUNCTIONS = {
    model.name: model.functions for model in (*MODELS.values(), ComparedRegister())
} | _GROWING_SETS
_BLIND_WRITES = frozenset({"write", "put", "append", "delete", "enqueue", "add", "remove"})
_STYLES = {"holds": "good", "violated": "bad", "unknown": "warn"}
_ONE_CLOCK = "assumes that all processes had one clock"


@dataclass(frozen=True, slots=True)
class HistoryCheck:
    """The settings of one check. Its methods yield messages, of which the last is the summary."""

    file: Path
    model: str
    level: str
    initial: str
    order: str
    seconds: float
    verbose: bool
    options: Mapping[str, str]
    """Those that the user has given, which a suggested command must keep. A flag has the value ""."""

    def check_file(self, history: HistoryFile) -> Iterator[Message]:
        """Check the chosen order of the events, or both if the file leaves the choice open."""
        uses_real_time = self.model != BANK and (
            self.model not in WORKLOADS or self.level in REAL_TIME_LEVELS
        )
        if self.order == "time" and not history.has_times and uses_real_time:
            raise UsageError(
                "no event has a time that demi can read",
                where="--order",
                remedy="give the events a field `time`, as a number or in ISO 8601, or omit --order",
            )
        if self.order == "time":
            yield from self._check_order(history.by_time or history.as_written)
            return
        if not self.order and uses_real_time:
            if history.by_time is not None and not history.has_index:
                yield from self._compare_orders(history, history.by_time)
                return
            if history.step_back:
                text = (
                    f"the time goes back at line {history.step_back}; the order is that of `index`"
                )
                yield notice("order", text, "warn", line=history.step_back)
            elif history.has_times and not history.has_index:
                yield notice("order", f"that of the times, which {_ONE_CLOCK}")
        yield from self._check_order(history.as_written)

    def _compare_orders(self, history: HistoryFile, by_time: OrderedHistory) -> Iterator[Message]:
        *_, file_summary = self._check_order(history.as_written)
        timed_messages = [*self._check_order(by_time)]
        verdicts = {
            "file": file_summary.data["verdict"],
            "time": timed_messages[-1].data["verdict"],
        }
        conflict = f"the time goes back at line {history.step_back}, and no index orders the events"
        if verdicts["file"] == verdicts["time"]:
            text = (
                f"{conflict}. The order of the file and that of the times give the same verdict. The"
                f" latter is shown, and {_ONE_CLOCK}; otherwise the true order may be a third"
            )
            yield notice("order", text, "warn", line=history.step_back)
            yield from timed_messages
            return
        lines = [
            Line("order", conflict, "warn"),
            Line(
                "by file",
                f"{verdicts['file']}; this applies if one program logged each event as it happened",
            ),
            Line("by time", f"{verdicts['time']}; this {_ONE_CLOCK}"),
            Line(
                "result",
                "unknown: the verdict depends on the order; choose one with --order",
                "warn",
            ),
        ]
        commands = [self._suggest({"--order": order}) for order in ("time", "file")]
        operations = file_summary.data["operations"]
        yield summary(
            "unknown", ExitCode.NOTHING, lines, commands, operations=operations, orders=verdicts
        )

    def _suggest(self, changes: Mapping[str, str]) -> str:
        """Return the user's command with some other options."""
        options = {**self.options, **changes}
        words = [word for option in options.items() for word in option if word]
        return command("check-history", self.file, *words)

    def _suggest_more_time(self) -> str:
        return self._suggest({"--max-time": f"{self.seconds * 10:g}s"})

    def _check_order(self, history: OrderedHistory) -> Iterator[Message]:
        operations = history.operations
        if self.model in WORKLOADS:
            return self._check_transactions(operations)
        if self.model == BANK:
            return self._check_bank(operations)
        if self.model not in _FUNCTIONS:
            known = ", ".join(sorted((*_FUNCTIONS, *WORKLOADS, BANK)))
            raise UsageError(f"unknown model {self.model!r}", remedy=f"known: {known}")
        model = _make_model(self.model, self.initial)
        for operation in operations:
            if operation.f not in _FUNCTIONS[self.model]:
                raise UsageError(
                    f"model {self.model} has no operation {operation.f!r}",
                    where=f"line {operation.at}",
                    remedy=f"known: {', '.join(sorted(_FUNCTIONS[self.model]))}",
                )
        if isinstance(model, Register) and any(entry.f == DIFFERS for entry in operations):
            model = ComparedRegister(initial=model.initial)
        if model is None:
            return self._check_growing_sets(operations, history.final_positions)
        return self._check_objects(
            _prepare_locks(operations) if isinstance(model, Lock) else operations, model
        )

    def _check_objects(self, operations: list[Operation], model: Model) -> Iterator[Message]:
        """Check linearizability."""
        try:
            findings = check_linearizable(model, operations, seconds=self.seconds)
            answer = combine_verdicts(findings)
            if answer is Judgement.NO and not self.initial:
                begins = infer_initial_value(model, operations, findings, self.seconds)
                if begins is not None:
                    yield self._report_missing_initial(begins, len(operations))
                    return
        except (TypeError, ValueError) as error:
            raise TraceError(
                f"model {model.name} cannot apply an operation: {error}",
                where=str(self.file),
                remedy="check the values: a cas needs [old new], and a counter adds numbers",
            ) from None
        for finding in findings:
            if finding.answer is not Judgement.YES:
                yield _finding_message(_name_cause(finding), self.verbose)
        if answer is Judgement.YES and not _observes_anything(operations):
            yield _report_untested(operations)
            return
        keys = plural(len(findings), "key")
        text = {
            Judgement.YES: f"linearizable: {plural(len(operations), 'operation')} on {keys}",
            Judgement.NO: "not linearizable",
            Judgement.UNKNOWN: "unknown: the budget ran out before there was a verdict.",
        }[answer]
        lacks_time = answer is Judgement.UNKNOWN and not any(part.lacks_memory for part in findings)
        commands = [self._suggest_more_time()] if lacks_time else []
        only_grows = all(operation.f != "remove" for operation in operations)
        if model.name == "set" and only_grows and answer is not Judgement.YES:
            text = f"{text.rstrip('.')}; the model {GROWING_SET} allows stale reads"
            commands.append(self._suggest({"--model": GROWING_SET}))
        yield _summarize(answer, text, commands, operations=len(operations), keys=len(findings))

    def _report_missing_initial(self, begins: object, operations: int) -> Message:
        """Report that the verdict depends on an initial value which the history does not state."""
        value = msgspec.json.encode(begins).decode()
        text = (
            f"the history is linearizable if each key starts as {value}, but not if keys start unset,"
            " and it does not say which applies"
        )
        line = Line("unknown", text, "warn")
        commands = [
            self._suggest({"--model": self.model, "--initial": initial})
            for initial in (value, "null")
        ]
        return summary(
            "unknown", ExitCode.NOTHING, (line,), commands, operations=operations, begins=begins
        )

    def _check_growing_sets(
        self, operations: list[Operation], final_positions: frozenset[int]
    ) -> Iterator[Message]:
        if not any(entry.f != "read" and entry.status == OK for entry in operations):
            verdict_if_clean = Judgement.UNKNOWN, "nothing was tested: no value was acknowledged"
        else:
            verdict_if_clean = (
                Judgement.YES,
                "the final reads have every acknowledged value; earlier ones may be stale",
            )
        by_key: dict[Hashable, list[Operation]] = {}
        for operation in operations:
            by_key.setdefault(operation.key, []).append(operation)
        findings = []
        for key, key_operations in by_key.items():
            answer, text, line = GrowingSet(key_operations, final_positions).check()
            findings.append(PartFinding(answer, key, len(key_operations), text=text))
            if answer is not Judgement.YES:
                yield _finding_message(findings[-1], self.verbose, line)
        answer, text = {
            Judgement.YES: verdict_if_clean,
            Judgement.NO: (Judgement.NO, "not eventually consistent"),
            Judgement.UNKNOWN: (
                Judgement.UNKNOWN,
                "unknown: end the history with reads that have `final?` set to true",
            ),
        }[combine_verdicts(findings)]
        yield _summarize(answer, text, operations=len(operations), keys=len(findings))

    def _check_transactions(self, operations: list[Operation]) -> Iterator[Message]:
        """Check a history of transactions against an isolation level."""
        level = self.level
        anomalies = find_anomalies(operations, level, self.model) or find_fractured_reads(
            operations, level
        )
        for anomaly in anomalies:
            yield _anomaly_message(anomaly, operations)
        if not anomalies and not _observes_anything(operations):
            yield _report_untested(operations)
            return
        what = plural(len(operations), "transaction")
        texts = {
            Judgement.YES: f"{level}: one order explains {what}",
            Judgement.NO: f"not {level}",
            Judgement.UNKNOWN: (
                f"no anomaly was found in {what}, but the time ran out before a valid order was found"
            ),
        }
        if anomalies:
            answer = Judgement.NO
            text = f"not {level}: {len(anomalies)} found"
        elif level == STRICT:
            finding = find_order(operations, self.seconds)
            answer = finding.answer
            text = texts[answer]
            if answer is Judgement.NO:
                yield _finding_message(finding, self.verbose)
        elif level == SERIALIZABLE:
            answer = find_serial_order(operations, self.seconds)
            text = texts[answer]
            if answer is Judgement.NO:
                reason = (
                    f"no order of the {what} explains all reads, although they form no single cycle"
                )
                yield _finding_message(
                    PartFinding(answer, None, len(operations), text=reason), self.verbose
                )
        else:
            answer = Judgement.YES
            text = f"{level}: no anomaly in {what}"
        commands = [self._suggest_more_time()] if answer is Judgement.UNKNOWN else []
        yield _summarize(
            answer, text, commands, operations=len(operations), anomalies=len(anomalies)
        )

    def _check_bank(self, operations: list[Operation]) -> Iterator[Message]:
        """Check that every read of all accounts adds up to the same total."""
        found = check_totals(operations)
        for number, (read, total) in enumerate(found.wrong, 1):
            text = f"{read.text} adds up to {total:g}, other reads to {found.total:g}"
            data = {"text": text, "line": read.ended_at, "total": total}
            shown = number <= SHOWN_MAX or self.verbose
            yield Message("finding", data, (Line("VIOLATED", text, "bad"),) if shown else ())
        reads = plural(found.reads, "read")
        if found.wrong:
            answer = Judgement.NO
            text = f"{len(found.wrong)} of {reads} with another total"
        elif found.reads > 1:
            answer = Judgement.YES
            text = f"{reads}, each with a total of {found.total:g}; single balances are not checked"
        else:
            answer = Judgement.UNKNOWN
            text = "fewer than two reads of the accounts completed, so no totals were compared"
        yield _summarize(answer, text, operations=len(operations))


def _summarize(
    answer: Judgement, text: str, commands: Sequence[str] = (), **data: object
) -> Message:
    code = exit_code_of(answer is Judgement.NO, answer is not Judgement.UNKNOWN)
    return summary(
        answer.value, code, (Line("result", text, _STYLES[answer.value]),), commands, **data
    )


def _prepare_locks(operations: list[Operation]) -> list[Operation]:
    """Count a result of false as a failure. Raise UsageError if the values could be names of locks."""
    arguments: dict[Hashable, object] = {}
    for operation in operations:
        if operation.argument is None:
            continue
        if arguments.setdefault(operation.key, operation.argument) != operation.argument:
            raise UsageError(
                f"demi cannot tell whether {brief(operation.argument)} names another lock",
                where=f"line {operation.at}",
                remedy="name each lock in the field `key`, and invoke its operations without a value",
            )
    return [replace(entry, status=FAIL) if entry.result is False else entry for entry in operations]


def _name_cause(finding: PartFinding) -> PartFinding:
    """Replace the general explanation of a violation where a simpler one applies."""
    last = finding.last
    if last is None:
        return finding
    if last.f == "acquire":
        text = f"the lock has two holders: process {last.process} gets it in line {last.ended_at}"
    elif write := find_failed_write(last, finding.prefix):
        text = (
            f"{last.text}; line {last.ended_at} reads the value of the {write.f} that failed"
            f" in line {write.ended_at}"
        )
    else:
        return finding
    return replace(finding, text=text)


def _describe_operation(operation: Operation) -> str:
    if operation.status != FAIL:
        return operation.text
    return f"{operation.text.removesuffix(' -> nothing')} failed"


def detect_model(operations: list[Operation]) -> str:
    """Return the name of the model that has all operations of a history. Raise UsageError if none has."""
    used = {operation.f for operation in operations}
    if used == {"txn"}:
        return workload_of(operations)
    if used <= TRANSFERS and ("transfer" in used or are_accounts(operations)):
        return BANK
    fitting = [name for name, functions in _FUNCTIONS.items() if used <= functions]
    if len(fitting) > 1 and "add" in used:  # a set's read gives elements, a counter's a number
        numbers = any(
            operation.f == "read" and isinstance(operation.result, int) for operation in operations
        )
        fitting = ["counter" if numbers else "set"]
    if not fitting:
        raise UsageError(
            f"no built-in model has all of these operations: {', '.join(sorted(used))}",
            where="--model",
            remedy="; ".join(
                f"{name}: {', '.join(sorted(functions))}" for name, functions in _FUNCTIONS.items()
            )
            + "; transactions: txn; bank: read, transfer",
        )
    return fitting[0]


def _observes_anything(operations: list[Operation]) -> bool:
    """Tell whether any operation succeeded whose result could have contradicted the model."""
    return any(entry.status == OK and entry.f not in _BLIND_WRITES for entry in operations)


def _report_untested(operations: list[Operation]) -> Message:
    """Report a history that every system would pass."""
    succeeded = sum(entry.status == OK for entry in operations)
    text = f"nothing was tested: {count(succeeded)} of {plural(len(operations), 'operation')} succeeded"
    line = Line("result", text + (", and none of them reads" if succeeded else ""), "warn")
    return summary(
        "unknown", ExitCode.NOTHING, (line,), operations=len(operations), succeeded=succeeded
    )


def _make_model(name: str, initial: str) -> Model | None:
    """Return the sequential model of that name, if there is one, with its initial value. Raise UsageError."""
    model = MODELS.get(name)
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


def _finding_message(finding: PartFinding, verbose: bool, line: int = 0) -> Message:
    """Report one key whose history is wrong, or could not be decided."""
    bad = finding.answer is Judgement.NO
    where = f" on key {finding.key}" if finding.key is not None else ""
    lines = [
        Line("VIOLATED" if bad else "unknown", f"{finding.text}{where}", "bad" if bad else "warn")
    ]
    end_line = finding.last.ended_at if finding.last else line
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
            Line("", f"{_line_range(operation)}  {_describe_operation(operation)}", wrap=False)
            for operation in shown
        ]
    data: dict[str, object] = {
        "verdict": finding.answer.value,
        "key": finding.key,
        "operations": finding.operations,
        "text": finding.text,
        "line": end_line,
        "prefix": [_describe_operation(operation) for operation in finding.prefix],
    }
    return Message("finding", data, tuple(lines))


def _line_range(operation: Operation) -> str:
    """Return the lines of the file on which an operation starts and ends."""
    return f"{operation.at:>6}-{operation.ended_at or '':<6}"


def _anomaly_message(anomaly: Anomaly, history: list[Operation]) -> Message:
    """Report one isolation anomaly with the dependencies that form it."""
    report = report_anomaly(anomaly, history)
    places = ", ".join(str(transaction.at) for transaction in report.transactions)
    lines = [
        Line("VIOLATED", f"{report.title} ({report.narrowest_class})", "bad"),
        *as_lines(list_anomaly(report.rows)),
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
