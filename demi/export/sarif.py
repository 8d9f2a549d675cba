"""Write the violation of a trace as a SARIF result, for code scanning tools."""

from __future__ import annotations

from urllib.parse import quote

import msgspec

from demi.core.invariant import Severity
from demi.export.steps import (
    KNOWN_TEXT,
    ExportedStep,
    Source,
    cause_line,
    legend,
    steps,
    telling_steps,
    violation_line,
)
from demi.render.cause import describe_pattern, find_cause, is_in_project, project_lines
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
_ESCAPES = str.maketrans({"{": "{{", "}": "}}", "[": "\\[", "]": "\\]", "\\": "\\\\"})


def write_sarif(*sources: Source) -> str:
    """Return a SARIF 2.1.0 log, with a result for each trace that ends in a violation.

    The events form a code flow, so that code scanning tools show the whole counterexample.
    """
    names: list[str] = []
    results: list[dict[str, object]] = []
    for source in sources:
        if (found := source.trace.violation) is None:
            continue
        rule = safe(found.fingerprint)
        names += [] if rule in names else [rule]
        result = _result(source, rule, found.severity)
        result["ruleIndex"] = names.index(rule)
        if source.is_known or source.state == "known":
            result["baselineState"] = "unchanged"
            result["suppressions"] = [{"kind": "external", "justification": KNOWN_TEXT}]
        results.append(result)
    rules = [
        {"id": rule, "shortDescription": _message(f"The invariant {rule} holds.")} for rule in names
    ]
    version = safe(sources[0].trace.header.tool if sources else "") or "unknown"
    driver = {"name": "demi", "version": version, "rules": rules}
    run = {"tool": {"driver": driver}, "columnKind": "unicodeCodePoints", "results": results}
    log = {"$schema": SCHEMA, "version": "2.1.0", "runs": [run]}
    return msgspec.json.format(msgspec.json.encode(log), indent=1).decode() + "\n"


def _result(source: Source, rule: str, severity: Severity) -> dict[str, object]:
    """Return the SARIF result for a trace's violation, with its source locations and code flow."""
    trace = source.trace
    # Services demand a line, so the trace file stands in where no line of the project is known.
    trace_file = _place(source.path or source.name, 1)
    events = steps(source.drawn)
    flow = [_event(step, trace_file) for step in telling_steps(events)[-FLOW_STEPS_MAX:]]
    shown = f" (the flow shows the last {len(flow)})" if len(flow) < len(events) else ""
    if marks := legend(trace):
        shown = f" (the flow shows {'; '.join(marks)})"
    lines = [
        {**_place(frame.file, frame.line), "message": _message(text)}
        for frame, text in project_lines(trace)
    ]
    pattern, _, deciding = find_cause(trace)
    advice = f". {deciding.label.capitalize()}: {cause_line(trace)}" if deciding else ""
    advice += f". {describe_pattern(pattern)}" if pattern else ""
    related = [{"id": number, **line} for number, line in enumerate(lines[1:], 1)]
    return {
        "ruleId": rule,
        "ruleIndex": 0,
        "level": _LEVELS[severity],
        "message": _message(f"{violation_line(trace)}, after {len(events)} events{shown}{advice}"),
        "locations": lines[:1] or [trace_file],
        **({"relatedLocations": related} if related else {}),
        "partialFingerprints": {"invariant/v1": rule},
        "codeFlows": [{"threadFlows": [{"locations": flow}]}],
    }


def _event(step: ExportedStep, place: dict[str, object]) -> dict[str, object]:
    """Return the SARIF thread flow location for one step."""
    text = f"{step.node}: {step.text}"
    if step.line is not None and step.line.line > 0 and is_in_project(step.line):
        place = _place(step.line.file, step.line.line)
    return {
        "executionOrder": step.number,
        "importance": "essential" if step.violates or step.decides else "important",
        "location": {**place, "message": _message(text)},
    }


def _message(text: str) -> dict[str, str]:
    """Return a message in which nothing is a placeholder or a link (SARIF 3.11.5 and 3.11.6)."""
    return {"text": text.translate(_ESCAPES)}


def _place(file: str, line: int) -> dict[str, object]:
    """Return a SARIF physical location."""
    artifact = {"uri": quote(safe(file))}
    return {"physicalLocation": {"artifactLocation": artifact, "region": {"startLine": line}}}
