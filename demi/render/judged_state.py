"""Find a lead in the changes of the state that a violated invariant has read."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from demi.core.events import Kind
from demi.core.locations import CHANGES, RUNS, WORKLOAD_CLIENT
from demi.core.log_lines import kind_of_line
from demi.render.cells import brief
from demi.render.clusters.sequence import describe_step, telling_lines
from demi.render.sites import deciding_at, function_name, location_of, violating_step
from demi.render.timeline import LAST_LINE, UNKNOWN, Change, story_of
from demi.trace.clusters.sequence import SequenceRow, sequence_of
from demi.trace.deciding import DecidingStep
from demi.trace.model import Trace

FIELDS_MAX = 3
VALUE_MAX = 20
RESTARTS_MAX = 3
REPEATS_MIN = 5


def _judged_changes(trace: Trace) -> Iterator[tuple[int, list[str]]]:
    """Yield the steps that change what the invariant has read, the last first, each with those fields."""
    assert trace.violation is not None
    detail = trace.violation.detail
    words = set(re.findall(r"[\w.\-]+", detail.text[:2000])) - set(trace.header.nodes)

    def is_judged(node: str, name: str, value: object) -> bool:
        if detail.read:
            return f"{node}.{name}" in detail.read
        # Early traces do not say what was read, but their messages name it.
        return node in detail.nodes and (
            value in words if isinstance(value, str) else name in words
        )

    for step in range(violating_step(trace), 0, -1):
        entry = trace.entries[step - 1]
        node = entry.name.node
        changed = (item for item in entry.delta.items() if item[0] != LAST_LINE)
        fields = [name for name, value in changed if is_judged(node, name, value)]
        if fields and node != WORKLOAD_CLIENT:
            yield step, fields


def _describe_changes(changes: Sequence[Change]) -> str:
    """Return `term from 1 to 0, vote from n1 to ""`."""
    return ", ".join(
        f"{one.field} from {brief(one.old, VALUE_MAX, '...')} to {brief(one.new, VALUE_MAX, '...')}"
        for one in changes[:FIELDS_MAX]
    )


def find_last_change(trace: Trace) -> DecidingStep | None:
    """A step has been the last to change something that the invariant has read."""
    for step, fields in _judged_changes(trace):
        what = f"{describe_step(trace, step)}, which changes {', '.join(fields[:FIELDS_MAX])}"
        return deciding_at(
            trace, step, "state", what, location_of(trace.entries[step - 1], CHANGES)
        )
    return None


def _has_fallen(change: Change) -> bool:
    old = change.old
    new = change.new
    return type(old) is int and type(new) is int and new < old


def find_forgotten_state(trace: Trace) -> DecidingStep | None:
    """A restart that the minimizer has kept sets back a number which the invariant has read."""
    if not trace.header.parent or all(entry.name.kind != Kind.RESTART for entry in trace):
        return None
    story = story_of(trace)
    restarts: list[tuple[int, str]] = []
    for step, fields in _judged_changes(trace):
        name = trace.entries[step - 1].name
        changes = story.diff(step).changes if name.kind == Kind.RESTART else ()
        fallen = [one for one in changes if one.field in fields and _has_fallen(one)]
        if fallen:
            others = [one for one in changes if one not in fallen and one.old is not UNKNOWN]
            reset = _describe_changes([*fallen, *others])
            restarts.append((step, f"{name.node} restarts, which resets {reset}"))
    if not restarts:
        return None
    (step, what), *earlier = restarts[:RESTARTS_MAX]
    if (start := location_of(trace.entries[step - 1], RUNS)) is not None:
        what += f"; it starts in {function_name(start.frames[-1])}"
    prelude = tuple(f"step {number}: {text}" for number, text in reversed(earlier))
    last = find_last_change(trace)
    sequel = (f"{last.when}: {last.what}",) if last and last.step > step else ()
    found = deciding_at(trace, step, "forgotten", what, None)
    return replace(found, prelude=prelude, sequel=sequel)


def _describe_loops(
    trace: Trace, node: str, after: int, rows: Sequence[SequenceRow]
) -> Iterator[str]:
    """Yield a sentence for each line of some rows that a node keeps logging after a step."""
    own = (entry for entry in trace.entries[after:] if entry.name.node == node)
    counts = Counter(kind_of_line(line) for entry in own for line in entry.log)
    for row in rows:
        entry = trace.entries[row.step - 1]
        logged = (line for number, line in enumerate(entry.log) if number in row.lines)
        for line, text in zip(logged, telling_lines(trace, row), strict=True):
            count = counts.pop(kind_of_line(line), 0) if entry.name.node == node else 0
            if count >= REPEATS_MIN:
                yield f"step {row.step}: {node} logs `{text}`, {count} times from here on"


def find_last_progress(trace: Trace) -> DecidingStep | None:
    """A node hangs, and keeps logging one line since it has last made progress."""
    assert trace.violation is not None
    detail = trace.violation.detail
    sequence = sequence_of(trace)
    if sequence is None or not detail.is_hang:
        return None
    rows = [row for row in sequence.rows if trace.entries[row.step - 1].name.node in detail.nodes]
    for step, fields in _judged_changes(trace):
        node = trace.entries[step - 1].name.node
        if node not in detail.nodes:
            continue
        later = [row for row in rows if row.step > step]
        sequel = tuple(_describe_loops(trace, node, step, later))
        if not sequel:
            return None
        changes = [one for one in story_of(trace).diff(step).changes if one.field in fields]
        what = f"{node} makes its last progress, {_describe_changes(changes)}"
        logged = [line for row in rows if row.step == step for line in telling_lines(trace, row)]
        what += f", and logs `{logged[-1]}`" if logged else ""
        location = location_of(trace.entries[step - 1], CHANGES)
        return replace(
            deciding_at(trace, step, "stalled", what, location), sequel=sequel[:FIELDS_MAX]
        )
    return None
