"""Draw the chart of a cluster's run as SVG. Each mark links to its step."""

from __future__ import annotations

from collections.abc import Iterator

from demi.core.clusters.client_lines import OK
from demi.core.quoting import markup
from demi.render.cells import clip, safe
from demi.render.clusters.chart.drawing import list_ticks
from demi.render.clusters.chart.model import Chart, Span, State

WIDTH = 720
LEFT = 78
RIGHT = 20
TOP = 20
LANE = 36
BAR = 16
CHARACTER_WIDTH = 6.5
MAX_TICKS = 10
_SIGNS = {OK: "•", "unknown": "?", "fails": "x"}
_STYLE = """<style>
.timechart { font: 11px system-ui, sans-serif; }
.timechart text { font: inherit; fill: var(--soft, #59636e); }
.timechart .server { font-weight: 700; font-size: 13px; fill: var(--ink, #1b1f24); }
.timechart line { stroke: var(--line, #c9d0d8); }
.timechart rect { fill: var(--fault, #8250df); }
.timechart .leads rect, .timechart .used rect { fill: var(--deliver, #0b5cad); }
.timechart .paused rect { fill: var(--timer, #8a5a00); }
.timechart .down rect { fill: var(--soft, #59636e); }
.timechart .action rect, .timechart .input rect, .timechart .ok text { fill: var(--input, #1a7f37); }
.timechart rect + text, .timechart circle + text { fill: var(--paper, #fff); font-weight: 700; }
.timechart circle { fill: var(--bad, #c4231a); }
.timechart a { stroke: none; }
.timechart a:hover, .timechart a:focus { opacity: 0.7; }
</style>"""


class _Picture:
    def __init__(self, chart: Chart) -> None:
        self._chart = chart
        self._start, self._end = chart.window
        self._tops = {server: TOP + index * LANE for index, server in enumerate(chart.servers)}
        self.bottom = TOP + len(chart.servers) * LANE

    def _x(self, seconds: float) -> int:
        share = (seconds - self._start) / (self._end - self._start)
        return LEFT + round(max(0.0, min(share, 1.0)) * (WIDTH - LEFT - RIGHT))

    def _link(self, step: int, kind: str, text: str, shapes: str) -> str:
        said = markup(f"{self._chart.times[step]:.1f} s: {safe(text)}")
        return (
            f'<a class="{kind}" href="#step={step}" tabindex="-1"><title>{said}</title>{shapes}</a>'
        )

    def draw_axes(self) -> Iterator[str]:
        for tick in list_ticks(self._start, self._end, MAX_TICKS):
            x = self._x(tick)
            yield f'<line x1="{x}" y1="{TOP - 5}" x2="{x}" y2="{self.bottom}" opacity="0.5"/>'
            yield f'<text x="{x}" y="11" text-anchor="middle">{tick:g} s</text>'
        for server, top in self._tops.items():
            y = top + BAR // 2
            yield f'<text class="server" y="{y + 4}">{markup(clip(safe(server), 10, "…"))}</text>'
            yield f'<line x1="{LEFT}" y1="{y}" x2="{WIDTH - RIGHT}" y2="{y}"/>'
        legend = (
            "below each server, its clients: • ok, ? unknown, x fails; "
            if self._chart.operations
            else ""
        )
        legend += "! the failure" if self._chart.terms else "! the failure; no leader known"
        yield f'<text x="{LEFT}" y="{self.bottom + 13}">{legend}</text>'

    def draw_spans(self) -> Iterator[str]:
        for span in self._chart.list_spans():
            if span.end >= self._start and span.start <= self._end:
                yield self._link(
                    span.step, span.state.name.lower(), span.text, self._draw_bar(span)
                )

    def _draw_bar(self, span: Span) -> str:
        x = self._x(span.start)
        top = self._tops[span.node]
        length = max(3, self._x(span.end) - x)
        # A server can lead during such a fault, so the bar of its term stays visible around it.
        inset = 3 if span.state in (State.CUT, State.DISTURBED) else 0
        bar = (
            f'<rect x="{x}" y="{top + inset}" width="{length}" height="{BAR - 2 * inset}" rx="2"/>'
        )
        word = span.state.value[: int((length - 3) / CHARACTER_WIDTH)]
        return f'{bar}<text x="{x + 3}" y="{top + 12}">{word}</text>'

    def draw_results(self) -> Iterator[str]:
        chart = self._chart
        visible = {
            (one.server, self._x(chart.times[one.step]) // 6): one
            for one in sorted(chart.operations, key=lambda one: one.status == OK)
            if self._start <= chart.times[one.step] <= self._end and one.server in self._tops
        }
        for one in visible.values():
            x = self._x(chart.times[one.step])
            y = self._tops[one.server] + BAR + 12
            sign = f'<text x="{x}" y="{y}" text-anchor="middle">{_SIGNS[one.status]}</text>'
            yield self._link(
                one.step, one.status, f"{one.text} {one.status} {one.response[:100]}", sign
            )
        heights = [self._tops[server] + BAR // 2 for server in chart.failing_servers]
        if chart.wrong is not None:
            heights = [self._tops.get(chart.wrong.operation.server, TOP) + BAR + 8]
        x = self._x(chart.times[chart.failing_step])
        for y in heights:
            mark = f'<circle cx="{x}" cy="{y}" r="8"/><text x="{x}" y="{y + 4}" text-anchor="middle">!</text>'
            yield self._link(chart.failing_step, "wrong", "the failure shows", mark)


def draw_chart(chart: Chart, *, is_document: bool = False) -> str:
    """Return an `svg` element for a page, or a document of its own."""
    picture = _Picture(chart)
    namespace = ' xmlns="http://www.w3.org/2000/svg"' if is_document else ""
    head = (
        f'<svg class="timechart" viewBox="0 0 {WIDTH} {picture.bottom + 18}"{namespace}'
        ' role="group" aria-label="Leaders, faults and operations over time">'
    )
    shapes = *picture.draw_axes(), *picture.draw_spans(), *picture.draw_results()
    return "\n".join([head, _STYLE, *shapes, "</svg>"])
