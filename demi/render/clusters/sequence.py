"""Put the causal sequence of a minimized run into words."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import groupby
from pathlib import PurePosixPath

from demi.core.events import Kind
from demi.core.formatting import plural
from demi.core.locations import SENT, WORKLOAD_CLIENT
from demi.core.log_lines import without_prefix
from demi.faults.kinds import Role
from demi.faults.recognize import kind_of_entry
from demi.faults.sentences import describe
from demi.render.client_story import describe_fault, describe_message
from demi.render.clusters.chart.model import Chart, chart_of, name_position
from demi.render.clusters.chart.story import Rank, tell_story
from demi.render.clusters.value_story import cited_values
from demi.render.payloads import summarize_binary
from demi.render.sites import bare_place, location_of
from demi.trace.clusters.sequence import CausalSequence, Evidence, SequenceRow, sequence_of
from demi.trace.locations import SourceLine, bare_function
from demi.trace.message_details import content_of, list_undelivered
from demi.trace.message_names import message_name
from demi.trace.model import Entry, Trace

MARKS: dict[Evidence, str] = {
    "needed": "!",
    "deciding": "*",
    "delicate": "~",
    "common": "=",
    "untested": "?",
}
STORY_MARK = " "
"""A row that only the story has claims nothing about its step."""
MAX_CONTENT_CHARACTERS = 70
MAX_LINE_CHARACTERS = 160
MAX_MESSAGES = 2


def describe_size(sequence: CausalSequence) -> str:
    """Return `12 rows, 7 of them tested`."""
    return f"{plural(len(sequence.rows), 'row')}, {sequence.tested} of them tested"


def list_marks(sequence: CausalSequence) -> list[str]:
    """Return each mark that the rows of a sequence have, with its meaning."""
    runs = sequence.failing_runs
    meanings: dict[Evidence, str] = {
        "needed": "tested: the failure needs this input or fault",
        "deciding": "tested: passes if the node is frozen before this step, fails if after it",
        "delicate": "like *, but the briefest delay passes too, so it may be chance",
        "common": f"not tested: occurs in all {runs} failing runs" if runs > 1 else "not tested",
        "untested": "an input or fault that was not shown to be needed",
    }
    used = {row.evidence for row in sequence.rows}
    return [f"{MARKS[name]} {meaning}" for name, meaning in meanings.items() if name in used]


def describe_marks(trace: Trace, sequence: CausalSequence) -> list[str]:
    """Return what the marks of a sequence mean, and the limits of its experiments."""
    lines = list_marks(sequence)
    if sequence.untested:
        lines.append(sequence.untested)
    lines += sequence.code_limits
    if not trace.externals:
        lines.append("the failure needs no fault, so also check the target's own operations")
    elif trace.has_replaced_faults:
        lines.append(
            "faults were replaced by simpler ones, so the original run may have another cause"
        )
    return lines


def rank_decisive_rows(trace: Trace, sequence: CausalSequence) -> list[int]:
    """Return the steps of a sequence with code, the most decisive first. Return none without code."""
    leads = [lead.step for lead in (*sequence.waits, *sequence.leads)]
    faults = {row.step for row in sequence.rows if trace.entries[row.step - 1].is_external}
    kinds = ((step, kind_of_entry(trace.entries[step - 1])) for step in faults)
    repairs = {step for step, kind in kinds if kind is not None and kind.role is Role.REPAIR}

    def rank(row: SequenceRow) -> tuple[bool, bool, bool, bool, int]:
        # The row of a fault says when it ends.
        begins_fault = row.step in faults and row.step - 1 not in faults and row.step not in repairs
        is_tested = row.evidence == "deciding"
        return (
            row.step == leads[0],
            begins_fault,
            is_tested,
            row.step in leads,
            -abs(row.step - leads[0]),
        )

    return [row.step for row in sorted(sequence.rows, key=rank, reverse=True)] if leads else []


def describe_step(trace: Trace, step: int) -> str:
    """Say in a sentence what happens in a step."""
    entry = trace.entries[step - 1]
    if entry.is_external:
        return _describe_external(trace, step)
    sequence = sequence_of(trace)
    rows = (row for row in (sequence.rows if sequence else ()) if row.step == step)
    for line in (line for row in rows for line in telling_lines(trace, row)):
        return f"{_describe_trigger(entry)}, and logs: {line}"
    return _describe_event(trace, step)


def describe_rows(
    trace: Trace, sequence: CausalSequence, with_times: bool = True
) -> dict[int, list[str]]:
    """Return the lines of each row by its step. The first begins with the row's mark and time."""
    has_times = with_times and any(row.seconds for row in sequence.rows)
    chart = chart_of(trace)
    described = {}
    for row in sequence.rows:
        first, *others = _describe(trace, row)
        if row.code:  # It comes first, so that a narrow view keeps it.
            first = f"[{bare_place(row.code[0].frames[0])}] {first}"
        elif place := _locate_response(trace.entries[row.step - 1]):
            first += f" [{place}]"
        seconds = chart.times[row.step] if chart else row.seconds
        time = f" {seconds:.1f}s" if has_times else ""
        described[row.step] = [f"{MARKS[row.evidence]}{time} {first}", *(f"  {o}" for o in others)]
    return described


def describe_story_rows(chart: Chart, with_times: bool = True) -> dict[int, list[str]]:
    """Return the rows of a chart's causal sequence together with those of its story."""
    trace = chart.trace
    sequence = sequence_of(chart.trace)
    described = describe_rows(trace, sequence, with_times) if sequence else {}
    rows = {row.step: row for row in sequence.rows} if sequence else {}
    # The lanes draw messages as arrows.
    story = (event for event in tell_story(chart) if event.rank is not Rank.MESSAGE)
    for step, events in groupby(story, lambda event: event.step):
        ranked = sorted(events, key=lambda event: event.rank)
        first, *others = [line.strip() for event in ranked for line in (event.text, *event.more)]
        row = rows.get(step)
        if row is not None and row.code and not trace.entries[step - 1].is_external:
            first += f" [{bare_place(row.code[0].frames[0])}]"
        elif place := _locate_response(trace.entries[step - 1]):
            first += f" [{place}]"
        time = f" {chart.times[step]:.1f}s" if with_times else ""
        mark = MARKS[row.evidence] if row else STORY_MARK
        described[step] = [f"{mark}{time} {first}", *(f"  {line}" for line in others)]
    return described


def _locate_response(entry: Entry) -> str:
    frame = find_responding_frame(entry)
    return f"{PurePosixPath(frame.file).name}:{frame.line}" if frame else ""


def find_responding_frame(entry: Entry) -> SourceLine | None:
    """Return the project's line that has sent what a client gets in a step."""
    sender = location_of(entry, SENT) if entry.name.node == WORKLOAD_CLIENT else None
    own = [
        frame for frame in (sender.frames if sender else ()) if frame.line and not frame.external
    ]
    named = [frame for frame in own if bare_function(frame) == message_name(entry)]
    return next(iter(named or own), None)


def _describe(trace: Trace, row: SequenceRow) -> Iterator[str]:
    entry = trace.entries[row.step - 1]
    node = entry.name.node
    if entry.is_external:
        yield _describe_external(trace, row.step)
        return
    lines = [line for number, line in enumerate(entry.log) if number in row.lines]
    if row.evidence != "common" or not lines:
        yield _describe_event(trace, row.step)
        if not (lines or row.code):
            lines = [*entry.log[:1]]
    for line in lines:
        repeats = f" ({row.repeats} times from here on)" if row.repeats else ""
        yield f"{node}: {_shorten(_text_of(line, trace), MAX_LINE_CHARACTERS)}{repeats}"


def telling_lines(trace: Trace, row: SequenceRow) -> list[str]:
    """Return the lines of a step's log for which its row was chosen."""
    log = trace.entries[row.step - 1].log
    lines = (line for number, line in enumerate(log) if number in row.lines)
    return [_shorten(_text_of(line, trace), MAX_LINE_CHARACTERS) for line in lines]


def _text_of(line: str, trace: Trace) -> str:
    """Return a log line without its time and level, unless a cited value would go with them."""
    text = without_prefix(line).strip()
    loses_value = any(value in line and value not in text for value in cited_values(trace))
    return line.strip() if loses_value else text


def _describe_external(trace: Trace, step: int) -> str:
    entry = trace.entries[step - 1]
    name = entry.name
    word = name.label or name.kind.name.lower()
    if (kind := kind_of_entry(entry)) is not None and kind.role is Role.REPAIR:
        return describe(kind, entry.external())
    arguments = _summarize(entry.msg)
    return (
        describe_fault(trace.entries, step, name_position(chart_of(trace)))
        or f"{word}({', '.join(name.nodes)}) {arguments}".strip()
    )


def _describe_trigger(entry: Entry) -> str:
    name = entry.name
    if name.kind != Kind.DELIVER:
        return f"a timer of {name.node} fires"
    content = _summarize(content_of(entry), name.label)
    label = message_name(entry)
    what = f"{label} ({content})" if content and content != name.label else label
    return f"{name.node} gets {what} from {name.peer}"


def _describe_event(trace: Trace, step: int) -> str:
    entry = trace.entries[step - 1]
    text = _describe_trigger(entry)
    named = {
        later.id: f"{message_name(later)} to {later.name.node}"
        for later in (*list_undelivered(entry), *trace.entries[step:])
        if later.cause == entry.id and message_name(later) != later.name.label
    }
    sent = [*dict.fromkeys(named.get(one) or describe_message(one) for one in entry.out)][
        :MAX_MESSAGES
    ]
    return f"{text}; it sends {', '.join(sent)}" if sent else text


def _summarize(message: object, label: str = "") -> str:
    """Return the start of a text, or the fields of a structured message that are set.

    Binary data says nothing to a reader, and neither does a field that repeats the address in the label.
    """
    address = label.partition(" ")[2]
    parts = [part for part in (message if isinstance(message, list) else [message]) if part]
    fields = {
        str(field): value
        for part in parts
        if isinstance(part, Mapping)
        for field, value in part.items()
        if value and isinstance(value, int | float | str)
    }
    # Numbers come first, since terms and indices say more than addresses do.
    ordered = sorted(fields.items(), key=lambda item: isinstance(item[1], str))
    telling = (
        f"{field}={value}"
        for field, value in ordered
        if summarize_binary(value) is value and not (address and address in str(value).split())
    )
    text = " ".join(telling if fields else (str(summarize_binary(part)) for part in parts))
    return _shorten(" ".join(text.split()), MAX_CONTENT_CHARACTERS)


def _shorten(text: str, characters: int) -> str:
    return text if len(text) <= characters else f"{text[: characters - 3]}..."
