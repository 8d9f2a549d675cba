"""Run and report `demi check-history RECORDING --service app.main:app`."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from demi.console.session import CommandSession
from demi.console.writer import HEAD, WIDTH, Line, Message
from demi.core.errors import ExitCode, TraceError
from demi.core.formatting import plural

if TYPE_CHECKING:
    from demi.core.target import Target
    from demi.history.request_history import HistoryPart
    from demi.history.serial_report import SerialViolation

REQUESTS_A_SECOND = 500  # so many are counted as a second of the budget


def check_service(
    session: CommandSession, file: Path, text: str, service: str, seconds: float
) -> ExitCode:
    """Check whether some sequential order of recorded requests gives the recorded responses.

    Raise TraceError if the recording cannot be repeated, and TargetError if the application does
    not start.
    """
    from demi.console.messages import command, notice, summary

    try:
        recording = _read(text)
    except TraceError as error:
        where = f"{file}, {error.where}".rstrip(", ")
        raise TraceError(error.what, where=where, remedy=error.remedy) from None
    target = session.load(service).target
    count = sum(len(part.at_once) + len(part.then) for part in recording.parts)
    line = Line("history", f"{plural(count, 'request')} of {file}, service {service}")
    data = {"file": str(file), "operations": count, "service": service}
    session.writer.note(Message("history", data, (line,)))
    if recording.unanswered:
        session.writer.note(
            notice(
                "note",
                f"{recording.unanswered} was never answered; what came from then on is left out",
                "warn",
            )
        )
    answer = _judged(recording, target, service, seconds)
    if answer.why is not None:
        why = answer.why
        lines = [Line("VIOLATED", why.text, "bad")]
        lines += [Line(row[:HEAD].rstrip(), row[HEAD:], wrap=False) for row in why.lines(WIDTH)]
        found = {"text": why.text, "key": why.key, "rows": [list(row) for row in why.rows]}
        session.writer.emit(Message("finding", found, tuple(lines)))
    more = ["check-history", file, "--service", service, "--max-time", f"{seconds * 10:g}s"]
    session.writer.emit(
        summary(
            answer.verdict,
            answer.code,
            (Line("result", answer.text, answer.style),),
            [command(*more)] if answer.longer else (),
            operations=count,
        )
    )
    return answer.code


@dataclass(frozen=True, slots=True)
class _RequestRecording:
    """begun: seconds since 1970.  unanswered: the request before which the parts end, "" for none."""

    parts: list[HistoryPart]
    begun: float
    unanswered: str


def _read(text: str) -> _RequestRecording:
    """Raises TraceError."""
    from demi.history.request_history import parts_of
    from demi.history.serial_runs import AT_ONCE_MAX
    from demi.importers.har import read_archive

    history, begun = read_archive(text)
    parts, unanswered = parts_of(history), ""
    for at, part in enumerate(parts):
        silent = [one for one in (*part.at_once, *part.then) if not one.answer.answered]
        if silent:
            parts, unanswered = parts[:at], silent[0].answer.asked[:200]
            break
        if len(part.at_once) > AT_ONCE_MAX:
            asked = part.at_once[0].answer.asked[:200]
            raise TraceError(
                f"{len(part.at_once)} requests overlap, the first is {asked}",
                remedy=f"record fewer clients: {AT_ONCE_MAX} may overlap",
            )
    if not parts:
        raise TraceError(
            f"{unanswered} was never answered, and nothing ended before it",
            remedy="record until the answers are there",
        )
    return _RequestRecording(parts, begun, unanswered)


@dataclass(frozen=True, slots=True)
class _ServiceVerdict:
    verdict: str
    code: ExitCode
    style: str
    text: str
    why: SerialViolation | None = None
    longer: bool = False


def _judged(
    recording: _RequestRecording, target: Target, service: str, seconds: float
) -> _ServiceVerdict:
    from demi.history.request_history import HistoryJudge, HistoryLimit, UnsteadyService
    from demi.webapp.inprocess.har_check import changed_since, repeats

    def unknown(why: str, longer: bool = False) -> _ServiceVerdict:
        return _ServiceVerdict("unknown", ExitCode.NOTHING, "warn", f"unknown: {why}", None, longer)

    judge = HistoryJudge(repeats(target, service), int(seconds * REQUESTS_A_SECOND))
    try:
        fault = judge.explain(recording.parts)
    except HistoryLimit:
        return unknown("the budget was not enough to tell. This is no verdict.", True)
    except UnsteadyService:
        return unknown("the service answers equal requests in the same order in different ways")
    if fault is None:
        text = "one order of the requests gives these answers"
        return _ServiceVerdict("holds", ExitCode.OK, "good", text)
    changed = changed_since(target, recording.begun)
    if changed:
        return unknown(
            f"{changed} has changed since the recording began; put it back as it was, or away"
        )
    if fault.unheard is not None:
        one = fault.unheard.answer
        return unknown(
            f"the service never answers {one.status} to {one.asked[:200]}; "
            "the recording began with other data, or with another version"
        )
    text = "not serial, if the service was started when the recording began"
    return _ServiceVerdict("violated", ExitCode.VIOLATION, "bad", text, fault.why)
