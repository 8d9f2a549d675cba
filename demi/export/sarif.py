"""Write the violation of a trace as a SARIF result, for code scanning tools."""

from __future__ import annotations

from urllib.parse import quote

import msgspec

from demi.core.invariant import Severity
from demi.export.steps import ExportedStep, Source, steps, violation_line
from demi.render.cause import describe_pattern, find_cause, project_lines
from demi.render.cells import safe

SCHEMA = "https://json.schemastore.org/sarif-2.1.0.json"
FLOW_STEPS_MAX = 10_000
"""GitHub rejects a file with more steps in a thread flow."""
_LEVELS = {
    Severity.FAILURE: "error",
    Severity.POSSIBLE: "warning",
    Severity.NOTE: "note",
    Severity.ACCEPTED: "note",
}


def write_sarif(source: Source) -> str:
    """Return a SARIF 2.1.0 log, with one result if the trace ends in a violation.

    The events form a code flow, so that code scanning tools show the whole counterexample.
    """
    found = source.trace.violation
    rules: list[dict[str, object]] = []
    results: list[dict[str, object]] = []
    if found is not None:
        rule = safe(found.fingerprint)
        rules.append({"id": rule, "shortDescription": {"text": f"The invariant {rule} holds."}})
        results.append(_result(source, rule, found.severity))
    version = safe(source.trace.header.tool) or "unknown"
    driver = {"name": "demi", "version": version, "rules": rules}
    run = {"tool": {"driver": driver}, "columnKind": "unicodeCodePoints", "results": results}
    log = {"$schema": SCHEMA, "version": "2.1.0", "runs": [run]}
    return msgspec.json.format(msgspec.json.encode(log), indent=1).decode() + "\n"


def _result(source: Source, rule: str, severity: Severity) -> dict[str, object]:
    """Return the SARIF result for a trace's violation, with its source locations and code flow."""
    trace = source.trace
    # Services demand a line, so the trace file stands in where no line of the project is known.
    trace_file = _place(source.path or source.name, 1)
    events = steps(trace)
    flow = [_event(step, trace_file) for step in events[-FLOW_STEPS_MAX:]]
    shown = f" (the flow shows the last {len(flow)})" if len(flow) < len(events) else ""
    lines = [
        {**_place(frame.file, frame.line), "message": {"text": text}}
        for frame, text in project_lines(trace)
    ]
    pattern = find_cause(trace).pattern
    advice = f". {describe_pattern(pattern)}" if pattern else ""
    related = [{"id": number, **line} for number, line in enumerate(lines[1:], 1)]
    return {
        "ruleId": rule,
        "ruleIndex": 0,
        "level": _LEVELS[severity],
        "message": {"text": f"{violation_line(trace)}, after {len(events)} events{shown}{advice}"},
        "locations": lines[:1] or [trace_file],
        **({"relatedLocations": related} if related else {}),
        "partialFingerprints": {"invariant/v1": rule},
        "codeFlows": [{"threadFlows": [{"locations": flow}]}],
    }


def _event(step: ExportedStep, place: dict[str, object]) -> dict[str, object]:
    """Return the SARIF thread flow location for one step."""
    text = f"{step.node}: {step.text}"
    return {
        "executionOrder": step.number,
        "importance": "essential" if step.violates else "important",
        "location": {**place, "message": {"text": text}},
    }


def _place(file: str, line: int) -> dict[str, object]:
    """Return a SARIF physical location."""
    artifact = {"uri": quote(safe(file))}
    return {"physicalLocation": {"artifactLocation": artifact, "region": {"startLine": line}}}
