"""Say which node has failed, and quote the error with which its program has ended. Nothing is escaped yet."""

from __future__ import annotations

import re

from demi.core.error_lines import find_first_error
from demi.core.invariant import CRASH, Violation
from demi.core.log_lines import without_prefix
from demi.faults.clusters.point_remarks import OVER, has_remark
from demi.interpose.processes.output.crash_reports import find_crash_report
from demi.render.clusters.chart.points import PROGRAM_ENDED
from demi.trace.model import Entry, Trace

DYING_SECONDS = 1.0
"""A program with threads ends some steps after its error. It has survived what it printed before this."""
DYING_STEPS_MAX = 2000
"""Bounds the search in a run without a clock."""
_FAILURE = re.compile(r"error\b|\bcrashed\b", re.I)
_CRASH = re.compile(
    r"\bcrashed\b|\bsegmentation fault\b|\bSIG(?:SEGV|BUS|ILL|FPE)\b|Sanitizer", re.I
)
_SIGNALS_OF_BAD_CODE = "SIGSEGV", "SIGBUS", "SIGILL", "SIGFPE"


def name_failed_node(entry: Entry, violation: Violation | None) -> str:
    """Return the node that has raised the error of a step, given the violation of its run.

    That need not be the step's own node: a controller fails in the step in which its switch crashes. A
    run with a crash as its violation ends at its first error, so no other step has one.
    """
    if violation is not None and violation.invariant == CRASH and violation.detail.nodes:
        return violation.detail.nodes[0]
    return entry.name.node


def describe_raised(entry: Entry, violation: Violation | None) -> str:
    """Return `raised KeyError in get:12: 'n'` for a step, with the node if that is another, or else ""."""
    if entry.fail is None:
        return ""
    error, where, text = (entry.fail.get(key, "") for key in ("error", "where", "text"))
    node = name_failed_node(entry, violation)
    sentence = f"raised {error} in {where}: {text}"
    return sentence if node == entry.name.node else f"{node} {sentence}"


def describe_ending(trace: Trace, violation: Violation, status: str) -> str:
    """Return the sentence on a program that has ended with a status such as `exit 1`, or ""."""
    ending = f"{', '.join(violation.detail.nodes)} ends with {status}"
    if error := find_crash_report(_list_dying_lines(trace, violation)):
        return f"{ending}: {error}"
    if error := _find_logged_error(trace, violation, status):
        return f"{ending}: {without_prefix(error)}"
    failure = trace.entries[-1].fail
    # Nothing shows that these lines are the reason.
    return f"{ending}; its last output: {failure.get('text', '')}" if failure else ""


def _list_dying_lines(trace: Trace, violation: Violation) -> list[str]:
    steps = []
    end = None
    for entry in reversed(trace.entries[-DYING_STEPS_MAX:]):
        end = entry.time if end is None else end
        if end is not None and entry.time is not None and end - entry.time > DYING_SECONDS:
            break
        if entry.name.node in violation.detail.nodes:
            steps.append(entry)
            if entry.is_external:  # What it printed before a fault or a restart has another reason.
                break
    return [line for entry in reversed(steps) for line in entry.log]


def _find_logged_error(trace: Trace, violation: Violation, status: str) -> str:
    log = trace.entries[-1].log
    if (
        status in _SIGNALS_OF_BAD_CODE
    ):  # The program did not choose to end, so no logged error says why.
        own_lines = (line for line in log if not line.startswith(PROGRAM_ENDED))
        return next(filter(_CRASH.search, own_lines), "")
    error = find_first_error(log) or next(filter(_FAILURE.search, log), "")
    error = error or find_first_error(violation.detail.text.split(" / ")[1:])
    if not error and has_remark(log, OVER):  # A start that fails says why in its last line.
        _, _, output = violation.detail.text.partition(": ")
        error = output.rpartition(" / ")[2]
    return error
