"""Draw a run as an SVG picture: its space-time diagram, or a thumbnail of that."""

from __future__ import annotations

from demi.core.events import Kind
from demi.core.quoting import markup
from demi.export.chart_svg import draw_chart
from demi.export.steps import ExportedStep, Source, lanes, steps, telling_steps
from demi.render.clusters.chart.model import chart_of
from demi.trace.model import Trace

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
