"""Write the verdict of a trace as a JUnit XML report."""

from __future__ import annotations

import shlex

from demi.core.quoting import markup
from demi.export.steps import Source, picture, violation_line
from demi.render.cause import project_lines
from demi.render.cells import safe


def write_junit(source: Source) -> str:
    """Return a JUnit report with one test case: failed, passed, or skipped if the run has no verdict."""
    trace = source.trace
    body = ""
    failed = skipped = 0
    if trace.violation is not None:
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
    return (
        '<?xml version="1.0" encoding="utf-8"?>\n'
        f'<testsuites>\n<testsuite name={suite} tests="1" failures="{failed}" errors="0" '
        f'skipped="{skipped}">\n'
        f"  <testcase classname={suite} name={_xml(source.name)}{place}>\n"
        f"{body}  </testcase>\n</testsuite>\n</testsuites>\n"
    )


def _xml(text: str) -> str:
    """Return text as a quoted and escaped XML attribute value."""
    return f'"{markup(text)}"'
