"""Format the summary that ends a test session with `--demi-races`."""

from __future__ import annotations

import os
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from demi.console.messages import command, violation_message
from demi.console.violation import finding_message
from demi.console.writer import Line, format_lines, layout
from demi.core.errors import DemiError, ExitCode
from demi.core.formatting import plural
from demi.core.invariant import Severity
from demi.engine.project import Project
from demi.engine.races import KeptRace, keep_races
from demi.racing.cost import cost_of, costliest_first
from demi.racing.report import request_rows
from demi.webapp.baseline import Baseline

if TYPE_CHECKING:
    from demi.webapp.scenes.messages import SceneReport

MAX_REPORTS, MAX_LISTED, MAX_NOTES, MAX_REASONS, MAX_OPERATIONS = 3, 10, 3, 4, 3
"""How much is shown without `-v`, so that the summary below the reports fits on one screen."""


def report_races(
    report: SceneReport,
    given: Mapping[str, object],
    profile: str,
    verbose: bool,
    writes_baseline: bool = False,
) -> tuple[list[str], int]:
    """Save the races that a test session has found, and return its summary lines and exit code. `given`
    and `profile` select the project's settings.
    """
    try:
        project, baseline = Project(profile), Baseline.load(Path.cwd())
        settings = project.settings("", given)
        result = keep_races(project, settings, report)
        races = sorted(result.races, key=lambda kept: costliest_first(kept.violation))
        unaccepted = [kept for kept in races if kept.violation.severity is not Severity.ACCEPTED]
        new = [kept for kept in unaccepted if not baseline.covers(kept.race.as_known())]
        if writes_baseline:
            baseline = baseline.extend(kept.race.as_known() for kept in new)
    except DemiError as error:
        return [f"demi: {error}"], ExitCode.USAGE
    lines = [*_describe_findings(new, verbose), *_describe_skips(report, verbose)]
    for warning in result.warnings:
        lines += _labelled("warning", warning)
    faults = f"; {plural(report.faults, 'fault')} injected" if report.faults else ""
    lines += _labelled(
        "raced",
        f"{len(report.raced)} of {plural(len(report.writing | report.raced), 'writing operation')}, in"
        f" {plural(report.pairs, 'pair')} and {plural(report.runs, 'run')}{faults}",
    )
    if unchanged := report.unchanged - report.writing - report.faulted:
        lines += _labelled(
            "unchanged", f"{plural(len(unchanged), 'operation')} ran no changed file"
        )
    gap = result.exercise.inconclusive
    if unchanged and not report.writing and not any(skip.is_failure for skip in report.skips):
        gap = None  # There was nothing to race, as the user has asked.
    grades = Counter(_grade(kept) for kept in races if kept in new or kept not in unaccepted)
    found = ", ".join(f"{grade}: {number}" for grade, number in grades.items())
    known, file = len(unaccepted) - len(new), os.path.relpath(baseline.path)
    if found or gap is None:
        nothing = "nothing new" if known else "no race in the schedules that were tried"
        lines += _labelled("found", found or nothing)
    if writes_baseline:
        lines += _labelled(
            "baseline", f"{plural(len(new), 'finding')} added to {file}; commit that file"
        )
    elif baseline.entries:
        lines += _labelled(
            "baseline",
            f"{known} of {plural(len(baseline.entries), 'finding')} in {file} seen again",
        )
    if gap is not None:
        lines += _labelled("result", f"inconclusive: {gap.why}.")
        lines += _labelled("remedy", gap.remedy)
    if not writes_baseline and any(kept.violation.severity.fails(settings.strict) for kept in new):
        return lines, ExitCode.VIOLATION
    return lines, ExitCode.OK if gap is None else ExitCode.NOTHING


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
        number = f"{kept.match.finding.id:>3}" if kept.match else "  -"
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
