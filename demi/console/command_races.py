"""Print what `demi races` has found behind its proxies, and how the command itself has ended."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from demi.console.messages import notice, summary, violation_message
from demi.console.races import report_races
from demi.console.session import CommandSession
from demi.console.writer import Line, Message
from demi.core.errors import ExitCode
from demi.core.secrets import Masker
from demi.engine.races import exercise_of
from demi.trace.codec import loads
from demi.trace.masking import mask_violation

if TYPE_CHECKING:
    from demi.webapp.wire.search import CommandReport


def report_command(
    session: CommandSession,
    report: CommandReport,
    given: Mapping[str, object],
    writes_baseline: bool,
    is_interrupted: bool,
) -> int:
    """Save and print the races of a command, and return the exit code. `given` selects the settings."""
    texts, code = report_races(report, given, session.profile, session.verbose, writes_baseline)
    # No debugger can be opened in such an application.
    texts = [text for text in texts if not text.strip().startswith("demi debug ")]
    lines = (
        Line("", text.replace("--demi-races-", "--"), room=0, wrap=False) for text in ["", *texts]
    )
    session.writer.emit(Message("report", {}, tuple(lines)))
    for race in report.races:
        trace = loads(race.trace)
        assert trace.violation is not None
        message = violation_message(trace, mask_violation(Masker(), trace.violation))
        session.writer.emit(Message(message.type, {**message.data, "test": race.test}))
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
    exercise = exercise_of(report)
    gap = exercise.inconclusive
    session.writer.emit(
        summary(
            verdict,
            ExitCode(code),
            closing,
            command_exit=report.exit_code,
            requests=report.requests,
            writing=sorted(report.writing),
            raced=sorted(report.raced),
            skipped=exercise.left_out,
            runs=report.runs,
            why=gap.why if gap else "",
            remedy=gap.remedy if gap else "",
        )
    )
    return code
