"""Format the summary that ends a test session with `--demi-races`."""

from __future__ import annotations

import textwrap
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING

from demi.console.messages import command
from demi.core.errors import DemiError, ExitCode
from demi.core.formatting import plural
from demi.core.invariant import Severity
from demi.engine.project import Project
from demi.engine.races import KeptRace, keep_races
from demi.history.anomaly import RACE, RESULT
from demi.render.cause import describe_pattern, listed_pattern

if TYPE_CHECKING:
    from demi.webapp.scenes.messages import SceneReport

WIDTH, LABEL_WIDTH = 110, 12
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
            lines += _wrap_with_label(
                severity.label, f"{kept.violation.detail.text} ({_view_command(kept)})"
            )
    lines += _describe_skips(report, verbose)
    for warning in result.warnings:
        lines += _wrap_with_label("warning", warning)
    grades = Counter(map(_grade, result.races))
    found = ", ".join(f"{grade}: {number}" for grade, number in grades.items())
    lines += _wrap_with_label(
        "raced",
        f"{len(report.raced)} of {plural(len(report.writing | report.raced), 'writing operation')}, in"
        f" {plural(report.pairs, 'pair')} and {plural(report.runs, 'run')}",
    )
    gap = result.exercise.inconclusive
    if found or gap is None:
        lines += _wrap_with_label("found", found or "no race in the schedules that were tried")
    if gap is not None:
        lines += _wrap_with_label("result", f"inconclusive: {gap.why}.")
        lines += _wrap_with_label("remedy", gap.remedy)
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


def _describe_race(kept: KeptRace) -> Iterator[str]:
    """Yield the summary lines for one race: its kind, cause, test and next commands."""
    detail = kept.violation.detail
    number = f" (finding {kept.match.finding.id})" if kept.match else ""
    title, _, place = detail.key.partition(": ")
    yield f"{title.upper()}: {place}{number}"
    yield from _wrap_with_label("", detail.text)
    if pattern := listed_pattern(kept.violation):
        yield from _wrap_with_label("cause", describe_pattern(pattern))
    yield from _wrap_with_label("test", kept.race.test, wrap=False)
    previous = ""
    for label, left, right in detail.rows:
        shown, previous = label if label != previous else "", label
        if not right:
            yield from _wrap_with_label(shown, left)
        elif label == RACE and len(left) + len(right) > WIDTH - LABEL_WIDTH - 2:
            yield from _wrap_with_label(shown, left, wrap=False)
            yield from _wrap_with_label(
                "", f"   {_cut(right, WIDTH - LABEL_WIDTH - 3)}", wrap=False
            )
        else:
            room = (WIDTH - LABEL_WIDTH) * (3 if label == RESULT else 1)
            yield from _wrap_with_label(shown, _cut(f"{left}  {right}", room), wrap=label == RESULT)
    for line in detail.advice.splitlines():
        yield from _wrap_with_label("", line, wrap=False)
    if kept.path is not None:
        commands = (command(name, _reference(kept)) for name in ("view", "debug"))
        for index, text in enumerate(commands):
            yield from _wrap_with_label("" if index else "next", text, wrap=False)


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
        yield from _wrap_with_label("skipped", f"{', '.join(shown)}{more}: {reason}")
    if not verbose and len(reasons) > MAX_REASONS:
        yield from _wrap_with_label(
            "skipped", f"for {len(reasons) - MAX_REASONS} more reasons, which -v lists"
        )


def _wrap_with_label(label: str, text: str, wrap: bool = True) -> list[str]:
    """Return text as wrapped lines, with `label` in the first column of the first."""
    parts = (
        textwrap.wrap(text, WIDTH - LABEL_WIDTH, break_long_words=False, break_on_hyphens=False)
        if wrap
        else [text]
    )
    return [
        f"{'' if index else label:<{LABEL_WIDTH}}{part}".rstrip()
        for index, part in enumerate(parts)
    ]


def _cut(text: str, width: int) -> str:
    """Shorten text to `width` characters, ending with an ellipsis."""
    return text if len(text) <= width else text[: width - 1] + "…"
