"""Format the races of a test session, whichever runner or proxy has captured its requests."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from demi.console.messages import command, summary, violation_message
from demi.console.violation import baseline_lines, finding_message
from demi.console.writer import Line, Message, format_lines, layout
from demi.core.errors import DemiError, ExitCode
from demi.core.formatting import plural
from demi.core.invariant import Severity
from demi.engine.loading.loader import COMMAND_RACES_TARGET
from demi.engine.loading.project import Project
from demi.engine.suites.races import KeptRace, RaceResult, conclude_races
from demi.engine.verdict import HuntVerdict
from demi.racing.checker import RESPONSE_CONDITION
from demi.racing.cost import Cost, cost_of
from demi.racing.report import request_rows

if TYPE_CHECKING:
    from demi.webapp.scenes.handover import RunnerReport
    from demi.webapp.scenes.messages import SceneReport

MAX_REPORTS = 3
MAX_LISTED = 10
MAX_NOTES = 3
MAX_REASONS = 4
MAX_OPERATIONS = 3
"""How much is shown without `-v`, so that the summary below the reports fits on one screen."""


def report_in_runner(runner: RunnerReport) -> tuple[list[str], ExitCode]:
    """Return the lines and the exit code of a test runner that no `demi races` has started."""
    try:
        project = Project(runner.profile)
        settings = project.settings("", {"out": runner.out, "strict": runner.strict})
        result = conclude_races(
            project, settings, runner.report, writes_baseline=runner.writes_baseline
        )
    except DemiError as error:
        return [f"demi: {error}"], ExitCode.USAGE
    return report_lines(result, runner.is_verbose), result.decision.exit_code


def report_lines(result: RaceResult, verbose: bool) -> list[str]:
    """Return the reports of the new races, and the summary of the session."""
    report = result.report
    gap = result.decision.gap
    counted = [kept for kept in result.races if not kept.is_known]
    new = [kept for kept in counted if kept.violation.severity is not Severity.ACCEPTED]
    lines = [*_describe_findings(new, verbose), *_describe_skips(report, verbose)]
    errors = sorted(report.errors)
    for text in errors if verbose else errors[:MAX_REASONS]:
        lines += _labelled("error", text)
    if not verbose and errors[MAX_REASONS:]:
        lines += _labelled("error", f"{len(errors) - MAX_REASONS} more, which -v lists")
    for warning in result.warnings:
        lines += _labelled("warning", warning)
    faults = f"; {plural(report.faults, 'fault')} injected" if report.faults else ""
    lines += _labelled(
        "raced",
        f"{len(report.raced)} of {plural(len(result.exercise.writers), 'writing operation')}, in"
        f" {plural(report.pairs, 'pair')} and {plural(report.runs, 'run')}{faults}",
    )
    if unchanged := report.unchanged - report.writing - report.faulted:
        lines += _labelled(
            "unchanged", f"{plural(len(unchanged), 'operation')} ran no changed code"
        )
    if report.why_all_changed:
        lines += _labelled("since", f"every request is raced, because {report.why_all_changed}")
    if report.elsewhere:
        lines += _labelled(
            "shard", f"other shards race {plural(len(report.elsewhere), 'operation')}"
        )
    grades = Counter(map(_grade, counted))
    found = ", ".join(f"{grade}: {number}" for grade, number in grades.items())
    if found or gap is None:
        nothing = "nothing new" if result.races else "no race in the schedules that were tried"
        lines += _labelled("found", found or nothing)
    for line in baseline_lines(result.ledger, result.added):
        lines += layout(line)
    return [*lines, *_describe_result(result)]


def _describe_result(result: RaceResult) -> Iterator[str]:
    """Yield the closing lines of a session that has not done all of its work."""
    report = result.report
    verdict, gap = result.decision
    if verdict is HuntVerdict.FAILED and report.tests:
        yield from _labelled("tests", "the command has failed; its output above says why")
    if verdict is HuntVerdict.INTERRUPTED:
        yield from _labelled("result", "interrupted, so the later tests were not raced.")
    elif verdict is HuntVerdict.ERRORS and not report.requests:
        yield from _labelled("result", "the error above came before demi had seen a request.")
    elif report.errors:
        yield from _labelled(
            "result", "incomplete: the error above has kept tests from being raced."
        )
    elif gap is not None:
        yield from _labelled("result", f"inconclusive: {gap.why}.")
        yield from _labelled("remedy", gap.remedy)


def race_data(kept: KeptRace) -> Message:
    """Return a race for `--json`. People have read `report_lines`."""
    message = _race_message(kept, ("view", "replay"))
    also = [[*other.operations] for other in kept.others]
    return Message(message.type, {**message.data, "test": kept.race.test, "also": also})


def summary_message(result: RaceResult, lines: Sequence[Line] = (), **data: object) -> Message:
    """Return the last message of `demi races`, with what has been raced and what has not."""
    report = result.report
    verdict, gap = result.decision
    is_inconclusive = verdict in (HuntVerdict.NOTHING_RAN, HuntVerdict.NOTHING_TESTED)
    return summary(
        "inconclusive" if is_inconclusive else verdict.value,
        verdict.exit_code,
        lines,
        (),
        requests=report.requests,
        writing=sorted(report.writing),
        raced=sorted(report.raced),
        skipped=result.exercise.left_out,
        errors=sorted(report.errors),
        runs=report.runs,
        why=gap.why if gap else "",
        remedy=gap.remedy if gap else "",
        limit=result.limit.value,
        known=result.ledger.count_known(),
        **data,
    )


def _describe_findings(races: Sequence[KeptRace], verbose: bool) -> Iterator[str]:
    """Yield the reports of the first findings and, unless those are all, a line for each of the first."""
    serious = [kept for kept in races if kept.violation.severity is not Severity.NOTE]
    notes = [kept for kept in races if kept.violation.severity is Severity.NOTE]
    for kept in races if verbose else serious[:MAX_REPORTS]:
        yield from (*_describe_race(kept), "")
    is_long = len(serious) > MAX_REPORTS
    listed = (serious if verbose else serious[:MAX_LISTED]) if is_long else []
    for kept in listed:
        violation = kept.violation
        number = f"{kept.kept.match.finding.id:>3}" if kept.kept.match else "  -"
        text = (
            f"{number}  {cost_of(violation.detail).label:<14}  {violation.group.partition('/')[2]}"
        )
        yield from layout(Line(violation.severity.label, text, wrap=False))
    shown = [] if verbose or is_long else notes[:MAX_NOTES]
    for kept in shown:
        text = f"{kept.violation.group}: {kept.violation.detail.text} ({_view_command(kept)})"
        yield from _labelled(Severity.NOTE.label, text)
    left = (len(serious) - len(listed)) * is_long, len(notes) - len(shown)
    if not verbose and (is_long or any(left)):
        rest = " and ".join(
            plural(n, noun) for n, noun in zip(left, ("finding", "note"), strict=True) if n
        )
        yield from _labelled(
            "more", f"{rest or 'details'}: pass -v, or run `demi findings` and `demi view NUMBER`"
        )


def _grade(kept: KeptRace) -> str:
    """Return the kind of a race for the summary table, or `accepted` if the user has accepted it."""
    if kept.violation.severity is Severity.ACCEPTED:
        return "accepted"
    if cost_of(kept.violation.detail) is Cost.DOUBLE_SUBMIT:
        return "error on a double submit"
    if kept.violation.detail.condition == RESPONSE_CONDITION:
        return "unexplained response"
    return kept.violation.detail.key.partition(":")[0]


def _reference(kept: KeptRace) -> object | None:
    """Return the number or the file by which commands find a race's trace, or None if it has neither."""
    return kept.kept.number or kept.kept.path


def _view_command(kept: KeptRace) -> str:
    """Return the command that shows a race's trace, or `not saved`."""
    return command("view", _reference(kept)) if _reference(kept) else "not saved"


def _race_message(kept: KeptRace, verbs: Sequence[str], requests: Sequence[str] = ()) -> Message:
    """Return the report of a race as every command has it, with the commands that send its `requests`."""
    detail = kept.violation.detail
    detail = replace(detail, rows=(*detail.rows, *request_rows(requests)))
    match = kept.kept.match
    return violation_message(
        kept.trace,
        replace(kept.violation, detail=detail),
        saved=kept.kept.path,
        next_commands=[command(verb, _reference(kept)) for verb in verbs if _reference(kept)],
        finding=finding_message(match) if match else None,
        is_known=kept.is_known,
    )


def _describe_race(kept: KeptRace) -> list[str]:
    """Return the report of one race, with the test that has shown it and the other races of its line."""
    # No debugger can be opened in an application behind the proxies.
    has_debugger = kept.trace.header.target != COMMAND_RACES_TARGET
    verbs = ("view", "replay", "debug") if has_debugger else ("view", "replay")
    message = _race_message(kept, verbs, kept.race.commands)
    # Lines without a label continue the headline.
    end = next(n for n, line in enumerate(message.lines) if n and line.head)
    added = [Line("test", kept.race.test, wrap=False)]
    if client := kept.trace.header.config.get("second_client"):
        sender = "another session of the same user" if client == "session" else "another user"
        added.append(Line("client", f"B comes from {sender}"))
    pairs = dict.fromkeys(
        " + ".join(other.operations)
        for other in kept.others
        if other.operations != kept.race.operations
    )
    if pairs:
        added.append(Line("also in", _some([*pairs], MAX_OPERATIONS)))
    lines = [*message.lines[:end], *added, *message.lines[end:]]
    return format_lines(lines).splitlines()


def _some(names: Sequence[str], most: int) -> str:
    """List the first few of some names."""
    more = f" and {len(names) - most} more" if len(names) > most else ""
    return ", ".join(names[:most]) + more


def _describe_skips(report: SceneReport, verbose: bool) -> Iterator[str]:
    """Yield the summary lines on skipped operations, grouped by reason."""
    by_reason = defaultdict[str, list[str]](list)
    for skip in sorted(report.skips):
        if skip.is_partial or skip.operation not in report.raced:
            by_reason[skip.reason].append(skip.operation)
    reasons = sorted(by_reason, key=lambda reason: -len(by_reason[reason]))
    for reason in reasons if verbose else reasons[:MAX_REASONS]:
        operations = by_reason[reason]
        shown = _some(operations, len(operations) if verbose else MAX_OPERATIONS)
        yield from _labelled("skipped", f"{shown}: {reason}")
    if not verbose and len(reasons) > MAX_REASONS:
        yield from _labelled(
            "skipped", f"for {plural(len(reasons) - MAX_REASONS, 'more reason')}, which -v lists"
        )


def _labelled(label: str, text: str) -> list[str]:
    """Return text as wrapped lines, with `label` in the first column of the first."""
    return layout(Line(label, text))
