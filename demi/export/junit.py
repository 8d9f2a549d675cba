"""Write the verdict of a trace as a JUnit XML report."""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence, Set

from demi.core.clusters.guarantees import GuaranteeRow, RowState
from demi.core.invariant import Severity
from demi.core.quoting import markup
from demi.export.steps import KNOWN_TEXT, Source, picture, violation_line
from demi.render.cause import project_lines
from demi.render.cells import safe


def write_junit(
    *sources: Source,
    tables: Mapping[str, Sequence[GuaranteeRow]] | None = None,
    is_strict: bool = False,
) -> str:
    """Return a JUnit report with a test suite for each trace, and for each target's table of guarantees.

    A case fails if its finding keeps a search from exiting with 0. A note does so if the search `is_strict`.
    """
    suites = "".join(_suite(source, is_strict) for source in sources)
    # A finding that is known or gone must not fail the report through its row.
    excused = {
        source.finding for source in sources if source.is_known or source.state in ("known", "gone")
    }
    for target, rows in (tables or {}).items():
        suites += _guarantee_suite(target, rows, excused)
    return f'<?xml version="1.0" encoding="utf-8"?>\n<testsuites>\n{suites}</testsuites>\n'


def _explain_excuse(source: Source, is_strict: bool) -> str:
    """Return why a finding does not fail the report, or ""."""
    violation = source.trace.violation
    if source.is_known:
        return KNOWN_TEXT
    if source.state == "known":
        return "It is marked as known."
    if violation is None or source.state == "gone":
        return ""
    if violation.severity is Severity.ACCEPTED:
        return "The project accepts it."
    if violation.severity is Severity.NOTE and not is_strict:
        return "A note fails only with --strict."
    return ""


def _suite(source: Source, is_strict: bool) -> str:
    """Return a suite of one test case, which is skipped if the run has no verdict or an excuse."""
    trace = source.trace
    body = ""
    failed = skipped = 0
    if excuse := _explain_excuse(source, is_strict):
        skipped = 1
        body = f"    <skipped message={_xml(f'{violation_line(trace)}. {excuse}')}/>\n"
    elif trace.violation is not None and source.state != "gone":
        failed = 1
        again = f"demi replay {shlex.quote(safe(source.name))}"
        body = (
            f"    <failure type={_xml(trace.violation.fingerprint)} "
            f"message={_xml(violation_line(trace))}>"
            f"{markup(picture(source) + chr(10) + again, lines=True)}</failure>\n"
        )
    elif trace.footer is None:
        skipped = 1
        body = '    <skipped message="the run was interrupted, there is no verdict"/>\n'
    place = "".join(
        f' file={_xml(safe(frame.file))} line="{frame.line}"'
        for frame, _ in project_lines(trace)[:1]
    )
    suite = _xml(f"demi {trace.header.target}")
    name = source.name
    if source.finding and trace.violation is not None:
        name = f"finding {source.finding}: {trace.violation.fingerprint}"
    return (
        f'<testsuite name={suite} tests="1" failures="{failed}" errors="0" '
        f'skipped="{skipped}">\n'
        f"  <testcase classname={suite} name={_xml(name)}{place}>\n"
        f"{body}  </testcase>\n</testsuite>\n"
    )


def _guarantee_suite(target: str, rows: Sequence[GuaranteeRow], excused: Set[int]) -> str:
    """Return a suite with a case for each guarantee. Only one that has held passes."""
    suite = _xml(f"demi {safe(target)} guarantees")
    cases = ""
    failed = skipped = 0
    for row in rows:
        message = _xml(safe(row.describe()))
        if row.state is RowState.HELD:
            body = f"<system-out>{markup(row.describe())}</system-out>"
        elif row.state is RowState.BROKEN and not (row.findings and excused >= {*row.findings}):
            failed += 1
            body = f"<failure type={_xml(safe(row.name))} message={message}/>"
        else:
            skipped += 1
            body = f"<skipped message={message}/>"
        cases += f"  <testcase classname={suite} name={_xml(safe(row.title))}>\n    {body}\n  </testcase>\n"
    return (
        f'<testsuite name={suite} tests="{len(rows)}" failures="{failed}" errors="0" '
        f'skipped="{skipped}">\n{cases}</testsuite>\n'
    )


def _xml(text: str) -> str:
    """Return text as a quoted and escaped XML attribute value."""
    return f'"{markup(text)}"'
