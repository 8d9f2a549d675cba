"""Run and report `demi check-history RECORDING --service app.main:app`."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from demi.console.session import CommandSession
from demi.console.writer import HEAD, WIDTH, Line, Message
from demi.core.errors import ExitCode, TraceError
from demi.core.formatting import plural
from demi.engine.verdict import exit_code_of

if TYPE_CHECKING:
    from demi.core.target import Target
    from demi.history.request_history import HistoryPart
    from demi.history.serial_report import SerialViolation

REQUESTS_A_SECOND = 500  # the budget is counted in requests, so that it is the same everywhere


def check_service(
    session: CommandSession, file: Path, text: str, service: str, seconds: float
) -> ExitCode:
    """Check whether some sequential order of recorded requests gives the recorded responses.

    Raise TraceError if the recording cannot be repeated, and TargetError if the application does
    not start.
    """
    from demi.console.messages import command, notice, summary

    try:
        recording = _read_recording(text)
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
                f"{recording.unanswered} never got a response, so everything after it is left out",
                "warn",
            )
        )
    result = _check_recording(recording, target, service, seconds)
    if result.why is not None:
        why = result.why
        lines = [Line("VIOLATED", why.text, "bad")]
        lines += [Line(row[:HEAD].rstrip(), row[HEAD:], wrap=False) for row in why.lines(WIDTH)]
        found = {"text": why.text, "key": why.key, "rows": [list(row) for row in why.rows]}
        session.writer.emit(Message("finding", found, tuple(lines)))
    more = ["check-history", file, "--service", service, "--max-time", f"{seconds * 10:g}s"]
    session.writer.emit(
        summary(
            result.verdict,
            result.code,
            (Line("result", result.text, result.style),),
            [command(*more)] if result.longer else (),
            operations=count,
        )
    )
    return result.code


@dataclass(frozen=True, slots=True)
class _RequestRecording:
    """The requests of a HAR file.

    begun: the start of the recording, in seconds since 1970.
    unanswered: the first request without a response, before which the parts end, or "".
    """

    parts: list[HistoryPart]
    begun: float
    unanswered: str


def _read_recording(text: str) -> _RequestRecording:
    """Parse a HAR file into groups of overlapping requests. Raise TraceError."""
    from demi.history.request_history import parts_of
    from demi.history.serial_runs import AT_ONCE_MAX
    from demi.importers.har import read_archive

    history, begun = read_archive(text)
    parts = parts_of(history)
    unanswered = ""
    for index, part in enumerate(parts):
        silent = [request for request in (*part.at_once, *part.then) if not request.answer.answered]
        if silent:
            parts = parts[:index]
            unanswered = silent[0].answer.asked[:200]
            break
        if len(part.at_once) > AT_ONCE_MAX:
            asked = part.at_once[0].answer.asked[:200]
            raise TraceError(
                f"{len(part.at_once)} requests overlap, the first is {asked}",
                remedy=f"record fewer clients; at most {AT_ONCE_MAX} requests may overlap",
            )
    if not parts:
        raise TraceError(
            f"{unanswered} got no response, and no request was completed before it, so there is"
            " nothing to check",
            remedy="keep recording until the responses have arrived",
        )
    return _RequestRecording(parts, begun, unanswered)


@dataclass(frozen=True, slots=True)
class _ServiceVerdict:
    """The result of checking a HAR recording. `longer` says whether a larger budget might decide it."""

    verdict: str
    style: str
    text: str
    why: SerialViolation | None = None
    longer: bool = False

    @property
    def code(self) -> ExitCode:
        """The exit code of the command."""
        return exit_code_of(self.verdict == "violated", is_answered=self.verdict != "unknown")


def _check_recording(
    recording: _RequestRecording, target: Target, service: str, seconds: float
) -> _ServiceVerdict:
    """Repeat the requests against the application in every order that the recording allows."""
    from demi.history.request_history import HistoryJudge, HistoryLimit, UnsteadyService
    from demi.webapp.inprocess.har_check import changed_since, repeats

    def unknown(why: str, longer: bool = False) -> _ServiceVerdict:
        """Return the verdict `unknown` with a reason."""
        return _ServiceVerdict("unknown", "warn", f"unknown: {why}", None, longer)

    judge = HistoryJudge(repeats(target, service), int(seconds * REQUESTS_A_SECOND))
    try:
        fault = judge.explain(recording.parts)
    except HistoryLimit:
        return unknown("the budget ran out before there was a verdict.", True)
    except UnsteadyService:
        return unknown("the service responds differently to the same requests in the same order")
    if fault is None:
        text = "a sequential order of the requests gives these responses"
        return _ServiceVerdict("holds", "good", text)
    changed = changed_since(target, recording.begun)
    if changed:
        return unknown(
            f"{changed} has changed since the recording began; restore it, or move it away"
        )
    if fault.unheard is not None:
        request = fault.unheard.answer
        return unknown(
            f"the service never answers {request.status} to {request.asked[:200]}; "
            "the recording began with other data, or with another version"
        )
    text = (
        "no sequential order of the requests gives these responses, assuming that the"
        " recording began with a freshly started service"
    )
    return _ServiceVerdict("violated", "bad", text, fault.why)
