"""Write the text above and below the lanes: what ran, how it ended, and which values matter.

A field matters if the violation's message contains its name or its value as a word. A target may also
have drawn its system at the violation. That drawing is stored in the trace and is escaped like any other
text from it.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterable, Sequence

from demi.core.events import EventName, Kind
from demi.core.invariant import Violation, as_columns
from demi.render.cause import cause_lines, find_cause, outcome_lines
from demi.render.cells import Glyphs, Row, brief, clip, clip_row, safe, styled_row, width
from demi.render.clusters.chart.drawing import ChartDrawing
from demi.render.clusters.chart.model import chart_of, name_position
from demi.render.clusters.chart.story import format_story, format_with_chart
from demi.render.clusters.value_story import has_value_story
from demi.render.headline import list_needs_and_lead, state_outcome, state_violation
from demi.render.network import DRAWING
from demi.render.origin import describe_requests, is_race_of_tests, user_settings
from demi.render.timeline import ObservedState, StepDiff, story_of
from demi.trace.model import MINIMIZED, RECORDING, Entry, Trace, original_text

LINES_MAX = 40
TWICE = " twice, in steps "
_PLAIN = str.maketrans("─│▶◀▲▼✖↻●○·╳", "-|><^vX@*o.x")


def drawing(trace: Trace) -> list[str]:
    """Return the lines of the target's drawing, if the trace has one."""
    found = trace.footer.extra.get(DRAWING) if trace.footer is not None else None
    lines = found[:LINES_MAX] if isinstance(found, list) else []
    return [safe(line) if isinstance(line, str) else "" for line in lines]


def drawing_rows(trace: Trace, cells: int, glyphs: Glyphs, plain: bool, indent: str) -> list[Row]:
    """Return the drawing as rows, after an empty one."""
    rows = [Row("")]
    for line in drawing(trace):
        shown = safe(line.translate(_PLAIN), plain) if plain else line
        whole = clip(indent + shown, cells, glyphs.more).rstrip()
        rows.append(styled_row(whole, "dim"))
    return rows if len(rows) > 1 else []


INDENT = "  "
VERDICT_MAX = 2000  # characters of a violation's text; invariants write one line


def heading(
    trace: Trace,
    cells: int,
    glyphs: Glyphs,
    plain: bool,
    shown: tuple[int, int],
    outlined: str = "",
) -> list[Row]:
    """Return the rows that say what ran, with which settings, and the violation with its cause.

    `shown` is the first and the last step that the view shows, and `outlined` says what it hides between
    them.
    """
    header = trace.header
    steps = len(trace)
    dot = separator = f" {glyphs.dot} "
    facts = [
        f"{header.target} {header.target_version}".strip(),
        _pluralize(len(header.nodes), "node"),
    ]
    if RECORDING in header.extra:
        facts.append(f"recorded by another tool ({header.extra[RECORDING]})")
    elif is_race_of_tests(header):
        facts = describe_requests(header).split(" ")
        separator = " "
    else:
        facts += [
            f"network {header.network}{' lossy' if header.lossy else ''}",
            f"timers {header.timers}",
            f"seed {header.seed}"
            if header.strategy == MINIMIZED
            else f"strategy {header.strategy or 'unknown'}, seed {header.seed}",
        ]
    size = [
        _pluralize(steps, "event"),
        _pluralize(trace.externals, "input or fault", "inputs or faults"),
        *([f"minimized from {header.parent}"] if header.parent else []),
        *([outlined, "--from 1 shows all"] if outlined else []),
        *([] if shown == (1, steps) or not steps else [f"showing {shown[0]} to {shown[1]}"]),
    ]
    settings = [
        key if value is True else f"{key}={brief(value, 20, glyphs.more, plain)}"
        for key, value in user_settings(header).items()
        if value not in (False, None, "")
    ]
    lines = _wrap_parts([safe(fact, plain) for fact in facts], separator, cells, glyphs, "head")
    if settings:
        shown_settings = [
            "with " + safe(settings[0], plain),
            *(safe(s, plain) for s in settings[1:]),
        ]
        lines += _wrap_parts(shown_settings, "  ", cells, glyphs, "dim")
    if header.weights:
        weights = [f"{safe(name, plain)} {weight:.2g}" for name, weight in header.weights.items()]
        lines += _wrap_parts(["weights " + weights[0], *weights[1:]], "  ", cells, glyphs, "dim")
    lines += _wrap_parts([safe(fact, plain) for fact in size], dot, cells, glyphs, "dim")
    if trace.violation is not None:
        lines += _wrap_parts([_verdict(trace, plain)], "", cells, glyphs, "bad")
        lines += _cause_rows(trace, cells, glyphs, plain)
    return [*lines, Row("")]


def _cause_rows(trace: Trace, cells: int, glyphs: Glyphs, plain: bool) -> list[Row]:
    """Return the violation's text and its cause in the source, if the trace shows one."""
    if trace.violation is not None and (chart := chart_of(trace)) is not None:
        words = safe(state_violation(trace, trace.violation), plain, VERDICT_MAX).split(" ")
        drawn = format_with_chart(
            chart,
            ChartDrawing(chart, cells, plain).list_rows(),
            format_story(chart, cells, LINES_MAX, plain),
        )
        rows = _wrap_parts(words, " ", cells, glyphs, "", INDENT)
        rows += [clip_row(row, cells, glyphs.more) for row in drawn]
        for label, text in list_needs_and_lead(chart, find_cause(trace).deciding):
            rows.append(styled_row(clip(f"{label:10}{safe(text, plain)}", cells, glyphs.more)))
        return rows
    cause = cause_lines(trace, plain)
    if trace.violation is None or not (cause or has_value_story(trace)):
        return []
    if not any(site.statement for site in find_cause(trace).sites):
        cause = [*((line, "") for line in describe_node_histories(trace, plain)), *cause]
    words = safe(trace.violation.detail.text, plain).split(" ")
    rows = _wrap_parts(words, " ", cells, glyphs, "", INDENT)
    outcome = outcome_lines(trace.violation, cells - len(INDENT))
    rows += [styled_row(INDENT + safe(line, plain), "") for line in outcome]
    for text, style in cause:
        indent = INDENT + " " * (len(text) - len(text.lstrip(" ")))
        first, *rest = _wrap_parts(text.lstrip(" ").split(" "), " ", cells, glyphs, style, indent)
        more = " ".join(row.text.lstrip() for row in rest)
        continued = clip(f"{indent}{INDENT}{more}", cells, glyphs.more).rstrip()
        rows += [first, styled_row(continued, style)] if more else [first]
    return rows


def ending(
    trace: Trace, cells: int, glyphs: Glyphs, plain: bool, stories: Iterable[str] = ()
) -> list[Row]:
    """Return the closing rows of a rendered trace, which state its verdict. A violation is shown in full,
    followed by the explanatory lines in `stories`.
    """
    violation = trace.violation
    if violation is None:
        words = safe(state_outcome(trace), plain).split()
        return [Row(""), *_wrap_parts(words, " ", cells, glyphs, "head" if trace.footer else "bad")]
    text = state_violation(trace, violation) if chart_of(trace) else violation.detail.text
    words = safe(text, plain, VERDICT_MAX).split(" ")
    before = safe(original_text(trace.header, violation), plain, VERDICT_MAX)
    rows = (
        () if not chart_of(trace) and cause_lines(trace, plain) else violation.detail.rows
    )  # else the heading has them
    other = f"before minimizing: {before}".split(" ") if before else []
    condition = safe(violation.detail.condition, plain, VERDICT_MAX)
    assumed = f"only if {condition}".split(" ") if condition else []
    return [
        Row(""),
        *_wrap_parts([_verdict(trace, plain)], "", cells, glyphs, "bad"),
        *_wrap_parts(words, " ", cells, glyphs, "", INDENT),
        *_wrap_parts(assumed, " ", cells, glyphs, "", INDENT),
        *_wrap_parts(other, " ", cells, glyphs, "dim", INDENT),
        *[styled_row(INDENT + safe(row, plain), "") for row in as_columns(rows, cells - 2)],
        *drawing_rows(trace, cells, glyphs, plain, INDENT),
        *[
            row
            for line in stories
            for row in _wrap_parts(line.split(" "), " ", cells, glyphs, "dim", INDENT)
        ],
    ]


def _verdict(trace: Trace, plain: bool) -> str:
    """Return the line that names the violation and its step."""
    violation = trace.violation
    assert violation is not None
    where = (
        f"at {name_position(chart_of(trace))} {violation.step + 1}"
        if len(trace)
        else "while starting"
    )
    return f"{violation.severity.label} {safe(violation.group, plain)} {where}"


def _pluralize(count: int, singular: str, many: str = "") -> str:
    """Return a count with its noun in the singular or the plural."""
    return f"{count} {singular if count == 1 else many or singular + 's'}"


def _wrap_parts(
    parts: Iterable[str], between: str, cells: int, glyphs: Glyphs, style: str, indent: str = ""
) -> list[Row]:
    """Join parts with `between` and wrap them into rows. A single part that is too long is clipped."""
    lines: list[str] = []
    for part in parts:
        longer = f"{lines[-1]}{between}{part}" if lines else ""
        if lines and width(longer) <= cells:
            lines[-1] = longer
        else:
            lines.append(clip(indent + part, cells, glyphs.more))
    return [styled_row(line.rstrip(), style) for line in lines]


WORD = re.compile(r"[\w.\-]+")
WORDS_SCANNED = 2000  # characters of a violation's text that are searched for values
STORY_STEPS_MAX = 100_000  # beyond, a picture on paper has lost its reader anyway
FIELDS_MAX = 3  # values said of a node
OTHER_NODES_MAX = 2  # nodes that are explained although the violation does not name them

Look = Callable[[int], tuple[Entry, EventName, StepDiff]]
"""Returns the entry, the parsed name and the changes of a step, counted from 1."""


def mentioned_values(found: Violation, seen: ObservedState, plain: bool = False) -> list[str]:
    """Return the values of a node that the violation's text mentions, such as `leader` and `term 2`."""
    return [
        _format_field(field, seen.fields[field], plain) for field in mentioned_fields(found, seen)
    ]


def mentioned_fields(found: Violation, seen: ObservedState) -> list[str]:
    """Return the fields of a node that the violation's text mentions by name or by value.

    A name of several words, such as `port 3`, must appear whole, since its value `down` says too little.
    Such a field counts only if it has changed, because an input may affect more nodes than its step
    records.
    """
    message = found.detail.text[:WORDS_SCANNED]
    words = set(WORD.findall(message)) - set(found.detail.nodes)
    fields = []
    for name, value in seen.fields.items():
        text = isinstance(value, str) and value in words and " " not in name
        number = name in words and isinstance(value, (bool, int, float))
        whole = " " in name and re.search(rf"\b{re.escape(name)}\b", message)
        if text or number or (whole and seen.since.get(name)):
            fields.append(name)
    return sorted(fields, key=lambda field: not isinstance(seen.fields[field], str))[:FIELDS_MAX]


def _format_field(field: str, value: object, plain: bool) -> str:
    """Format a state field briefly. A string value usually stands without the field's name."""
    said = brief(value, 16, "~" if plain else "…", plain)
    alone = isinstance(value, str) and " " not in field
    return said if alone else f"{safe(field[:16], plain)} {said}"


def describe_node_history(
    found: Violation, node: str, seen: ObservedState, look: Look, plain: bool = False
) -> list[str]:
    """Return lines that say how a node came to the values that a violation is about.

    These are the values that its text mentions or its invariant has read. The lines name the step that
    set the last of them, and say if its message was a duplicate or disagrees with them. `seen` is the
    node's state after the violating step.
    """
    read = [
        field
        for field, value in seen.fields.items()
        if f"{node}.{field}" in found.detail.read
        and seen.since.get(field)
        and isinstance(value, (str, int, float))
    ]
    fields = [*dict.fromkeys([*mentioned_fields(found, seen), *read])][:FIELDS_MAX]
    fields.sort(key=lambda field: not isinstance(seen.fields[field], str))
    since = max((seen.since.get(field, 0) for field in fields), default=0)
    values = ", ".join(_format_field(field, seen.fields[field], plain) for field in fields)
    if not since:
        return [f"{node}: {values}"] if values else []
    entry, name, diff = look(since)
    if all(" " in field for field in fields):  # of a part that an input may have changed unseen
        return [f"{node}: {values}, seen at step {since}, {safe(entry.id, plain)}"]
    trigger = _describe_trigger(entry, name, plain)
    # A message with another term or version than its receiver's is often the stale one.
    message = entry.msg if name.kind == Kind.DELIVER and isinstance(entry.msg, dict) else {}
    differing = [
        _format_field(field, message[field], plain)
        for field in fields
        if type(message.get(field)) is type(seen.fields[field]) is int
        and message[field] != seen.fields[field]
    ]
    trigger += f", which has {', '.join(differing)}" if differing else ""
    lines = [f"{node}: {values} since step {since}, {trigger}"]
    # Where the protocol is unknown, equal messages are mostly routine acknowledgements.
    if diff.repeats and name.label != "chunk":
        taken = f"{safe(name.label, plain)} from {name.peer}"
        lines.append(f"{node} took {taken}{TWICE}{diff.repeats} and {since}")
    return lines


def nodes_to_explain(found: Violation, names: Sequence[str]) -> list[str]:
    """Return the nodes of a violation and, if its text names none, a few that its invariant has read."""
    nodes = [*found.detail.nodes]
    if set(names).isdisjoint(WORD.findall(found.detail.text[:WORDS_SCANNED])):
        # The invariant has looked closest at the nodes of which it has read the most fields.
        counts = Counter(field.rpartition(".")[0] for field in found.detail.read)
        most = max(counts.values(), default=0)
        others = [node for node, count in counts.items() if count == most and node not in nodes]
        nodes += others if len(others) <= OTHER_NODES_MAX else []
    return [node for node in nodes if node in names]


def describe_node_histories(trace: Trace, plain: bool = False) -> list[str]:
    """Return `describe_node_history` for each node in a violation, unless the trace is very long."""
    found = trace.violation
    if found is None or len(trace) > STORY_STEPS_MAX:
        return []
    known = story_of(trace)
    return [
        line
        for node in nodes_to_explain(found, trace.header.nodes)
        for line in describe_node_history(
            found, node, known.node_state_after(node, len(trace)), known.read_step, plain
        )
    ]


def _describe_trigger(entry: Entry, name: EventName, plain: bool) -> str:
    """Name the event that set a value, as in `by Vote#2 from n1`."""
    if name.kind == Kind.DELIVER:
        return f"by {safe(name.label, plain)}#{name.nth} from {name.peer}"
    return f"by {safe(entry.id, plain)}"


def list_repeated_messages(trace: Trace) -> list[str]:
    """Return the lines of `describe_node_histories` that say that a node has taken a message twice."""
    return [line for line in describe_node_histories(trace) if TWICE in line]
