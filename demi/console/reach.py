"""Say how much of the servers' code a search has executed, and what would reach more."""

from __future__ import annotations

import re
from dataclasses import asdict
from os.path import basename

from demi.console.writer import Line
from demi.core.formatting import count, plural
from demi.engine.searching.unreached import ReachSummary, UnreachedFunction

MAX_FILES_NAMED = 3


def reach_lines(found: ReachSummary, runs: int) -> list[Line]:
    """Return the rows of a search's summary about its coverage."""
    text = (
        f"{describe_share(found)}; 99 % of those by run {count(found.settled_run)} of {count(runs)}"
    )
    lines = [Line("reached", text)]
    if found.fault_files and found.fault_file_lines < found.lines:
        names = ", ".join(map(basename, found.fault_files[:MAX_FILES_NAMED]))
        if more := len(found.fault_files[MAX_FILES_NAMED:]):
            names += f" and {plural(more, 'more file')}"
        share = _percent(found.fault_file_reached, found.fault_file_lines)
        lines.append(Line("", f"{share} of {names}, where faults set off the most code"))
    for index, function in enumerate(found.unreached):
        lines.append(Line("" if index else "never ran", _describe(function), hang=2))
    for limit in found.thresholds:
        text = f"no run passed {count(limit.limit)} at {basename(limit.path)}:{limit.line}"
        lines.append(Line("threshold", f"{text}: {limit.source[:120]}", hang=2))
    return [*lines, Line("advice", _advise(found))]


def describe_share(found: ReachSummary) -> str:
    return f"{_percent(found.reached, found.lines)} of the servers' {plural(found.lines, 'line')}"


def reach_data(found: ReachSummary) -> dict[str, object]:
    """Return the same for the JSON output."""
    return asdict(found) | {
        "unreached": [function._asdict() for function in found.unreached],
        "thresholds": [limit._asdict() for limit in found.thresholds],
    }


def _percent(part: int, whole: int) -> str:
    return f"{100 * part // whole} %"


def name_function(found: UnreachedFunction) -> str:
    name = re.sub(r"^[^(\[]*/|[(*)]", "", found.function)
    return ".".join(name.split(".")[-2:])


def _describe(found: UnreachedFunction) -> str:
    name = name_function(found)
    size = plural(found.lines, "line")
    if found.reached:
        size = f"{count(found.lines - found.reached)} of {size}"
    return f"{name} ({basename(found.path)}:{found.line}, {size})"


def _advise(found: ReachSummary) -> str:
    if found.is_growing:
        return "make more runs, since they may still reach new code"
    text = "more runs try other orders, but will reach little new code"
    if found.thresholds:
        return f"{text}; lower that threshold, or add an operation that uses the missing feature"
    if found.unreached:
        return (
            f"{text}; add an operation or action that uses those functions, or lower the"
            " setting that triggers them"
        )
    return text
