"""Print what `demi races` has found behind its proxies, and how the command itself has ended."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING

from demi.console.messages import command, notice, summary, violation_message
from demi.console.races import report_races
from demi.console.session import CommandSession
from demi.console.writer import Line, Message
from demi.core.errors import ExitCode
from demi.core.secrets import Masker
from demi.engine.races import Handover, exercise_of, receiving_races
from demi.trace.codec import loads
from demi.trace.masking import mask_violation

if TYPE_CHECKING:
    from demi.webapp.scenes.messages import SceneReport
    from demi.webapp.wire.search import CommandReport


def report_command(
    session: CommandSession,
    report: CommandReport,
    given: Mapping[str, object],
    writes_baseline: bool,
    is_interrupted: bool,
) -> int:
    """Save and print the races of a command, and return the exit code. `given` selects the settings."""
    with receiving_races() as received:
        texts, code = report_races(report, given, session.profile, session.verbose, writes_baseline)
        emit_races(session, received())
    # No debugger can be opened in such an application.
    texts = [text for text in texts if not text.strip().startswith("demi debug ")]
    lines = (
        Line("", text.replace("--demi-races-", "--"), room=0, wrap=False) for text in ["", *texts]
    )
    session.writer.emit(Message("report", {}, tuple(lines)))
    for text in report.notes:
        session.writer.emit(notice("note", text, "warn"))
    verdict = {ExitCode.OK: "not found", ExitCode.VIOLATION: "violated"}.get(
        ExitCode(code), "inconclusive"
    )
    closing = []
    if report.exit_code:
        closing.append(
            Line("tests", f"the command has failed with exit code {report.exit_code}", "bad")
        )
        if code == ExitCode.OK:
            verdict, code = "failed", ExitCode.VIOLATION
    elif report.exit_code == 0 and report.passes > 1:
        closing.append(
            Line("tests", "they pass; the failures above came from repeating their requests")
        )
    if is_interrupted and code != ExitCode.VIOLATION:
        verdict, code = "interrupted", ExitCode.INTERRUPTED
    data = {"command_exit": report.exit_code, **summary_data(report)}
    session.writer.emit(summary(verdict, ExitCode(code), closing, (), **data))
    return code


def emit_races(session: CommandSession, handover: Handover | None) -> None:
    """Write the data of each race, for `--json`. People have read its report already."""
    for stored in handover.races if handover else ():
        trace, name = loads(stored.race.trace), stored.finding or stored.path
        assert trace.violation is not None
        finding = Message("finding", {"id": stored.finding, "new": stored.is_new})
        message = violation_message(
            trace,
            mask_violation(Masker(), trace.violation),
            saved=Path(stored.path) if stored.path else None,
            next_commands=[command(verb, name) for verb in ("view", "replay") if name],
            finding=finding if stored.finding else None,
        )
        session.writer.emit(Message(message.type, {**message.data, "test": stored.race.test}))


def summary_data(report: SceneReport) -> dict[str, object]:
    """Return what has been raced and what has not, for the last line of `--json`."""
    exercise = exercise_of(report)
    gap = exercise.inconclusive
    return {
        "requests": report.requests,
        "writing": sorted(report.writing),
        "raced": sorted(report.raced),
        "skipped": exercise.left_out,
        "runs": report.runs,
        "why": gap.why if gap else "",
        "remedy": gap.remedy if gap else "",
    }
