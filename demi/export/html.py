"""Export a run, or two side by side, as a self-contained HTML page.

The page has a row per event and a lane per node, and shows the causes of the selected event and the
state after it. Its script draws only the visible rows, so 100,000 events scroll smoothly. Without
scripts it shows the drawing of `demi view --plain`.

The page loads nothing: its content security policy forbids that, and all text from the system under
test is escaped. `page_data.py` builds the data, and the scripts in `page/` draw it.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from demi import __version__
from demi.core.clusters.guarantees import SHARED_CAUSES
from demi.core.quoting import markup
from demi.export.chart_svg import draw_chart
from demi.export.page_data import DIFFERS, SIGNS, Data, lines, one_run, reversed_races, two_runs
from demi.export.page_source import network_data, source_data
from demi.export.steps import (
    ExportedStep,
    Source,
    legend,
    picture,
    reversals,
    steps,
    title,
)
from demi.render.cells import safe
from demi.render.clusters.sequence import list_marks
from demi.render.differences import describe_experiment
from demi.render.explanation import Explanation, Sentence
from demi.render.fact_rows import TEXT_MAX, align_table
from demi.render.facts import Fact, Form, Priority
from demi.render.origin import describe_run, list_settings
from demi.trace.certificate import minimality
from demi.trace.clusters.sequence import sequence_of
from demi.trace.model import Trace

PICTURE_MAX = 400  # events of the drawing for readers without scripts
RACES_MAX = 20  # between two runs; the first ones lead to the others
MARKUP = {ord(character): f"\\u{ord(character):04x}" for character in "<&"}
PAGE = Path(__file__).with_name("page")
_STEPS = re.compile(r"\b(?:steps?|event) \d+(?: and \d+)?")
_LEGEND = (
    ("deliver", "●", "message delivered"),
    ("timer", "▲", "timer"),
    ("input", "◆", "input"),
    ("fault", "■", "fault, start or restart"),
    ("fault", "┆", "node down, or link cut"),
    ("bad", "●", "violation"),
    ("bad", "★", "deciding step"),
)
_THREADS_LEGEND = (
    ("deliver", "●", "line that a thread runs"),
    ("fault", "■", "thread is held, or resumes"),
    *_LEGEND[-2:],
)


def write(source: Source) -> str:
    """Return the HTML page for one run."""
    explanation = source.explain()
    trace = explanation.trace
    shown = steps(trace)
    chart = explanation.chart
    symbols = _THREADS_LEGEND if explanation.shows_threads else _LEGEND
    return _page(
        {
            "TITLE": markup(title(source)),
            "HEAD": _format_verdict(explanation) + _describe(explanation, source, has_links=True),
            "TIMES": draw_chart(chart) if chart else "",
            "PICTURE": markup(picture(source), lines=True) if len(trace) <= PICTURE_MAX else "",
            "LEGEND": _legend(symbols) + _explain_marks(trace),
            "MORE": _guarantees(source)
            + _deciding_races_section(trace)
            + ("" if trace is not source.trace else _certificate(source, shown)),
        },
        one_run(explanation, shown)
        | source_data(explanation, source.masker, source.homes)
        | network_data(explanation)
        | {"isThreads": trace is not source.trace},
    )


class Experiment(NamedTuple):
    """How the second of two runs was made: with another event in place of a step."""

    step: int
    absent: int
    """The number of recorded events that could not happen then."""


def compare(left: Source, right: Source, experiment: Experiment | None = None) -> str:
    """Return the HTML page that compares two runs. That of an experiment begins with its outcome."""
    traces = (left.trace, right.trace)
    first = Explanation(left.trace)
    second = Explanation(right.trace)
    runs = one_run(first, steps(left.trace)), one_run(second, steps(right.trace))
    data = two_runs(traces, runs, experiment.step if experiment else 0)
    marks = "".join(
        f'<span class="differs {kind}">{SIGNS[kind]} {text}</span>'
        for kind, text in DIFFERS.items()
    )
    if experiment is None:
        head = _warn_of_other_target(traces)
        head += _fold_run("First run", first, left) + _fold_run("Second run", second, right)
    else:  # Only the outcome has a verdict in sight, so that the original's is not taken for it.
        style = "outcome" if second.violation is None else "verdict"
        ending = "No violation" if second.violation is None else second.verdict
        outcome = _quote(describe_experiment(ending, experiment.absent), has_links=False)
        head = f'<p class="{style}">{outcome}</p>'
        head += _fold_run("First run, as it was recorded", first, left, has_verdict=False)
        head += _fold_run("Second run, the experiment", second, right, has_verdict=False)
    return _page(
        {
            "TITLE": markup(right.name if experiment else f"{left.name} and {right.name}"),
            "HEAD": head,
            "TIMES": "",
            "PICTURE": "",
            "LEGEND": marks + (_explain_marks(*traces) if data["notes"] else ""),
            "MORE": _races(traces),
        },
        data | {"runs": [safe(left.name), safe(right.name)]},
    )


def _fold_run(
    which: str, explanation: Explanation, source: Source, *, has_verdict: bool = True
) -> str:
    """Return the description of one of two runs, folded, so that both are in sight."""
    verdict = _format_verdict(explanation)
    description = _describe(explanation, source, has_links=False)
    heading = f"{which}: {markup(source.name)}"
    if not has_verdict:
        return f'<details class="run"><summary>{heading}</summary>{verdict}{description}</details>'
    fold = f'<details class="run"><summary>Its description</summary>{description}</details>'
    return f"<h2>{heading}</h2>{verdict}{fold}"


def _explain_marks(*traces: Trace) -> str:
    """Return the part of the legend for the marks with which the rows of a cluster begin."""
    sequences = filter(None, map(sequence_of, traces))
    lines = (line for sequence in sequences for line in list_marks(sequence))
    return "".join(f"<span>{markup(safe(line))}</span>" for line in dict.fromkeys(lines))


def _warn_of_other_target(traces: tuple[Trace, Trace]) -> str:
    first, second = (markup(safe(trace.header.target)) for trace in traces)
    if first == second:
        return ""
    return (
        f'<p class="warning">These are runs of different targets, {first} and {second}.'
        " Events with the same name may have nothing in common.</p>"
    )


def _page(parts: Mapping[str, str], data: Data) -> str:
    """Fill the page template with already escaped `parts`, the styles, the script and the data."""
    scripts = "diagram.js", "search.js", "details.js", "navigation.js"
    files = {"STYLE": ("colours.css", "style.css"), "SCRIPT": scripts}
    whole = {
        **parts,
        **{
            key: "".join((PAGE / name).read_text("utf-8") for name in names)
            for key, names in files.items()
        },
        "DATA": _script(data),
        "VERSION": markup(__version__),
    }
    page = (PAGE / "page.html").read_text("utf-8")
    return re.sub(r"@@([A-Z]+)@@", lambda match: whole[match[1]], page)


def _quote(text: str, has_links: bool) -> str:
    """Return a text as HTML, in which each step that it names leads to its event."""

    def link_numbers(found: re.Match[str]) -> str:
        return re.sub(r"\d+", r'<a href="#step=\g<0>">\g<0></a>', found[0])

    quoted = markup(safe(text, scan=TEXT_MAX))
    return _STEPS.sub(link_numbers, quoted) if has_links else quoted


def _format_facts(facts: Sequence[Fact], has_links: bool) -> str:
    rows = []
    for fact in align_table(facts, cells=0):
        style = fact.style if fact.form is Form.PROSE else f"{fact.style} fixed"
        label = markup(safe(fact.label.strip()))
        rows.append(f'<dt>{label}</dt><dd class="{style}">{_quote(fact.text, has_links)}</dd>')
    return f'<dl class="summary">{"".join(rows)}</dl>' if rows else ""


def _format_sentence(sentence: Sentence, has_links: bool) -> str:
    # In the story of a cluster, the word "step" counts its sentences.
    text = "<br>".join(_quote(line, has_links and not sentence.time) for line in sentence.lines)
    style = ' class="is-bad"' if sentence.is_failure else ""
    if not sentence.time:
        return f"<li>{text}</li>"
    row = f"<time>{sentence.time}</time><span{style}>{text}</span>"
    return f'<li><a href="#step={sentence.step}">{row}</a></li>' if has_links else f"<li>{row}</li>"


def _format_verdict(explanation: Explanation) -> str:
    is_bad = explanation.violation is not None or explanation.trace.footer is None
    style = "verdict" if is_bad else "outcome"
    return f'<p class="{style}">{_quote(explanation.verdict, has_links=False)}</p>'


def _describe(explanation: Explanation, source: Source, *, has_links: bool) -> str:
    """Return the HTML for a run's story and its facts, with the details and what was run folded."""
    trace = source.trace
    violation = trace.violation
    story = "".join(_format_sentence(one, has_links) for one in explanation.story)
    facts = [fact for fact in explanation.facts if fact.priority < Priority.DETAIL]
    details = _format_facts(explanation.list_details(), has_links)
    notes = (
        *legend(trace),
        " · ".join(describe_run(trace.header)),
        ", ".join(list_settings(trace.header)),
    )
    name = markup(safe(violation.fingerprint)) if violation else "What was run"
    return "".join(
        [
            f'<ol class="story">{story}</ol>' if story else "",
            _format_facts(facts, has_links),
            f'<details class="facts"><summary>{name}</summary>{details}',
            "<br>".join(_quote(note, has_links=False) for note in notes if note),
            "</details>",
        ]
    )


def _guarantees(source: Source) -> str:
    """Return the HTML section with the table of the search that has shown this finding, or ""."""
    if not source.guarantees:
        return ""
    rows = _format_facts([Fact(row.title, row.describe()) for row in source.guarantees], False)
    return (
        f"<section><h2>Guarantees</h2>{rows}"
        f'<p class="facts">This is finding {source.finding}. {SHARED_CAUSES}</p></section>'
    )


def _legend(symbols: Sequence[tuple[str, str, str]]) -> str:
    """Return the HTML legend of the event symbols."""
    return "".join(
        f'<span><b style="color:var(--{name})">{mark}</b> {text}</span>'
        for name, mark, text in symbols
    )


def _section(head: str, items: list[str]) -> str:
    """Return an HTML section with a heading and a list, or "" if there are no items."""
    rows = "".join(f"<li>{item}</li>" for item in items)
    return f"<section><h2>{head}</h2><ul>{rows}</ul></section>" if items else ""


def _deciding_races_section(trace: Trace) -> str:
    """Return the HTML section that lists the races whose reversal avoids the violation."""
    return _section(
        "What would have avoided it", [markup(race.sentence) for race in reversals(trace)]
    )


def _races(traces: tuple[Trace, Trace]) -> str:
    """Return the HTML section that lists the events that swap order in the second run."""
    found = reversed_races(traces)
    items = [
        f"at {markup(race.node)}, <code>{markup(race.second)}</code> comes before "
        f"<code>{markup(race.first)}</code>"
        for race in found[:RACES_MAX]
    ]
    more = [f"and {len(found) - RACES_MAX} more"] if len(found) > RACES_MAX else []
    return _section("What happens in the other order in the second run", [*items, *more])


def _certificate(source: Source, shown: list[ExportedStep]) -> str:
    """Return the HTML section that says why each event of a minimized run is needed."""
    rows = [
        f'<tr><td><a href="#step={step.number}">{step.number}</a></td><td>{markup(step.words)}</td>'
        f"<td>{markup(step.why)}</td></tr>"
        for step in shown
        if step.why
    ]
    head = "<section><h2>Why each event is needed</h2>"
    if not rows:
        told = (
            "This trace does not say why each event is needed; <code>demi minimize</code> adds"
            " that."
        )
        return f"{head}<p>{told}</p></section>"
    told = f"{markup(minimality(source.trace))}: the run was replayed without each event in turn."
    return f"{head}<p>{told}</p><table><tbody>{''.join(rows)}</tbody></table></section>"


def _script(data: Data) -> str:
    """Encode the page's data as ASCII-only JSON lines that cannot close their script element.

    Browsers parse ASCII twice as fast, which matters for long runs.
    """
    text = b"\n".join(lines(data)).decode()
    escaped = {
        character
        for character in set(text)
        if not (character.isascii() and character.isprintable())
    } - {"\n"}
    hidden = {ord(character): json.dumps(character)[1:-1] for character in escaped}
    return text.translate(hidden | MARKUP)
