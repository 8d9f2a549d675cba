"""Write a Markdown report of a run, for a ticket or a CI summary.

The report answers, in order: what is wrong, what the run looks like, how each node involved got there,
whether every step is needed, and how to reproduce it. A node's story consists of its own steps in the
causal past of the violation; nothing beyond happens-before is inferred. Text from the system under test
is put in code spans, so it cannot become markup, a mention or a link.
"""

from __future__ import annotations

import shlex
from collections import Counter
from collections.abc import Iterable, Sequence

from demi.core.formatting import plural
from demi.core.identity import TESTS_PREFIX
from demi.core.invariant import Severity
from demi.core.quoting import longest_fence, markdown, markup, visible_lines
from demi.export.steps import KNOWN_TEXT, ExportedStep, Source, reversals, steps
from demi.render.call_tree import call_rows
from demi.render.cause import explanation_lines, find_cause
from demi.render.cells import brief, clip, safe
from demi.render.clusters.chart.drawing import ChartDrawing
from demi.render.clusters.chart.model import Chart, chart_of
from demi.render.clusters.chart.story import format_story, format_with_chart
from demi.render.clusters.code_leads import explain_lead
from demi.render.clusters.sequence import describe_marks, describe_rows
from demi.render.headline import has_earned_place, list_needs_and_lead, state_violation
from demi.render.lanes import render
from demi.render.origin import describe_requests, is_race_of_tests, user_settings
from demi.render.outline import Outline, outline
from demi.trace.causality import Causality, members
from demi.trace.certificate import ONE_MINIMAL, minimality
from demi.trace.clusters.sequence import sequence_of
from demi.trace.model import Trace, original_text

CELLS = 100  # columns of the picture: what a ticket shows without scrolling

PICTURE_MAX = 40  # steps of the picture: one screen

STORY_ROWS = 20
PATH_STEPS_MAX = 12  # of one node; the last ones matter

STEPS_MAX = 200  # rows of the table; a longer trace wants minimizing, not reading

_NOUNS = {
    Severity.FAILURE: "violation",
    Severity.POSSIBLE: "possible violation",
    Severity.NOTE: "note",
    Severity.ACCEPTED: "accepted violation",
}


def report(sources: Sequence[Source], target: str = "") -> str:
    """Return the Markdown report for traces, with an overview if there are several.

    `target` is the value of `--target` in the commands that it shows.
    """
    told = []
    if len(sources) > 1:
        told.append(f"# {len(sources)} traces")
        told.append(_table(("trace", "target", "result", "events"), map(_row, sources)))
    for source in sources:
        told += _part(source, target)
    return visible_lines("\n\n".join(told) + "\n")


def summary(sources: Sequence[Source], target: str = "") -> str:
    """Return a Markdown summary for a CI job: one line per violation, with its picture folded below."""
    known = [
        f"known: {markdown(safe(source.trace.violation.group))}"
        for source in sources
        if source.trace.violation is not None and source.is_known
    ]
    bad = [one for one in sources if one.trace.violation is not None and not one.is_known]
    if not bad:
        text = f"demi: no {'new ' if known else ''}violation was recorded. This is not a proof.\n"
        return visible_lines(f"{text}\n{_items(known)}\n") if known else text
    counts = Counter(one.trace.violation.severity for one in bad if one.trace.violation)
    counted = [plural(counts[grade], noun) for grade, noun in _NOUNS.items() if counts[grade]]
    told = [f"### demi: {', '.join(counted)}"]
    for source in bad:
        trace = source.trace
        found = source.trace.violation
        assert found is not None  # they were chosen for it
        head = f"<b>{markup(found.group)}</b> in {markup(trace.header.target)}"
        if found.severity is not Severity.FAILURE:
            head = f"{found.severity.label} {head}"
        told += [
            f"<details><summary>{head}: {markup(safe(state_violation(trace, found)))},"
            f" {len(trace)} events</summary>",
            _code_fence(_picture(trace)),
            _code_fence(_commands(source, target), "console"),
            "</details>",
        ]
    told += [_items(known)] if known else []
    return visible_lines("\n\n".join(told) + "\n")


# ---- Markdown: blocks are texts, with one empty line between them


def _code_fence(text: str, language: str = "text") -> str:
    """Wrap text in a code fence that is longer than any run of backticks in it."""
    fence = "`" * max(3, longest_fence(text) + 1)
    return f"{fence}{language}\n{text}\n{fence}"


def _items(items: Iterable[str]) -> str:
    """Format items as a Markdown list."""
    return "\n".join([f"- {item}" for item in items])


def _table(head: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Format a header and rows as a Markdown table."""
    cells = [[cell.replace("|", "\\|") for cell in row] for row in rows]
    return "\n".join([f"| {' | '.join(line)} |" for line in [head, ["---"] * len(head), *cells]])


# ---- what is wrong


def _row(source: Source) -> Sequence[str]:
    """Return a trace's row in the overview table."""
    trace = source.trace
    system = markdown(trace.header.target)
    result = markdown(_result(trace))
    result += " (known)" if source.is_known else ""
    return markdown(source.name), system, result, str(len(trace))


def _result(trace: Trace) -> str:
    """Return a trace's violation fingerprint, or else its verdict."""
    if trace.violation is not None:
        return safe(trace.violation.fingerprint)
    return trace.footer.verdict.of_run if trace.footer else "interrupted"


def _part(source: Source, target: str) -> list[str]:
    """Return the paragraphs of the report on one trace."""
    trace = source.trace
    if (chart := chart_of(trace)) is not None:
        return _cluster_part(source, chart, target)
    order = Causality(trace)
    shown = steps(trace, order)
    return [
        f"# {markdown(trace.header.target)}: {markdown(_result(trace))}",
        *([KNOWN_TEXT] if source.is_known else []),
        *_violation_paragraphs(trace),
        *_cause(trace),
        _facts(trace),
        "## In one screen",
        _code_fence(_picture(trace)),
        *_calls(trace),
        *_causal_paths_section(trace, order, shown),
        *_races(trace),
        "## The steps",
        *_steps(shown, outline(trace)),
        *_certificate(trace, shown),
        "## Reproduce it",
        _code_fence(_commands(source, target), "console"),
    ]


def _cluster_part(source: Source, chart: Chart, target: str) -> list[str]:
    """Return the paragraphs on a cluster's run, whose thousands of steps would tell a reader nothing."""
    trace = source.trace
    found = source.trace.violation
    assert found is not None
    deciding = find_cause(trace).deciding
    facts = list_needs_and_lead(chart, deciding)
    if deciding is not None and deciding.label == "lead" and has_earned_place(deciding):
        facts.append(("why", explain_lead(trace, deciding)))
    facts.append(("id", found.fingerprint))
    facts += [("only if", found.detail.condition)] if found.detail.condition else []
    paragraphs = [
        f"# {markdown(trace.header.target)}: {markdown(safe(state_violation(trace, found)))}",
        *([KNOWN_TEXT] if source.is_known else []),
        _code_fence(_picture(trace)),
        _items(f"{label}: {markdown(safe(text))}" for label, text in facts),
    ]
    if (sequence := sequence_of(trace)) is not None:
        rows = [
            clip(safe(f"{step:>6} {first}"), CELLS, "…")
            for step, (first, *_) in describe_rows(trace, sequence).items()
        ]
        marks = _items(markdown(safe(line)) for line in describe_marks(trace, sequence))
        paragraphs += "## The causal sequence", _code_fence("\n".join(rows)), marks
    commands = _code_fence(_commands(source, target), "console")
    return [*paragraphs, "## Reproduce it", _facts(trace), commands]


def _violation_paragraphs(trace: Trace) -> list[str]:
    """Return the paragraphs that state the violation."""
    found = trace.violation
    if found is None:
        return ["The run shows no violation."]
    said = [
        f"{markdown(safe(found.detail.text, scan=2000))}, at step {found.step + 1} of {len(trace)}."
    ]
    before = original_text(trace.header, found)
    if before:
        said.append(f"Before minimization, the violation was: {markdown(safe(before, scan=2000))}.")
    return said


def _cause(trace: Trace) -> list[str]:
    """Return the explanation of the violation's cause as a code block, if there is one."""
    lines = [text for text, _ in explanation_lines(trace, CELLS)]
    return [_code_fence("\n".join(lines))] if lines else []


def _facts(trace: Trace) -> str:
    """Return the sentence with a run's size, network, timer policy and settings."""
    header = trace.header
    if is_race_of_tests(header):
        return f"{len(trace)} events. {markdown(describe_requests(header))}"
    text = (
        f"{len(trace)} events, {trace.externals} from outside, {len(header.nodes)} nodes; "
        f"network {markdown(header.network)}, timers {markdown(header.timers)}"
    )
    if header.target_version:
        text += f", release {markdown(header.target_version)}"
    for key, value in user_settings(header).items():
        text += f", {markdown(f'{safe(key)}={brief(value, 60)}')}"
    if header.parent:
        text += f"; minimized from {markdown(header.parent)} ({safe(minimality(trace))})"
    if any(":chunk#" in entry.id for entry in trace):
        text += ". An event labelled `chunk` is a single write in a protocol that demi does not recognize"
    return f"{text}."


def _picture(trace: Trace) -> str:
    """Return the lane drawing of a run, or of its end if it is long. A cluster gets its chart."""
    if (chart := chart_of(trace)) is not None:
        drawn = ChartDrawing(chart, CELLS).list_rows()
        rows = format_with_chart(chart, drawn, format_story(chart, CELLS, STORY_ROWS))
        return "\n".join(row.text for row in rows)
    long = len(trace) > PICTURE_MAX and trace.chosen is None  # else the outline is short
    first = len(trace) - PICTURE_MAX + 1 if long else None
    return "\n".join(line.rstrip() for line in render(trace, CELLS, first=first))


def _calls(trace: Trace) -> list[str]:
    """Return the section that shows which request caused which, if the trace has calls."""
    lines = [row.text for row in call_rows(trace, CELLS)]
    return ["## The calls", _code_fence("\n".join(lines))] if lines else []


# ---- how it came to it


def _causal_paths_section(trace: Trace, order: Causality, shown: list[ExportedStep]) -> list[str]:
    """Return the section with each involved node's steps that lead to the violation."""
    found = trace.violation
    if found is None or not shown:
        return []
    told = ["## How it happened"]
    ends: list[ExportedStep] = []
    for node in found.detail.nodes:
        own = [step for step in shown if step.node == node]
        if node not in order.nodes or not own:
            continue
        end = next((step for step in reversed(own) if step.changes), own[-1])
        past = {*members(order.past(end.number - 1)), end.number - 1}
        ends.append(end)
        told.append(f"### {markdown(node)}")
        path = [step for step in own if step.number - 1 in past]
        if earlier := len(path[:-PATH_STEPS_MAX]):
            told.append(f"After {plural(earlier, 'earlier step')}:")
        told.append(_items(_sentence(step, shown) for step in path[-PATH_STEPS_MAX:]))
    if len(ends) == 2:
        told.append(_describe_relation(order, ends[0], ends[1]))
    return told if len(told) > 1 else []


def _sentence(step: ExportedStep, shown: list[ExportedStep]) -> str:
    """Describe a step in a sentence, with its sender and its changes."""
    text = f"step {step.number}: {markdown(step.words)}"
    if step.sender and step.sent is not None:
        text += f", sent in step {step.sent + 1} ({markdown(shown[step.sent].words)})"
    return "; ".join([text, *_changes(step)])


def _changes(step: ExportedStep) -> list[str]:
    """Return a step's state changes and errors as Markdown."""
    return [markdown(text) for text in (*step.changes, step.trouble) if text]


def _describe_relation(order: Causality, subject_step: ExportedStep, other: ExportedStep) -> str:
    """Return a sentence on whether two steps are concurrent or causally ordered."""
    a, b = sorted((subject_step, other), key=lambda step: step.number)
    ends = f"Step {a.number} of {markdown(a.node)} and step {b.number} of {markdown(b.node)}"
    if order.concurrent(a.number - 1, b.number - 1):
        return f"{ends} are concurrent: neither could have influenced the other."
    if a.node == b.node:
        return f"{ends} follow each other on one node."
    return f"{ends}: the first could influence the second."


def _races(trace: Trace) -> list[str]:
    """Return the section on the races whose reversal avoids the violation, if the trace records any."""
    items = []
    for race in reversals(trace):
        gone = f"; {race.absent} of the events cannot happen then" if race.absent else ""
        order = f"{markdown(race.second)} before {markdown(race.first)} at {markdown(race.node)}"
        items.append(f"{order}: {markdown(race.result)}{gone}")
    return ["## What would have avoided it", _items(items)] if items else []


# ---- the steps


def _steps(shown: list[ExportedStep], lines: Outline) -> list[str]:
    """Return the table of steps, with notes on those that are left out."""
    if lines.sequence:
        told = [
            (str(step.number), markdown(step.id), markdown(step.note))
            for step in shown
            if step.note
        ]
        marks = "\n".join(f"- {markdown(line)}" for line in lines.legend)
        size = f"The causal sequence of these {len(shown)} steps has {lines.sequence}."
        return [size, _table(("step", "event", "what happens"), told), marks]
    hidden = max(0, len(shown) - STEPS_MAX)
    repeated = lines.repeated
    shortened = repeated or lines.connections
    rows = [
        (
            f"{step.number}{' VIOLATED' if step.violates else ''}",
            markdown(step.id),
            markdown(step.payload),
            markdown(repeated[step.number])
            if step.number in repeated
            else "; ".join(_changes(step)),
        )
        for step in shown[hidden:]
        if not shortened or step.number in lines.steps
    ]
    note = [f"{hidden} earlier steps are left out."] if hidden else []
    note += ["Steps that only open or end a connection are left out."] * lines.connections
    return [*note, _table(("step", "event", "content", "what changed"), rows)]


def _certificate(trace: Trace, shown: list[ExportedStep]) -> list[str]:
    """Return the section that says what happens without each event of a minimized trace, or [] if the
    trace does not record that.
    """
    told = [markdown(step.why) for step in shown[-STEPS_MAX:] if step.why]
    if not told:
        return []
    sure = minimality(trace) == ONE_MINIMAL
    head = (
        "The run was replayed without each event in turn:"
        if sure
        else "What happens without one event:"
    )
    return ["## Why each event is needed", head, _items(told)]


def _commands(source: Source, target: str) -> str:
    """Return the commands that view, replay, minimize and export a trace."""
    name = shlex.quote(safe(source.name))
    recorded = source.trace.header.target
    target = target or (recorded if recorded.startswith(TESTS_PREFIX) else "")
    words = f" --target {shlex.quote(safe(target))}" if target else ""
    lines = [f"demi view {name}", f"demi replay {name}{words}"]
    is_reduced = source.trace.header.parent or recorded.startswith(TESTS_PREFIX)
    if not is_reduced and source.trace.violation is not None:
        lines.append(f"demi minimize {name}{words}")
    lines.append(f"demi export {name} --to html -o trace.html")
    return "\n".join(f"$ {line}" for line in lines)
