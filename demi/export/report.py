"""Write a Markdown report of a run, for a ticket or a CI summary.

The report has the description of the finding, the steps of the run, whether every step is needed, and how
to reproduce it. Text from the system under test is put in code spans, so it cannot become markup, a
mention or a link.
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
from demi.render.cells import Row, clip, safe
from demi.render.clusters.sequence import describe_marks, describe_rows
from demi.render.explanation import Explanation
from demi.render.fact_rows import TEXT_MAX, format_facts
from demi.render.facts import Fact
from demi.render.lanes import draw_steps
from demi.render.origin import (
    describe_run,
    list_settings,
)
from demi.render.outline import Outline, outline
from demi.render.summary import describe_in_rows
from demi.trace.certificate import ONE_MINIMAL, minimality
from demi.trace.clusters.sequence import sequence_of
from demi.trace.model import Trace

CELLS = 100  # columns of the picture: what a ticket shows without scrolling

PICTURE_MAX = 40  # steps of the picture: one screen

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
        explanation = source.explain()
        head = f"<b>{markup(found.group)}</b> in {markup(trace.header.target)}"
        if found.severity is not Severity.FAILURE:
            head = f"{explanation.grade} {head}"
        told += [
            f"<details><summary>{head}: {markup(safe(explanation.headline))},"
            f" {len(trace)} events</summary>",
            _describe(explanation),
            *([] if explanation.chart else [_picture(explanation, trace)]),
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
    explanation = source.explain()
    headline = markdown(safe(explanation.headline, scan=TEXT_MAX))
    paragraphs = [f"# {markdown(trace.header.target)}: {headline}"]
    paragraphs += [KNOWN_TEXT] if source.is_known else []
    if (violation := explanation.violation) is not None:
        details = [*explanation.list_details(), Fact("id", violation.fingerprint)]
        paragraphs.append(_describe(explanation))
        paragraphs += "## Details", _code_fence(_join_rows(format_facts(details, CELLS, False)))
    if explanation.chart is not None:  # Its thousands of steps would tell a reader nothing.
        paragraphs += _list_causal_sequence(trace)
    else:
        shown = steps(trace)
        paragraphs += (
            "## In one screen",
            _picture(explanation, trace),
            *_calls(trace),
            *_races(trace),
        )
        paragraphs += "## The steps", *_steps(shown, outline(trace)), *_certificate(trace, shown)
    commands = _code_fence(_commands(source, target), "console")
    return [*paragraphs, "## Reproduce it", _facts(trace), commands]


def _join_rows(rows: Iterable[Row]) -> str:
    return "\n".join(row.text.rstrip() for row in rows)


def _describe(explanation: Explanation) -> str:
    """Return the description of a violation as a code block."""
    return _code_fence(_join_rows(describe_in_rows(explanation, CELLS)))


def _list_causal_sequence(trace: Trace) -> list[str]:
    if (sequence := sequence_of(trace)) is None:
        return []
    rows = [
        clip(safe(f"{step:>6} {first}"), CELLS, "…")
        for step, (first, *_) in describe_rows(trace, sequence).items()
    ]
    marks = _items(markdown(safe(line)) for line in describe_marks(trace, sequence))
    return ["## The events that matter", _code_fence("\n".join(rows)), marks]


def _facts(trace: Trace) -> str:
    """Return the sentence with a run's size, its target and its settings."""
    header = trace.header
    phrases = [
        markdown(safe(one, scan=TEXT_MAX))
        for one in (*describe_run(header), *list_settings(header))
    ]
    text = f"{len(trace)} events, {trace.externals} from outside; {', '.join(phrases)}"
    if header.parent:
        text += f"; minimized from {markdown(header.parent)} ({safe(minimality(trace))})"
    if any(":chunk#" in entry.id for entry in trace):
        text += ". An event labelled `chunk` is a single write in a protocol that demi does not recognize"
    return f"{text}."


def _picture(explanation: Explanation, trace: Trace) -> str:
    """Return the lane drawing of a run as a code block, or that of its end if it is long."""
    is_long = (
        len(explanation.trace) > PICTURE_MAX and trace.chosen is None
    )  # else the outline is short
    first = len(explanation.trace) - PICTURE_MAX + 1 if is_long else None
    return _code_fence(_join_rows(draw_steps(explanation, CELLS, first=first).rows))


def _calls(trace: Trace) -> list[str]:
    """Return the section that shows which request caused which, if the trace has calls."""
    lines = [row.text for row in call_rows(trace, CELLS)]
    return ["## The calls", _code_fence("\n".join(lines))] if lines else []


def _changes(step: ExportedStep) -> list[str]:
    """Return a step's state changes and errors as Markdown."""
    return [markdown(text) for text in (*step.changes, step.trouble) if text]


def _races(trace: Trace) -> list[str]:
    """Return the section on the races whose reversal avoids the violation, if the trace records any."""
    items = [markdown(race.sentence) for race in reversals(trace)]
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
        size = f"Of these {len(shown)} steps, those that matter are shown: {lines.sequence}."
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
