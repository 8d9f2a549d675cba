"""Say in a sentence what is wrong in a run, what that needs, and where to look. Nothing is escaped yet."""

from __future__ import annotations

import re

from demi.core.error_lines import find_first_error
from demi.core.events import BACKGROUND, Kind
from demi.core.formatting import count, plural
from demi.core.invariant import CRASH, HANG, Violation
from demi.core.locations import is_of_transport_library
from demi.core.log_lines import without_prefix
from demi.faults.point_remarks import OVER, has_remark
from demi.faults.points import read_fact
from demi.render.chart.faults import count_in_words, find_faults, list_inputs
from demi.render.chart.model import Chart, list_servers
from demi.render.client_story import describe_exit
from demi.render.sites import fit_frame
from demi.trace.deciding import CODE_LEADS, LEADS, DecidingStep
from demi.trace.model import Trace
from demi.trace.sequence import sequence_of

PLACE_CELLS = 42
_NO_PROGRESS = re.compile(r"; no progress for (\S+) virtual seconds$")
_FAILURE = re.compile(r"error\b|\bcrashed\b", re.I)
_SENTENCES = {
    r"packets (\S+) > (\S+) vanish at (.+) \(way: [^()]*\) \(persistent\)": (
        r"Packets from \1 to \2 are lost for good at \3"
    ),
    r"(\d+) was acknowledged, and read back, but now no server has it.*": (
        r"An acknowledged write is lost: \1"
    ),
    r"(\d+) was acknowledged, and no server has ever returned it.*": (
        r"An acknowledged write is lost, and was never read: \1"
    ),
    r"(\d+) was acknowledged, and (\S+) lacks it, although other servers have it.*": (
        r"An acknowledged write stays missing on \2: \1"
    ),
    r"(\S+?)\+?: read\((\w+)\) -> (\w+); no order explains it: before it the value is (\w+)": (
        r"A read is not linearizable: \1 returns \3 for \2, not \4"
    ),
    r"(\S+) does not serve (\w+), although all faults are repaired; no progress for (\S+) virtual seconds": (
        r"\1 still does not serve \2, \3 s after all faults were repaired"
    ),
}
"""The texts of demi's own checks are stored in traces and compared, so they are reworded only here."""


def state_violation(trace: Trace, violation: Violation) -> str:
    """Return the sentence with which every view of a violation begins."""
    text = violation.detail.text
    if violation.invariant == CRASH:
        return describe_exit(trace, violation) or _describe_crash(trace, violation) or text
    for pattern, sentence in _SENTENCES.items():
        if found := re.fullmatch(pattern, text):
            return found.expand(sentence)
    is_loss = any(label == "written" for label, *_ in violation.detail.rows)
    if is_loss and violation.detail.key.endswith(HANG):  # The cluster itself makes progress.
        return _NO_PROGRESS.sub("", text)
    return text or violation.invariant


def _describe_crash(trace: Trace, violation: Violation) -> str:
    """Return how a process has ended with its error, which the last lines of its output may not have."""
    status = violation.detail.key.partition("@")[0]
    if violation != trace.violation or not (trace.entries and status.startswith(("exit ", "SIG"))):
        return ""
    log = trace.entries[-1].log
    error = find_first_error(log) or next(filter(_FAILURE.search, log), "")
    # A program with threads may end some steps after its error.
    error = error or find_first_error(violation.detail.text.split(" / ")[1:])
    if not error and has_remark(log, OVER):  # A start that fails says why in its last line.
        error = violation.detail.text.rpartition(" / ")[2]
    nodes = ", ".join(violation.detail.nodes)
    return f"{nodes} ends with {status}: {without_prefix(error)}" if error else ""


def describe_needs(trace: Trace, original: Trace | None = None, *, is_minimal: bool = True) -> str:
    """Return `one pause and one crash, of 31 faults` for a minimized run."""
    servers = list_servers(trace)
    faults, inputs = find_faults(trace, servers), list_inputs(trace)
    if not trace.header.parent:
        if not faults:
            return "no fault"
        return f"not known until it is minimized; this run has {plural(len(faults), 'fault')}"
    nouns = [fault.noun for fault in faults]
    labels = (one.label for one in inputs)
    nouns += ("background operation" if one == BACKGROUND else f"{one} input" for one in labels)
    text = count_in_words(nouns) or "no fault"
    sequence = sequence_of(trace)
    if sequence is not None:
        untested = (
            trace.entries[row.step - 1] for row in sequence.rows if row.evidence == "untested"
        )
        is_minimal = all(
            entry.name.kind == Kind.START for entry in untested
        )  # A start is no fault.
    if nouns and not is_minimal:
        text = f"at most {text}"
    if original is not None:
        earlier_inputs = list_inputs(original)
        total = len(find_faults(original, list_servers(original))) + len(earlier_inputs)
        if nouns and total > len(nouns):
            relation = "in place of" if trace.has_replaced_faults else "of"
            text += (
                f", {relation} {count(total)} {'inputs and faults' if earlier_inputs else 'faults'}"
            )
    return text


def has_earned_place(deciding: DecidingStep | None) -> bool:
    """Return whether the first screen of a cluster shows a step's line.

    It must be a cause, or differ from a healthy cluster. The line that sends a wrong response is neither.
    """
    if deciding is None or deciding.line is None or is_of_transport_library(deciding.line.file):
        return False
    return deciding.basis in CODE_LEADS or deciding.basis not in LEADS


def describe_lead(chart: Chart, deciding: DecidingStep | None) -> str:
    """Return the line to look at, with its server and time, or "" if there is none worth naming."""
    if deciding is None or deciding.line is None or not has_earned_place(deciding):
        return ""
    place, seconds = fit_frame(deciding.line, PLACE_CELLS), chart.times[deciding.step]
    how = {"blocked": "an unusual wait on", "unusual": "unusual on"}.get(deciding.basis, "on")
    return f"{place}, {how} {deciding.node} at {seconds:.1f} s"


def list_needs_and_lead(chart: Chart, deciding: DecidingStep | None) -> list[tuple[str, str]]:
    """Return the labelled lines that follow a chart and its story."""
    lines = [("needs", describe_needs(chart.trace))]
    if deciding is not None and (lead := describe_lead(chart, deciding)):
        lines.append((deciding.label, lead))
    if (violation := chart.trace.violation) is not None:
        lines += filter(None, map(read_fact, violation.detail.advice.splitlines()))
    return lines
