"""Read what the minimizer has stored in a trace: how minimal it is, and why each event is needed.

`minimizer/certificate.py` writes these keys, and docs/reference/trace-format.md describes them.
"""

from __future__ import annotations

import msgspec

from demi.trace.model import Trace

ONE_MINIMAL = "1-minimal"
WITHIN_BOUND = "minimal within the bound"
NOT_ESTABLISHED = "not established"
NO_VIOLATION = "no violation"
ANOTHER = "another violation"
NOT_ENABLED = "not enabled"
NOT_JUDGED = "not judged"
WHY = "why"
MINIMALITY = "minimality"
BOUND = "bound"
EXPLANATION = "explanation"
LEFT_OUT = "left_out"  # in the bound: runs without some of the inputs were searched, too

DIFFERENCES_MAX = 3  # fields named in a line


def minimality(trace: Trace) -> str:
    """Return the minimality verdict recorded in a trace, or `not established` if there is none."""
    verdict = trace.footer.extra.get(MINIMALITY) if trace.footer else None
    return verdict if isinstance(verdict, str) else NOT_ESTABLISHED


def bound_of(trace: Trace) -> str:
    """Describe in one line which shorter runs were ruled out by exhaustive search, or return ""."""
    bound = trace.footer.extra.get(BOUND) if trace.footer else None
    if not isinstance(bound, dict) or not all(isinstance(v, int) for v in bound.values()):
        return ""
    events = bound.get("events", 0)
    anchor = bound.get("anchor", 0)
    start = f" that begins with its first {anchor}" if anchor else ""
    order = "inputs in this order" if bound.get("ordered") else "inputs at each node in this order"
    # A search that never passed over an input says less of shorter runs.
    order += " or left out" if bound.get(LEFT_OUT) else ", none left out before another one"
    plural = "" if events == 1 else "s"
    return (
        f"no run of fewer than {events} event{plural}{start}, made of such events and none more often,"
        f" {order} ({bound.get('states', 0)} states exhausted)"
    )


def explanation(trace: Trace, position: int) -> str:
    """Describe in one line what happens without the event at `position`, or return "" if it is not recorded.

    The trace may be untrusted, so malformed data is ignored.
    """
    entry = trace.entries[position]
    why = entry.extra.get(WHY)
    if not isinstance(why, dict) or not isinstance(why.get("result"), str):
        return ""
    parts = [why["result"]]
    absent = why.get("absent")
    if why["result"] == ANOTHER:
        parts = [f"{ANOTHER} ({why.get('fingerprint', '')})"]
    elif why["result"] == NOT_ENABLED:
        count = len(absent) if isinstance(absent, list) else 0
        parts = [f"{NO_VIOLATION}, {count} later event{'' if count == 1 else 's'} absent"]
    ends = _describe_final_states(trace, why.get("ends"))
    if ends:
        parts.append(ends)
    return f"without {entry.id}: " + "; ".join(parts)


def _describe_final_states(trace: Trace, ends: object) -> str:
    """Describe how the final states differ, as in `n2 ends with role candidate (not leader)`."""
    if not isinstance(ends, dict):
        return ""
    guilty = trace.violation.detail.nodes if trace.violation else ()
    texts: list[str] = []
    left = DIFFERENCES_MAX
    for node in sorted(ends, key=lambda name: name not in guilty):
        fields = ends[node]
        pairs = fields.items() if isinstance(fields, dict) else ()
        known = [(n, p) for n, p in pairs if isinstance(p, list) and len(p) == 2][:left]
        left -= len(known)
        if known:
            words = ", ".join(
                f"{n} {_format_value(p[1])} (not {_format_value(p[0])})" for n, p in known
            )
            texts.append(f"{node} ends with {words}")
    return "; ".join(texts)


def _format_value(value: object) -> str:
    """Format a value for a sentence: non-empty strings as they are, anything else as JSON."""
    return value if isinstance(value, str) and value else msgspec.json.encode(value).decode()


def explanation_lines(trace: Trace) -> list[str]:
    """Return the lines of a trace's explanation, ignoring malformed data."""
    found = trace.footer.extra.get(EXPLANATION) if trace.footer else None
    text = found.get("text") if isinstance(found, dict) else None
    return [line for line in text if isinstance(line, str)] if isinstance(text, list) else []
