"""Draw a chart as rows of text. Each meaning has a symbol of its own, so none depends on colour."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import count, groupby
from typing import NamedTuple

from demi.render.cells import Row, join_rows, safe, short_names, styled_row, width
from demi.render.clusters.chart.model import Chart, State

LABEL_CELLS = 10
MAX_CLIENT_ROWS = 3
"""With more servers, the results of all clients share one row."""
MAX_SERVER_ROWS = 9
MIN_TICK_CELLS = 9


class Symbol(NamedTuple):
    """What a cell shows."""

    unicode: str
    ascii: str
    meaning: str
    style: str = ""


_UP = Symbol("─", "-", "", "lane")
_BLANK = Symbol(" ", " ", "")
_STATES = {
    state: Symbol(unicode, plain, state.value, style)
    for state, unicode, plain, style in (
        (State.LEADS, "█", "#", "deliver"),
        (State.USED, "▓", "U", "deliver"),
        (State.DISTURBED, "░", ":", "fault"),
        (State.CUT, "~", "~", "fault"),
        (State.PAUSED, "▒", "z", "timer"),
        (State.DOWN, "✖", "X", "fault"),
        (State.ACTION, "◆", "*", "input"),
        (State.INPUT, "◇", "o", "input"),
    )
}
_LEADS_WITH_FAULT = Symbol("▚", "%", "leads with a fault", "deliver")
_RESULTS = {
    "unknown": Symbol("?", "?", "unknown", "timer"),
    "fails": Symbol("x", "x", "fails", "timer"),
    "ok": Symbol("·", ".", "ok", "input"),
}
"""A later one is drawn over an earlier one, so a cell says whether anything has succeeded."""
_WRONG = Symbol("!", "!", "wrong", "bad")


def list_ticks(start: float, end: float, most: int) -> list[float]:
    """Return at most about `most` round times within a period."""
    sizes = (digit * 10.0**power for power in count(-3) for digit in (1, 2, 5))
    size = next(size for size in sizes if size * max(1, most) >= end - start)
    ticks = (index * size for index in range(int(start / size), int(end / size) + 1))
    return [tick for tick in ticks if tick >= start]


class ChartDrawing:
    """A chart in a given width. With `plain`, it uses only ASCII."""

    def __init__(self, chart: Chart, cells: int, plain: bool = False) -> None:
        self._chart = chart
        self._plain = plain
        self._cells = cells
        self._columns = max(1, cells - LABEL_CELLS)
        self._start, self._end = chart.window
        self._lanes = self._paint_lanes()

    def column_of(self, seconds: float) -> int:
        """Return the column of a time, or the nearest one."""
        share = (seconds - self._start) / (self._end - self._start)
        return max(0, min(int(share * self._columns), self._columns - 1))

    def list_rows(self, cursor_step: int = 0) -> list[Row]:
        """Return the axis, the lanes and the legend. The axis marks `cursor_step`, unless that is 0."""
        lanes = [self._format_lane(label, symbols) for label, symbols in self._lanes]
        return [self._format_axis(cursor_step), *lanes, *self._format_legend()]

    def _choose_servers(self) -> list[str]:
        chart = self._chart
        involved = [*chart.failing_servers, *(span.node for span in reversed(chart.list_spans()))]
        chosen = [*dict.fromkeys([*involved, *chart.servers])][:MAX_SERVER_ROWS]
        return [server for server in chart.servers if server in chosen]

    def _paint_lanes(self) -> list[tuple[str, list[Symbol]]]:
        chart = self._chart
        servers = self._choose_servers()
        names = [safe(server, self._plain) for server in servers]
        labels = short_names(names, [LABEL_CELLS - 1] * len(names), "~")
        called = {operation.server for operation in chart.operations}
        lanes = []
        for server, label in zip(servers, labels, strict=True):
            lanes.append((label, self._paint_server(server)))
            if server in called and len(servers) <= MAX_CLIENT_ROWS:
                lanes.append((" client", self._paint_results([server])))
        if called and len(servers) > MAX_CLIENT_ROWS:
            lanes.append(("clients", self._paint_results(chart.servers)))
        return lanes

    def _paint_server(self, server: str) -> list[Symbol]:
        chart = self._chart
        lane = [_UP] * self._columns
        for span in chart.list_spans():
            if span.node != server or span.end < self._start or span.start > self._end:
                continue
            first = self.column_of(span.start)
            end = self._columns if span.end >= self._end else self.column_of(span.end)
            for column in range(first, max(first + 1, end)):
                leads = lane[column] in (
                    _STATES[State.LEADS],
                    _STATES[State.USED],
                    _LEADS_WITH_FAULT,
                )
                leads_with_fault = leads and span.state in (State.CUT, State.DISTURBED)
                lane[column] = _LEADS_WITH_FAULT if leads_with_fault else _STATES[span.state]
        if server in chart.failing_servers:
            lane[self.column_of(chart.times[-1])] = _WRONG
        return lane

    def _paint_results(self, servers: Sequence[str]) -> list[Symbol]:
        chart = self._chart
        lane = [_BLANK] * self._columns
        own = [operation for operation in chart.operations if operation.server in servers]
        for status, symbol in _RESULTS.items():
            for seconds in (chart.times[one.step] for one in own if one.status == status):
                if self._start <= seconds <= self._end:
                    lane[self.column_of(seconds)] = symbol
        if chart.wrong is not None and chart.wrong.operation.server in servers:
            lane[self.column_of(chart.times[chart.failing_step])] = _WRONG
        return lane

    def _character(self, symbol: Symbol) -> str:
        return symbol.ascii if self._plain else symbol.unicode

    def _format_lane(self, label: str, symbols: Iterable[Symbol]) -> Row:
        runs = [(symbol, len([*same])) for symbol, same in groupby(symbols)]
        if runs[-1][0] is _BLANK:
            runs.pop()
        return join_rows(
            styled_row(
                label + " " * (LABEL_CELLS - width(label)), "dim" if label[:1] == " " else ""
            ),
            *(styled_row(self._character(symbol) * cells, symbol.style) for symbol, cells in runs),
        )

    def _format_axis(self, cursor_step: int) -> Row:
        now = self._chart.times[min(cursor_step, len(self._chart.trace))]
        cursor = self.column_of(now) if cursor_step else -2
        axis = ""
        for tick in list_ticks(self._start, self._end, self._columns // MIN_TICK_CELLS):
            column = self.column_of(tick)
            label = f"{tick:g} s"
            end = column + len(label)
            if end <= self._columns and not column - 1 <= cursor <= end:
                axis = axis.ljust(column) + label
        if not cursor_step:
            return styled_row(" " * LABEL_CELLS + axis, "dim")
        mark = "v" if self._plain else "▼"
        if not self._start <= now <= self._end:
            mark = "<" if now < self._start else ">"
        return join_rows(
            styled_row(f"{now:.1f} s".ljust(LABEL_CELLS), "head"),
            styled_row(axis[:cursor].ljust(cursor), "dim"),
            styled_row(mark, "bad"),
            styled_row(axis[cursor + 1 :], "dim"),
        )

    def _format_legend(self) -> list[Row]:
        used = {symbol for _, lane in self._lanes for symbol in lane}
        symbols = *_STATES.values(), _LEADS_WITH_FAULT, *reversed(_RESULTS.values()), _WRONG
        items = [f"{self._character(one)} {one.meaning}" for one in symbols if one in used]
        if not (self._chart.terms or self._chart.used) and len(self._chart.servers) > 1:
            items.append("no leader known")
        if (hidden := len(self._chart.servers) - MAX_SERVER_ROWS) > 0:
            items.append(f"{hidden} more not drawn")
        indent = " " * max(0, min(LABEL_CELLS, self._cells - len("  ".join(items))))
        lines: list[str] = []
        for item in items:
            if lines and len(lines[-1]) + 2 + len(item) <= self._cells:
                lines[-1] += f"  {item}"
            else:
                lines.append(indent + item)
        return [styled_row(line, "dim") for line in lines]
