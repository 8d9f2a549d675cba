"""Turn the trace of a flaky test into one whose nodes are its threads and whose steps are their lines.

All threads of a test run within two or three steps of one node. Views draw this trace in its place, so
that lanes, pages and diagrams need to know nothing of threads. It cannot be replayed.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import takewhile

from demi.core.events import valid_recorded_name
from demi.core.formatting import plural
from demi.core.identity import TESTS_PREFIX
from demi.core.locations import PREEMPTED, RUNS, WAITING
from demi.render.cause import find_cause
from demi.trace.deciding import DecidingStep
from demi.trace.locations import LOCATIONS, Location, SourceFiles, SourceLine, locations_in
from demi.trace.model import DECIDING, THREADS, TIME, Entry, Trace, as_stored, stored_in_footer
from demi.trace.threads import CAPTION, ThreadLine

LINES_MAX = 200
MEANWHILE_MAX = 3
_ASSIGNMENT = re.compile(r"[\]\w] [-+|]?= |\+\+|--")
SECONDS_MIN = 0.001  # Each system call takes a moment, which says nothing.
TEST = "the test"
_EVENTS = {"held": "pause", "resumes": "resume"}
_SAID = {"held": "HELD", "resumes": "resumes", "fails": "FAILS", "waits": "waits"}


def thread_trace(trace: Trace) -> Trace | None:
    """Return the lines of a test's threads as a trace, or None unless a thread was held at a line."""
    if not trace.header.target.startswith(TESTS_PREFIX) or trace.footer is None:
        return None
    deciding, violation = find_cause(trace).deciding, trace.violation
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
    node, frames = entries[first - 1].name.node, (lines[first - 1].frame,)
    sequel = tuple(_describe_meanwhile(lines, first))
    what = re.sub(r"before \S+:\d+ in [^,]+", "here", deciding.what, count=1)
    moved = DecidingStep(first, entries[first - 1].id, "held", what, node, frames, 0, sequel)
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
    remarks = [f"also uses {', '.join(line.shared)}"] if line.shared else []
    remarks += (
        [f"({plural(line.skipped, 'line')} left out before it)"]
        if line.skipped and step > 1
        else []
    )
    extra = {
        CAPTION: [label, frame.text, *remarks],
        LOCATIONS: as_stored([Location(RUNS, node, line.thread, (frame,))]),
    }
    time = {TIME: line.seconds} if line.seconds >= SECONDS_MIN else {}
    return Entry(f"ext:{_EVENTS.get(line.action, 'line')}({node})#{step}", extra=extra | time)


def _describe_meanwhile(lines: Sequence[ThreadLine], held: int) -> Iterator[str]:
    """Yield a sentence for a few lines during a hold that use what the held thread uses."""
    thread = lines[held - 1].thread
    during = takewhile(lambda one: one[1].thread != thread, enumerate(lines[held:], held + 1))
    sharing = [(step, line) for step, line in during if line.shared]
    writes_first = sorted(sharing, key=lambda one: not _ASSIGNMENT.search(one[1].frame.text))
    for step, line in sorted(writes_first[:MEANWHILE_MAX], key=lambda one: one[0]):
        place = f"{line.frame.function.rpartition('<locals>.')[2]}:{line.frame.line}"
        yield f"step {step}: {line.thread} runs {place}: {line.frame.text}"
