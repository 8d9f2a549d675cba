"""Find what a trace shows of the cause of its violation, in terms of the program's source.

That is the racing statements, the places at which threads were preempted or tasks cancelled, and the
places at which they wait in the end. Every view begins with the same lines, made here.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from pathlib import PurePosixPath
from typing import NamedTuple

from demi.core.events import Kind
from demi.core.invariant import Violation
from demi.core.locations import CANCELLED, DEADLOCKED, PREEMPTED, RESUMED, WAITING
from demi.history.anomaly import RACE, TEXT_MAX
from demi.history.patterns import (
    CHECK_THEN_INSERT,
    LOCK_ORDER,
    LOST_UPDATE,
    RETRY_AFTER_LOST_RESPONSE,
    Pattern,
    recognize_race,
)
from demi.history.racing import written_tables
from demi.render.cells import safe
from demi.render.payloads import shorten_sql
from demi.trace.locations import Location, SourceFiles, SourceLine, locations_in
from demi.trace.model import Entry, Trace

STEPS_MAX = 2000
"""Only so many of the last steps are searched."""
SITES_MAX = 8
STATEMENTS_MAX = 12
CANCELLATIONS_MAX = 3
_VERBS = {
    PREEMPTED: "is preempted",
    RESUMED: "resumes",
    CANCELLED: "is cancelled",
    WAITING: "waits",
    DEADLOCKED: "waits for a lock",
}
_RACING_REQUEST = re.compile(r"(request \d+|\w+):?\s*(?:(.+?):(\d{1,9})(?: (\S+))?(?: < .*)?)?")
"""The middle of a `race` row: `request 1  app.py:12` or `A: app.py:12 buy < app.py:30 post`."""
_WRONG_TABLE = re.compile(r": table (?:\w+\.)*(\w+)")
_SAFE_METHODS = ("GET", "HEAD", "OPTIONS")


class Site(NamedTuple):
    """A place in the program that takes part in a violation."""

    what: str
    """Who does what there, such as `step 4: app: write is preempted`."""
    frames: Sequence[SourceLine]
    """The stack, innermost first. It is empty for a statement whose line is unknown."""
    sql: str = ""


class Cause(NamedTuple):
    """The known pattern that a violation follows, if any, and its sites in the order of the run."""

    pattern: Pattern | None
    sites: Sequence[Site]


def find_cause(trace: Trace) -> Cause:
    """Return what a trace shows of the cause. It is empty without a violation."""
    violation = trace.violation
    if violation is None or trace.footer is None:
        return Cause(None, ())
    if statements := racing_statements(violation):
        return Cause(race_pattern(violation), statements)
    unfinished = locations_in(trace.footer.extra)
    cycle = [location for location in unfinished if location.kind == DEADLOCKED]
    waits = [_site(location, "in the end") for location in cycle or unfinished]
    steps = [*_interruptions(trace)][-(SITES_MAX - min(len(waits), SITES_MAX // 2)) :]
    pattern = None
    if sum(location.count for location in cycle) > 1:
        pattern = LOCK_ORDER
    elif _has_blind_retry(trace.entries[-STEPS_MAX:], violation):
        pattern = RETRY_AFTER_LOST_RESPONSE
    return Cause(pattern, [*steps, *waits])


def racing_statements(violation: Violation) -> list[Site]:
    """Return the conflicting statements that a violation of a web application lists."""
    sites = []
    for label, request, sql in violation.detail.rows:
        if label == RACE and (match := _RACING_REQUEST.fullmatch(request[:500])):
            frames = [SourceLine(match[2], int(match[3]), match[4] or "")] if match[2] else []
            sites.append(Site(match[1], frames, sql[:2000]))
    return sites[:STATEMENTS_MAX]


def race_pattern(violation: Violation) -> Pattern | None:
    """Return the pattern of a violation's racing statements, if it explains that violation."""
    statements, key = racing_statements(violation), violation.detail.group or violation.detail.key
    if any(len(site.sql) >= TEXT_MAX for site in statements):
        return None  # the part that was cut off may hold a lock or a condition
    pattern = recognize_race([(site.what, site.sql) for site in statements])
    written = {table for site in statements for table in written_tables(site.sql)}
    wrong_table = _WRONG_TABLE.search(key)
    if pattern == LOST_UPDATE and wrong_table and wrong_table[1].lower() not in written:
        return None  # something was overwritten, but that is not what went wrong
    if key.startswith("error"):
        # A request that fails has overwritten nothing, but it may have run into a unique constraint.
        return pattern if pattern == CHECK_THEN_INSERT and "locked" not in key else None
    return None if key.startswith("note") else pattern


def _site(location: Location, when: str) -> Site:
    others = f" (and {location.count - 1} more)" if location.count > 1 else ""
    verb = _VERBS.get(location.kind, location.kind)
    return Site(f"{when}, on {location.node}: {location.task}{others} {verb}", location.frames)


def _interruptions(trace: Trace) -> Iterator[Site]:
    """Yield the last cancellations, and the preemptions after which something else ran on the node."""
    first = max(0, len(trace) - STEPS_MAX)
    entries = trace.entries[first:]
    found = [
        (index, location)
        for index, entry in enumerate(entries)
        for location in locations_in(entry.extra)
    ]
    cancelled = [one for one in found if one[1].kind == CANCELLED][-CANCELLATIONS_MAX:]
    for index, location in found:
        is_overtaken = location.kind == PREEMPTED and _is_overtaken(entries, index)
        if is_overtaken or (index, location) in cancelled:
            yield _site(location, f"step {first + index + 1}")


def _is_overtaken(entries: Sequence[Entry], index: int) -> bool:
    """Return whether the next step of a preempted node does anything but resume it."""
    node, armed = entries[index].name.node, entries[index].armed
    following = next((entry for entry in entries[index + 1 :] if entry.name.node == node), None)
    if following is None or following.id not in armed:
        return True
    resumed = {one.task for one in locations_in(following.extra) if one.kind == RESUMED}
    preempted = {one.task for one in locations_in(entries[index].extra) if one.kind == PREEMPTED}
    return bool(resumed - preempted)


def _has_blind_retry(entries: Sequence[Entry], violation: Violation) -> bool:
    """Return whether a guilty node received a request twice because its response never arrived."""
    read = (field.rpartition(".")[0] for field in violation.detail.read)
    guilty = {*violation.detail.nodes, *read}
    position = {entry.id: index for index, entry in enumerate(entries)}
    origins: dict[str, str] = {}  # for each event, the input that it descends from
    unanswered: dict[str, tuple[int, object]] = {}  # by call: its step and its content
    for index, entry in enumerate(entries):
        origins[entry.id] = entry.id if entry.is_external else origins.get(entry.cause, "")
        message, name = entry.msg, entry.name
        if name.kind != Kind.DELIVER or entry.fell or not isinstance(message, dict):
            continue
        call = str(message.get("call", ""))
        if "status" in message:
            unanswered.pop(call, None)
        elif call and message.get("method", "GET") not in _SAFE_METHODS and name.node in guilty:
            # A call's id extends that of the call which caused it: `ann/1/2` is made for `ann/1`.
            parent = call.rpartition("/")[0]
            purpose = parent if "/" in parent else origins[entry.id]
            content = name.peer, name.node, purpose, {**message, "call": ""}
            sent = position.get(entry.cause, -1)
            if purpose and any(step < sent and one == content for step, one in unanswered.values()):
                return True
            unanswered[call] = index, content
    return False


def describe_frame(frame: SourceLine) -> str:
    """Return `app/shop.py:12 in buy`."""
    function = frame.function.rpartition("<locals>.")[2]
    return f"{frame.file}:{frame.line}" + (f" in {function}" if function else "")


def project_lines(trace: Trace) -> list[tuple[SourceLine, str]]:
    """Return the project's lines that take part in a violation, the most telling first.

    Each comes with an escaped sentence. Of racing statements, the last write is the most telling.
    """
    sites = find_cause(trace).sites
    if any(site.sql for site in sites):
        sites = sorted(sites, key=lambda site: bool(written_tables(site.sql)))[::-1]
    found = []
    for site in sites:
        frame = next((frame for frame in site.frames if not frame.external), None)
        if frame is not None and frame.line > 0 and _is_in_project(frame.file):
            found.append((frame, safe(f"{site.what}: {site.sql}" if site.sql else site.what)))
    return found


def _is_in_project(file: str) -> bool:
    path = PurePosixPath(file)
    return not path.is_absolute() and ".." not in path.parts


def describe_locations(entry: Entry) -> list[str]:
    """Return a short phrase for each location of a step. The phrases are not yet escaped."""
    phrases = []
    for location in locations_in(entry.extra):
        frame, verb = location.frames[0], _VERBS.get(location.kind, location.kind)
        place = f"{verb.removeprefix('is ')} at {frame.file.rpartition('/')[2]}:{frame.line}"
        phrases.append(f"{place}: {frame.text}" if frame.text else place)
    return phrases


def describe_pattern(pattern: Pattern) -> str:
    """Return the name of a pattern and its usual fix in one line."""
    return f"{pattern.name}: {pattern.fix}."


def cause_lines(trace: Trace, plain: bool = False) -> list[tuple[str, str]]:
    """Return the cause as escaped lines with their styles; none if the trace does not show it."""
    cause, files = find_cause(trace), SourceFiles()
    lines = [(describe_pattern(cause.pattern), "head")] if cause.pattern else []
    for site in cause.sites:
        if site.sql or not site.frames:
            place = "".join(f" at {describe_frame(frame)}" for frame in site.frames)
            lines.append((f"{site.what}{place}: {shorten_sql(site.sql)}", ""))
            continue
        innermost, *callers = site.frames
        lines += _frame_lines(f"{site.what} at", innermost, files)
        if innermost.external:
            for caller in [frame for frame in callers if not frame.external][:1] or callers[:1]:
                lines += _frame_lines("  called from", caller, files)
    return [(safe(text, plain), style) for text, style in lines]


def _frame_lines(words: str, frame: SourceLine, files: SourceFiles) -> list[tuple[str, str]]:
    status = files.check(frame)
    marker = f"({status}) " if status else ""
    code = [(f"    {marker}{frame.text}", "head")] if frame.text else []
    return [(f"{words} {describe_frame(frame)}", ""), *code]
