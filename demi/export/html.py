"""Export a run, or two side by side, as a self-contained HTML page; or a run as an SVG picture.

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
from demi.core.events import Kind
from demi.core.formatting import plural
from demi.core.quoting import markup
from demi.export.chart_svg import draw_chart
from demi.export.page_data import DIFFERS, Data, lines, one_run, reversed_races, two_runs
from demi.export.page_source import network_data, source_data
from demi.export.steps import (
    ExportedStep,
    Source,
    lanes,
    legend,
    picture,
    reversals,
    steps,
    telling_steps,
    title,
    violation_line,
)
from demi.minimizer.certificate import minimality
from demi.render.cause import explanation_lines
from demi.render.cells import brief, safe
from demi.render.clusters.chart.model import Chart, chart_of
from demi.render.clusters.chart.story import Rank, shorten_story, tell_story
from demi.render.explanation import Explanation, Fact
from demi.render.origin import describe_requests, is_race_of_tests, user_settings
from demi.trace.model import Trace

STORY_ROWS = 10
PICTURE_MAX = 400  # events of the drawing for readers without scripts
CAUSE_WIDTH = 140  # characters of a row in the table of requests
RACES_MAX = 20  # between two runs; the first ones lead to the others
MARKUP = {ord(character): f"\\u{ord(character):04x}" for character in "<&"}
PAGE = Path(__file__).with_name("page")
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
    trace = source.drawn
    shown = steps(trace)
    explanation = Explanation(trace, source.trace)
    return _page(
        {
            "TITLE": markup(title(source)),
            "HEAD": _chart_head(explanation, explanation.chart)
            if explanation.chart
            else _head(source),
            "PICTURE": markup(picture(source), lines=True) if len(trace) <= PICTURE_MAX else "",
            "LEGEND": _legend(_LEGEND if trace is source.trace else _THREADS_LEGEND),
            "MORE": _guarantees(source)
            + _evidence(source)
            + _deciding_races_section(trace)
            + ("" if trace is not source.trace else _certificate(source, shown)),
        },
        one_run(trace, shown)
        | source_data(explanation, source.masker)
        | network_data(explanation)
        | {"isThreads": trace is not source.trace},
    )


def compare(left: Source, right: Source) -> str:
    """Return the HTML page that compares two runs of one target."""
    sources = (left, right)
    traces = (left.trace, right.trace)
    runs = one_run(left.trace, steps(left.trace)), one_run(right.trace, steps(right.trace))
    marks = "".join(f'<span class="differs {kind}">{text}</span>' for kind, text in DIFFERS.items())
    return _page(
        {
            "TITLE": markup(f"{left.name} and {right.name}"),
            "HEAD": "".join(
                f"<h2>{which} run: {markup(source.name)}</h2>{_head(source)}"
                for which, source in zip(("First", "Second"), sources, strict=True)
            ),
            "PICTURE": "",
            "LEGEND": _legend(_LEGEND) + marks,
            "MORE": _races(traces) + "".join(map(_evidence, sources)),
        },
        two_runs(traces, runs),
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


def _format_facts(listed: Sequence[Fact]) -> str:
    return "".join(
        f'<dt>{fact.label}</dt><dd class="{fact.style}">{markup(safe(fact.text))}</dd>'
        for fact in listed
    )


def _chart_head(explanation: Explanation, chart: Chart) -> str:
    """Return the HTML for a cluster's verdict, its chart and its story, with all else folded."""
    trace = chart.trace
    sentence, *summary = explanation.summary
    assert trace.violation is not None
    events, omission = shorten_story(tell_story(chart), STORY_ROWS)
    story = f"<dt></dt><dd>{omission}</dd>" if omission else ""
    for event in events:
        text = "<br>".join(markup(safe(line.strip())) for line in (event.text, *event.more))
        style = "is-bad" if event.rank is Rank.FAILURE else ""
        link = f'<a href="#step={event.step}">{chart.times[event.step]:.1f} s</a>'
        story += f'<dt>{link}</dt><dd class="{style}">{text}</dd>'
    notes = "<br>".join(map(markup, [*legend(trace), *facts(trace)]))
    return (
        f'<p class="verdict">{trace.violation.severity.label} {markup(safe(sentence.text))}</p>'
        f'<div class="story">{draw_chart(chart)}'
        f'<dl class="summary">{story}{_format_facts(summary)}</dl></div>'
        f'<details class="facts"><summary>{markup(safe(trace.violation.fingerprint))}</summary>'
        f'<dl class="summary">{_format_facts(explanation.evidence)}</dl>{notes}</details>'
    )


def _head(source: Source) -> str:
    """Return the HTML for a run's verdict, its cause, and what was run."""
    said = violation_line(source.trace)
    verdict = f'<p class="verdict">{markup(said)}</p>' if said else "<p>No violation.</p>"
    rows = _format_facts(Explanation(source.drawn, source.trace).summary[1:])
    verdict += f'<dl class="summary">{rows}</dl>' if rows else ""
    if marks := legend(source.trace):
        verdict += f'<p class="facts">{"<br>".join(map(markup, marks))}</p>'
    whole, settings = map(markup, facts(source.trace))
    if not settings and whole in rows:  # The requests of a race are its inputs.
        return verdict
    if not settings:
        return f'{verdict}<p class="facts">{whole}</p>'
    return f'{verdict}<details class="facts"><summary>{whole}</summary>{settings}</details>'


def _guarantees(source: Source) -> str:
    """Return the HTML section with the table of the search that has shown this finding, or ""."""
    if not source.guarantees:
        return ""
    rows = "".join(
        f"<dt>{markup(safe(row.title))}</dt><dd>{markup(safe(row.describe()))}</dd>"
        for row in source.guarantees
    )
    return (
        f'<section><h2>Guarantees</h2><dl class="summary">{rows}</dl>'
        f'<p class="facts">This is finding {source.finding}. {SHARED_CAUSES}</p></section>'
    )


def _evidence(source: Source) -> str:
    """Return the HTML section with all that the terminal says about the cause, or ""."""
    told = explanation_lines(source.trace, CAUSE_WIDTH, with_deciding=False)
    if source.drawn is not source.trace or not told:
        return ""
    text = "\n".join(markup(line) for line, _ in told)
    return f'<section><h2>Evidence</h2><pre class="cause">{text}</pre></section>'


def facts(trace: Trace) -> tuple[str, str]:
    """Return (a one-line description of what was run, its settings as text)."""
    header = trace.header
    if is_race_of_tests(header):
        return safe(describe_requests(header)), ""
    settings = ", ".join(f"{safe(k)}={brief(v, 40)}" for k, v in user_settings(header).items())
    return (
        f"{safe(header.target)} {safe(header.target_version)}".strip()
        + f" · {plural(len(header.nodes), 'node')} · network {safe(header.network)}"
        + f" · timers {safe(header.timers)}"
        + f" · {safe(header.strategy)}, seed {header.seed}"
    ), settings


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
        "What would have avoided it",
        [
            f"<code>{markup(race.second)}</code> before <code>{markup(race.first)}</code> at "
            f"{markup(race.node)}: {markup(race.result)}"
            for race in reversals(trace)
        ],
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


# ---- the picture


# pixels: a step down, a lane right, the margins
ROW = 26
LANE = 190
TOP = 46
LEFT = 60
MARK = 7  # pixels: radius of an event's mark
LABEL_MAX = 22  # characters beside a mark; the lane is not wider


def diagram(shown: list[ExportedStep], names: tuple[str, ...], trace: Trace) -> str:
    """Return a space-time diagram as an `svg` element, with one row per step."""
    column = {name: LEFT + index * LANE for index, name in enumerate(names)}
    row = {step.number: TOP + index * ROW + ROW // 2 for index, step in enumerate(shown)}
    width = LEFT + len(names) * LANE
    height = TOP + len(shown) * ROW + ROW
    guilty = trace.violation.detail.nodes if trace.violation else ()
    parts = [
        f'<svg id="diagram" viewBox="0 0 {width} {height}" width="{width}" height="{height}" '
        'role="img" aria-label="space-time diagram">'
    ]
    for name, x in column.items():
        bad = " guilty" if name in guilty else ""
        mark = "● " if name in guilty else ""
        parts.append(
            f'<line class="lane" x1="{x}" y1="{TOP - 8}" x2="{x}" y2="{height - 8}"/>'
            f'<text class="node{bad}" x="{x}" y="24">{mark}{markup(name)}</text>'
        )
    nodes = {step.number: step.node for step in shown}
    for step in shown:
        parts.append(_event(step, column, row, nodes))
    return "\n".join([*parts, "</svg>"])


def _event(
    step: ExportedStep, column: dict[str, int], row: dict[int, int], nodes: dict[int, str]
) -> str:
    """Return the SVG for one step: its number, mark, label, and the line of its message."""
    x = column[step.node]
    y = row[step.number]
    flight = ""
    if step.sender:
        sent = 0 if step.sent is None else step.sent + 1
        start = column[nodes.get(sent, step.sender)]  # a step may send in another node's name
        above = row.get(sent, TOP - 8 if sent and not step.note else y)
        lost = " lost" if step.trouble.startswith("lost:") else ""
        flight = f'<path class="flight{lost}" d="M{start} {above} L{x} {y}"/>'
    label = f"{step.note[:1]} {step.label or step.words}".strip()
    label = label if len(label) <= LABEL_MAX else label[: LABEL_MAX - 1] + "…"
    kind = "bad" if step.violates else step.kind.name.lower()
    says = f"{step.number}. {step.text}"
    return (
        f'<g class="event {kind}" data-step="{step.number}" tabindex="0" role="button" '
        f'aria-label="{markup(says)}"><title>{markup(says)}</title>{flight}'
        f'<text class="number" x="6" y="{y + 4}">{step.number}</text>{_mark(step, x, y)}'
        f'<text class="label" x="{x + 12}" y="{y + 4}">{markup(label)}</text></g>'
    )


def _mark(step: ExportedStep, x: int, y: int) -> str:
    """Return the SVG shape of a step; each kind has its own, so that colour is never the only cue."""
    if step.kind == Kind.DELIVER:
        return f'<circle class="mark" cx="{x}" cy="{y}" r="{MARK}"/>'
    if step.kind == Kind.TIMER:
        points = f"{x},{y - MARK} {x + MARK},{y + MARK} {x - MARK},{y + MARK}"
    elif step.kind == Kind.INJECT:
        points = f"{x},{y - MARK} {x + MARK},{y} {x},{y + MARK} {x - MARK},{y}"
    else:
        points = f"{x - MARK},{y - MARK} {x + MARK},{y - MARK} {x + MARK},{y + MARK} {x - MARK},{y + MARK}"
    return f'<polygon class="mark" points="{points}"/>'


SVG_MAX = 400  # a taller picture is shown by nothing; the last events matter
_STYLE = """<style>
svg { background: #fff; font-family: sans-serif; }
.lane { stroke: #c4cbd3; }
.node { font-weight: 700; text-anchor: middle; fill: #1b1f24; }
.guilty { fill: #b42318; }
.mark { fill: #fff; stroke: #1b1f24; stroke-width: 1.5; }
.label, .number { font: 11px monospace; fill: #1b1f24; }
.number { fill: #66707c; }
.flight { stroke: #66707c; fill: none; stroke-width: 1.2; }
.flight.lost { stroke-dasharray: 2 4; }
.bad .mark { stroke: #b42318; fill: #b42318; }
</style>"""


def write_svg(source: Source) -> str:
    """Return the last `SVG_MAX` events of a run as an SVG document."""
    shown = telling_steps(steps(source.drawn))[-SVG_MAX:]
    drawn = diagram(shown, lanes(source.drawn), source.drawn)
    head, rest = drawn.split(">", 1)
    return f'{head} xmlns="http://www.w3.org/2000/svg">\n{_STYLE}{rest}\n'


SMALL_MAX = 40  # events of a small drawing; the last ones matter
_SMALL = """<style>
svg { color: #59636e; --bad: #c4231a; }
@media (prefers-color-scheme: dark) { svg { color: #a3adb8; --bad: #ff8a7a; } }
line { stroke: currentColor; stroke-width: 1; } .lane { opacity: 0.4; } circle { fill: currentColor; }
.bad { fill: var(--bad); stroke: var(--bad); }
</style>"""


def write_small(trace: Trace) -> str:
    """Return a 120-pixel-wide SVG thumbnail of a run, or the chart of a cluster."""
    if (chart := chart_of(trace)) is not None:
        return draw_chart(chart, is_document=True)
    shown = steps(trace)[-SMALL_MAX:]
    names = lanes(trace)
    column = {
        name: 8 + round(104 * index / max(1, len(names) - 1)) for index, name in enumerate(names)
    }
    height = 4 * len(shown) + 8
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 120 {height}" width="120" height="{height}">',
        _SMALL,
        *(f'<line class="lane" x1="{x}" y1="0" x2="{x}" y2="{height}"/>' for x in column.values()),
    ]
    for index, step in enumerate(shown):
        x = column[step.node]
        y = 4 * index + 6
        bad = ' class="bad"' if step.violates else ""
        if step.sender in column and step.sender != step.node:
            parts.append(f'<line{bad} x1="{column[step.sender]}" y1="{y}" x2="{x}" y2="{y}"/>')
        parts.append(f'<circle{bad} cx="{x}" cy="{y}" r="{3 if bad else 1.7}"/>')
    return "\n".join([*parts, "</svg>"]) + "\n"
