"""Find the steps at which a long run of a cluster takes a turn.

A minimized run of real servers still has thousands of heartbeats, and the deliveries that decide it are
mostly in the default order. Two signs mark them without any knowledge of the protocol:

- A node logs a kind of line that is rare in the run.
- A message tells its receiver a new value of a field that seldom changes, such as a term or a leader.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from demi.core.events import Kind
from demi.core.locations import WORKLOAD_CLIENT
from demi.core.log_lines import NUMBERS, kind_of_line
from demi.machine.tcp import ACCEPTED, CONNECT, RESET
from demi.render.clusters.value_story import (
    cited_values,
    find_writer,
    has_value_story,
    summarize_story,
)
from demi.render.timeline import STREAM_ENDS
from demi.trace.model import Entry, Trace

RARE_COUNT = 3
"""Each line of a kind is shown if its node logs at most so many. Of other kinds, only the first is."""
MAX_FIELD_CHANGES = 4
MIN_FIELD_MESSAGES = 20
"""A field seldom changes if a node gets it in so many messages, with at most so many changes."""
MAX_NOTES = 70
MAX_NOTES_BESIDE_STORY = 24
ENDING_SHARE = 0.9
"""A frequent line that still appears after this share of the run is shown again there."""
MAX_VALUE_LENGTH = 24

_CONNECTION_LABELS = CONNECT, ACCEPTED, RESET, *STREAM_ENDS
_DATE_AND_HOUR = re.compile(
    r"^(?:\[\d+\] )?\W?\d{4}[-/]\d\d[-/]\d\d[T ]\d\d:(\d\d:\d\d(?:[.,]\d{1,3})?)\S*"
)


class Note(NamedTuple):
    """A description of something notable at a step, such as a rare log line, which makes the step worth
    showing.
    """

    step: int
    text: str
    frequency: int
    """How common such notes are in the run. The most common ones are dropped first."""


def find_turning_points(trace: Trace, first_fault: int) -> dict[int, list[str]]:
    """Find the notable steps of a run, such as rare log lines and changed message fields. Return their
    descriptions by step number, counted from 1.

    Args:
        trace: A run with a violation.
        first_fault: The step of its first input or fault. What is frequent before it is routine.
    """
    has_story = bool(summarize_story(trace)) or has_value_story(trace)
    notes = [note for note in _note_new_values(trace.entries) if note.step >= first_fault]
    if has_story:
        # The node that logs the value first is the workload's client, whose other lines are routine.
        writer = f"{find_writer(trace) or WORKLOAD_CLIENT}: "
        logged = _note_log_lines(trace.entries, first_fault, cited_values(trace))
        # That connections break and come back is told by the faults themselves.
        logged = [
            note
            for note in logged
            if not (note.frequency and note.text.startswith(writer))
            and trace.entries[note.step - 1].name.label not in _CONNECTION_LABELS
        ]
        notes += [note for note in logged if note.step >= first_fault or not note.frequency]
        most = MAX_NOTES_BESIDE_STORY
    else:
        notes += _note_log_lines(trace.entries, first_fault, cited_values(trace))
        most = MAX_NOTES
    kept = set(sorted(notes, key=lambda note: (note.frequency, -note.step))[:most])
    lines: defaultdict[int, list[str]] = defaultdict(list)
    for note in notes:
        if note in kept:
            lines[note.step].append(note.text)
    return dict(sorted(lines.items()))


def _note_log_lines(entries: Sequence[Entry], first_fault: int, cited: set[str]) -> list[Note]:
    """Return the rare lines, the first of each frequent kind, and those that the violation cites."""
    lines = [
        (step, (entry.name.node, kind_of_line(line)), line)
        for step, entry in enumerate(entries, 1)
        if entry.name.kind != Kind.RESTART  # What a server prints when it starts is no news.
        for line in entry.log
    ]
    counts = Counter(kind for _, kind, _ in lines)
    totals = Counter(kind[1] for _, kind, _ in lines)
    last_steps = {kind: step for step, kind, _ in lines}
    seen: set[tuple[str, str]] = set()
    notes = []
    for step, kind, line in lines:
        text = f"{kind[0]}: " + _DATE_AND_HOUR.sub(r"\1", line.strip())
        count = counts[kind]
        if not cited.isdisjoint(NUMBERS.findall(line)):
            notes.append(Note(step, text, 0))
        elif count <= RARE_COUNT:
            notes.append(Note(step, text, totals[kind[1]] * (1 if step >= first_fault else 2)))
        elif step >= first_fault:
            # What only one node logs is telling however often it does. What all log is routine.
            is_own = totals[kind[1]] == count
            frequency = RARE_COUNT if is_own else totals[kind[1]]
            if kind not in seen:
                notes.append(Note(step, f"{text}  ({count} such lines)", frequency))
            elif step == last_steps[kind] and step > ENDING_SHARE * len(entries) and is_own:
                notes.append(Note(step, f"{text}  (the last of {count})", 1))
            seen.add(kind)
    return notes


def _note_new_values(entries: Sequence[Entry]) -> list[Note]:
    """Return a note for each delivery in which a rarely changing message field differs from the value
    that the receiver last got.
    """
    heard: dict[tuple[str, str], object] = {}
    counts = Counter[tuple[str, str]]()
    changes: list[tuple[int, tuple[str, str], str]] = []
    for step, entry in enumerate(entries, 1):
        if entry.name.kind != Kind.DELIVER or entry.fell:
            continue
        for field, value in _read_fields(entry.msg):
            key = entry.name.node, field
            counts[key] += 1
            if heard.setdefault(key, value) != value:
                changes.append((step, key, f"{field} {value} (before: {heard[key]})"))
                heard[key] = value
    change_counts = Counter(key for _, key, _ in changes)
    news: defaultdict[int, list[str]] = defaultdict(list)
    for step, key, text in changes:
        if change_counts[key] <= MAX_FIELD_CHANGES and counts[key] >= MIN_FIELD_MESSAGES:
            news[step].append(text)
    return [
        Note(step, f"{entries[step - 1].name.node} hears {', '.join(texts)}", 1)
        for step, texts in news.items()
    ]


def _read_fields(message: object) -> Iterator[tuple[str, object]]:
    """Yield the short, non-empty fields of a message that is a mapping or a list of mappings."""
    for part in message if isinstance(message, list) else [message]:
        for field, value in part.items() if isinstance(part, Mapping) else ():
            is_scalar = isinstance(value, bool | int | str)
            # Zero and "" mostly stand for a field that this kind of message does not use.
            if is_scalar and (value or value is False) and len(str(value)) <= MAX_VALUE_LENGTH:
                yield str(field), value
