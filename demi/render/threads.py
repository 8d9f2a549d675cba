"""Turn the trace of a flaky test into one whose nodes are its threads and whose steps are their lines.

All threads of a test run within two or three steps of one node. Views draw this trace in its place, so
that lanes, pages and diagrams need to know nothing of threads. It cannot be replayed.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import takewhile

import msgspec

from demi.core.events import valid_recorded_name
from demi.core.formatting import plural
from demi.core.identity import TESTS_PREFIX
from demi.core.locations import PREEMPTED, RUNS, WAITING
from demi.faults import kinds
from demi.render.cause import find_cause
from demi.render.sites import function_name, short_place
from demi.trace.deciding import DecidingStep
from demi.trace.locations import LOCATIONS, Location, SourceFiles, SourceLine, locations_in
from demi.trace.model import DECIDING, THREADS, TIME, Entry, Trace, as_stored, stored_in_footer
from demi.trace.threads import CAPTION, ThreadLine

LINES_MAX = 200
MEANWHILE_MAX = 3
OWN_USES_MAX = 2
SECONDS_MIN = 0.001  # Each system call takes a moment, which says nothing.
TEST = "the test"
_EVENTS = {
    "held": kinds.PAUSE.label,
    "resumes": kinds.RESUME.label,
    "fails": "fail",
    "waits": "wait",
}
_SAID = {"held": "HELD", "resumes": "resumes", "fails": "FAILS", "waits": "waits"}


def thread_trace(trace: Trace) -> Trace | None:
    """Return the lines of a test's threads as a trace, or None unless a thread was held at a line."""
    if not trace.header.target.startswith(TESTS_PREFIX) or trace.footer is None:
        return None
    deciding = find_cause(trace).deciding
    violation = trace.violation
    if violation is None or deciding is None or deciding.basis != "held":
        return None
    stored = stored_in_footer(trace.footer, THREADS, list[ThreadLine])
    lines = [*(stored or _holds(trace))][-LINES_MAX:]
    lines += _ending(trace, lines)
    held = [step for step, line in enumerate(lines, 1) if line.action == "held"]
    if not held:
        return None
    names = _lane_names(lines)
    entries = tuple(_entry(line, names[line.thread], step) for step, line in enumerate(lines, 1))
    first = next((step for step in held if (lines[step - 1].frame,) == deciding.frames), held[0])
    what = re.sub(r"before \S+:\d+ in [^,]+", "here", deciding.what, count=1)
    moved = _describe_hold(lines, first, entries[first - 1], what)
    detail = replace(violation.detail, nodes=(entries[-1].name.node,), read=())
    footer = replace(
        trace.footer,
        steps=len(entries),
        violation=replace(violation, detail=detail, step=len(entries) - 1),
        extra={DECIDING: as_stored(moved)},
    )
    return Trace(replace(trace.header, nodes=tuple(names.values()), boot={}), entries, footer)


def _holds(trace: Trace) -> Iterator[ThreadLine]:
    """Yield what a trace without the lines of its threads knows: where they were held."""
    for entry in trace.entries:
        for location in locations_in(entry.extra):
            if location.kind == PREEMPTED:
                yield ThreadLine(location.task, "held", location.frames[0])


def _ending(trace: Trace, lines: Sequence[ThreadLine]) -> list[ThreadLine]:
    """Return where the threads wait for ever, or else the line at which the test fails."""
    assert trace.footer is not None and trace.violation is not None
    waits = [one for one in locations_in(trace.footer.extra) if one.kind == WAITING]
    if waits:
        return [ThreadLine(wait.task, "waits", wait.frames[0]) for wait in waits]
    for file, number, function, text in trace.violation.detail.sites[-1:]:
        if not text.endswith("is held"):
            same = [
                line for line in lines if (line.frame.file, line.frame.function) == (file, function)
            ]
            frame = SourceLine(file, number, function)
            frame = SourceLine(file, number, function, SourceFiles().current_text(frame))
            return [ThreadLine(same[-1].thread if same else TEST, "fails", frame)]
    return []


def _lane_names(lines: Sequence[ThreadLine]) -> dict[str, str]:
    """Return a distinct node name for each thread, such as `Thread-1` for `Thread-1 (bump)`."""
    names: dict[str, str] = {}
    for thread in dict.fromkeys(line.thread for line in lines):
        name = re.sub(r"\W+", "-", thread.removeprefix("the ").partition(" (")[0]).strip("-")
        name = name if valid_recorded_name(name) else f"thread-{len(names) + 1}"
        while name in names.values():
            name += "_"
        names[thread] = name
    return names


def _entry(line: ThreadLine, node: str, step: int) -> Entry:
    frame = line.frame
    function = frame.function.rpartition(".")[2] or frame.file.rpartition("/")[2]
    label = f"{_SAID.get(line.action, '')} {function}:{frame.line}".strip()
    verb = "may change" if line.is_change else "uses"
    remarks = [f"{verb} {', '.join(line.shared)}"] if line.shared else []
    remarks += (
        [f"({plural(line.skipped, 'line')} left out before it)"]
        if line.skipped and step > 1
        else []
    )
    extra = {
        CAPTION: [label, frame.code, *remarks],
        LOCATIONS: as_stored([Location(RUNS, node, line.thread, (frame, *line.callers))]),
    }
    time = {TIME: line.seconds} if line.seconds >= SECONDS_MIN else {}
    return Entry(f"ext:{_EVENTS.get(line.action, 'line')}({node})#{step}", extra=extra | time)


def _describe_hold(lines: Sequence[ThreadLine], held: int, entry: Entry, what: str) -> DecidingStep:
    """Return a hold as the deciding step, in the function that uses shared data on both sides of it."""
    hold = lines[held - 1]
    frames = hold.frame, *hold.callers
    before = _own_uses(lines, held, range(held - 1, 0, -1))
    after = _own_uses(lines, held, range(held + 1, len(lines) + 1))
    found = DecidingStep(
        held,
        entry.id,
        "held",
        what,
        entry.name.node,
        frames,
        sequel=tuple(_describe_line(*one) for one in (*_meanwhile(lines, held), *after)),
        prelude=tuple(_describe_line(*one) for one in before),
    )
    for depth, frame in enumerate(frames):
        again = _names_used(after, frame)
        if name := next((name for name in _names_used(before, frame) if name in again), ""):
            what += f"; that is between two uses of `{name}` in {function_name(frame)}"
            return msgspec.structs.replace(found, what=what, helpers=depth, is_exact=True)
    return found


def _names_used(lines: Sequence[tuple[int, ThreadLine]], frame: SourceLine) -> list[str]:
    """Return the shared names of those lines that are in a frame's function."""
    inside = (line for _, line in lines if line.frame.function == frame.function)
    return [name for line in inside for name in line.shared]


def _own_uses(lines: Sequence[ThreadLine], held: int, steps: range) -> list[tuple[int, ThreadLine]]:
    """Return the first of some steps in which the held thread uses what others may change in its hold."""
    numbered = ((step, lines[step - 1]) for step in steps)
    own = [one for one in numbered if one[1].thread == lines[held - 1].thread and one[1].shared]
    return sorted(own[:OWN_USES_MAX])


def _meanwhile(lines: Sequence[ThreadLine], held: int) -> list[tuple[int, ThreadLine]]:
    """Return a few lines during a hold that use what the held thread uses: if possible, the last changes."""
    thread = lines[held - 1].thread
    during = takewhile(lambda one: one[1].thread != thread, enumerate(lines[held:], held + 1))
    sharing = [(step, line) for step, line in during if line.shared]
    names = {name for line in lines if line.thread == thread for name in line.shared}
    changes = [one for one in sharing if one[1].is_change]
    conflicts = [one for one in changes if not names.isdisjoint(one[1].shared)]
    return conflicts[-MEANWHILE_MAX:] or (changes or sharing)[:MEANWHILE_MAX]


def _describe_line(step: int, line: ThreadLine) -> str:
    return f"step {step}: {line.thread} runs {short_place(line.frame)}: {line.frame.code}"
