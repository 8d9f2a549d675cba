"""Export a run, or two side by side, as a self-contained HTML page.

The page has a row per event and a lane per node, and shows the causes of the selected event and the
state after it. Its script draws only the visible rows, so 100,000 events scroll smoothly. Without
scripts it shows the drawing of `demi view --plain`.

The page loads nothing: its content security policy forbids that, and all text from the system under
test is escaped. `page_data.py` builds the data, and `page/script.js` draws it.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from pathlib import Path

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
from demi.render.explanation import Explanation, Sentence
from demi.render.fact_rows import TEXT_MAX, align_table
from demi.render.facts import Fact, Form, Priority
from demi.render.origin import describe_run, list_settings
from demi.trace.certificate import minimality
from demi.trace.model import Trace

PICTURE_MAX = 400  # events of the drawing for readers without scripts
RACES_MAX = 20  # between two runs; the first ones lead to the others
MARKUP = {ord(character): f"\\u{ord(character):04x}" for character in "<&"}
PAGE = Path(__file__).with_name("page")
_STEPS = re.compile(r"\bsteps? \d+(?: and \d+)?")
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
    return _page(
        {
            "TITLE": markup(title(source)),
            "HEAD": _head(explanation, source, has_links=True),
            "TIMES": draw_chart(chart) if chart else "",
            "PICTURE": markup(picture(source), lines=True) if len(trace) <= PICTURE_MAX else "",
            "LEGEND": _legend(_LEGEND if trace is source.trace else _THREADS_LEGEND),
            "MORE": _guarantees(source)
            + _deciding_races_section(trace)
            + ("" if trace is not source.trace else _certificate(source, shown)),
        },
        one_run(explanation, shown)
        | source_data(explanation, source.masker)
        | network_data(explanation)
        | {"isThreads": trace is not source.trace},
    )


def compare(left: Source, right: Source) -> str:
    """Return the HTML page that compares two runs."""
    traces = (left.trace, right.trace)
    first = Explanation(left.trace)
    second = Explanation(right.trace)
    runs = one_run(first, steps(left.trace)), one_run(second, steps(right.trace))
    marks = "".join(
        f'<span class="differs {kind}">{SIGNS[kind]} {text}</span>'
        for kind, text in DIFFERS.items()
    )
    head = "".join(
        f"<h2>{which} run: {markup(source.name)}</h2>{_head(told, source, has_links=False)}"
        for which, told, source in (("First", first, left), ("Second", second, right))
    )
    return _page(
        {
            "TITLE": markup(f"{left.name} and {right.name}"),
            "HEAD": _warn_of_other_target(traces) + head,
            "TIMES": "",
            "PICTURE": "",
            "LEGEND": marks,
            "MORE": _races(traces),
        },
        two_runs(traces, runs) | {"runs": [safe(left.name), safe(right.name)]},
    )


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
    files = {"STYLE": ("colours.css", "style.css"), "SCRIPT": ("script.js",)}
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


def _head(explanation: Explanation, source: Source, *, has_links: bool) -> str:
    """Return the HTML for a run's verdict, its story and its cause, with what was run folded."""
    trace = source.trace
    violation = trace.violation
    style = "verdict" if violation or trace.footer is None else "outcome"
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
            f'<p class="{style}">{_quote(explanation.verdict, has_links=False)}</p>',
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
