"""Format the summary that ends a test session with `--demi-races`."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING

from demi.console.messages import command, violation_message
from demi.console.violation import finding_message
from demi.console.writer import Line, format_lines, layout
from demi.core.errors import DemiError, ExitCode
from demi.core.formatting import plural
from demi.core.invariant import Severity
from demi.engine.project import Project
from demi.engine.races import KeptRace, keep_races
from demi.racing.report import request_rows

if TYPE_CHECKING:
    from demi.webapp.scenes.messages import SceneReport

MAX_REASONS, MAX_OPERATIONS = 8, 3
"""How much is said about skipped work without `-v`."""


def report_races(
    report: SceneReport, given: Mapping[str, object], profile: str, verbose: bool
) -> tuple[list[str], int]:
    """Save the races that a test session has found, and return its summary lines and exit code. `given`
    and `profile` select the project's settings.
    """
    try:
        project = Project(profile)
        result = keep_races(project, project.settings("", given), report)
    except DemiError as error:
        return [f"demi: {error}"], ExitCode.USAGE
    lines = []
    for kept in result.races:
        severity = kept.violation.severity
        if severity is Severity.FAILURE or (verbose and severity is not Severity.ACCEPTED):
            lines += [*_describe_race(kept), ""]
        elif severity is not Severity.ACCEPTED:
            lines += _labelled(
                severity.label,
                f"{kept.violation.group}: {kept.violation.detail.text} ({_view_command(kept)})",
            )
    lines += _describe_skips(report, verbose)
    for warning in result.warnings:
        lines += _labelled("warning", warning)
    grades = Counter(map(_grade, result.races))
    found = ", ".join(f"{grade}: {number}" for grade, number in grades.items())
    lines += _labelled(
        "raced",
        f"{len(report.raced)} of {plural(len(report.writing | report.raced), 'writing operation')}, in"
        f" {plural(report.pairs, 'pair')} and {plural(report.runs, 'run')}",
    )
    gap = result.exercise.inconclusive
    if found or gap is None:
        lines += _labelled("found", found or "no race in the schedules that were tried")
    if gap is not None:
        lines += _labelled("result", f"inconclusive: {gap.why}.")
        lines += _labelled("remedy", gap.remedy)
    return lines, result.exit_code


def _grade(kept: KeptRace) -> str:
    """Return the kind of a race for the summary table, or `accepted` if the user has accepted it."""
    if kept.violation.severity is Severity.ACCEPTED:
        return "accepted"
    return kept.violation.detail.key.partition(":")[0]


def _reference(kept: KeptRace) -> object:
    """Return how commands refer to a race: by its finding number if it is new, or else by its trace file."""
    return kept.match.finding.id if kept.match is not None and kept.match.is_new else kept.path


def _view_command(kept: KeptRace) -> str:
    """Return the command that shows a race's trace, or `not saved`."""
    return command("view", _reference(kept)) if kept.path else "not saved"


def _describe_race(kept: KeptRace) -> list[str]:
    """Return the report of one race, as every command prints it, with the test that has shown it."""
    detail = kept.violation.detail
    detail = replace(detail, rows=(*detail.rows, *request_rows(kept.race.commands)))
    names = ("view", "replay", "debug") if kept.path else ()
    message = violation_message(
        kept.trace,
        replace(kept.violation, detail=detail),
        saved=kept.path,
        next_commands=[command(name, _reference(kept)) for name in names],
        finding=finding_message(kept.match) if kept.match else None,
    )
    # Lines without a label continue the headline.
    end = next(n for n, line in enumerate(message.lines) if n and line.head)
    test = Line("test", kept.race.test, wrap=False)
    return format_lines([*message.lines[:end], test, *message.lines[end:]]).splitlines()


def _describe_skips(report: SceneReport, verbose: bool) -> Iterator[str]:
    """Yield the summary lines on skipped operations, grouped by reason."""
    by_reason = defaultdict[str, list[str]](list)
    for skip in sorted(report.skips):
        if skip.is_partial or skip.operation not in report.raced:
            by_reason[skip.reason].append(skip.operation)
    reasons = sorted(by_reason, key=lambda reason: -len(by_reason[reason]))
    for reason in reasons if verbose else reasons[:MAX_REASONS]:
        operations = by_reason[reason]
        shown = operations if verbose else operations[:MAX_OPERATIONS]
        more = f" and {len(operations) - len(shown)} more" if len(shown) < len(operations) else ""
        yield from _labelled("skipped", f"{', '.join(shown)}{more}: {reason}")
    if not verbose and len(reasons) > MAX_REASONS:
        yield from _labelled(
            "skipped", f"for {len(reasons) - MAX_REASONS} more reasons, which -v lists"
        )


def _labelled(label: str, text: str) -> list[str]:
    """Return text as wrapped lines, with `label` in the first column of the first."""
    return layout(Line(label, text))
