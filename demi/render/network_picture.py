"""Draw a network after a step: its switches in a row, their cables, their hosts, and the failing way."""

from __future__ import annotations

from collections.abc import Sequence

from demi.core.topology import Link, Way
from demi.render.cells import Row, Strip, StyledSpan, safe, styled_row
from demi.render.network import GONE, describe_ending, is_flow_entry, way_links
from demi.render.timeline import Fold
from demi.trace.topology import Topology

ARCS_MAX = 6
GAP_MIN = 5
GAP_MAX = 12
_PLAIN = str.maketrans("─━╌╳│┌┐┼▶◀▲▼✖↻●○·…", "-=.x|+++><^vX@*o.~")


def is_down(link: Link, state: Fold) -> bool:
    """Return whether a cable is cut, or a switch or a port at one of its ends is down."""
    ends = (link.switch, link.port), (link.other, link.other_port)
    return (link.switch, link.other) in state.cut or any(
        switch in state.down or state.node(switch).fields.get(f"port {port}") in ("down", GONE)
        for switch, port in ends
    )


def describe_way(way: Way) -> str:
    """Return `h1 ━▶ s1 ━▶ s2 ━✖ port 1 is down`."""
    sign = {"loop": " ↻ ", "delivered": " ━▶ "}.get(way.end, " ━✖ ")
    return (
        " ━▶ ".join([way.source, *(hop.switch for hop in way.hops)]) + sign + describe_ending(way)
    )


def draw_in_ascii(text: str) -> str:
    """Replace the symbols with which demi draws by ASCII characters."""
    return text.translate(_PLAIN)


def to_plain(text: str, plain: bool) -> str:
    """Return an escaped line of a drawing, in ASCII if that is asked for."""
    return safe(draw_in_ascii(text) if plain else text, plain)


def draw_network(
    topology: Topology, nodes: Sequence[str], state: Fold, cells: int, plain: bool
) -> list[Row]:
    """Return the rows of the drawing. A network that is too wide is listed link by link."""
    order = _order(topology)
    longest = max(map(len, order), default=0)
    gap = min(GAP_MAX + longest, (cells - longest - 4) // max(1, len(order) - 1))
    place = {switch: index for index, switch in enumerate(order)}
    links = [link for link in topology.links if {link.switch, link.other} <= place.keys()]
    arcs = [link for link in links if abs(place[link.switch] - place[link.other]) > 1]
    if gap < GAP_MIN + longest or len(arcs) > ARCS_MAX:
        rows = _list_links(topology, state, cells)
    else:
        columns = {switch: index * gap for switch, index in place.items()}
        rows = _draw_arcs(topology, arcs, columns, state, cells)
        rows.append(
            _draw_switches(
                topology, [one for one in links if one not in arcs], columns, state, cells
            )
        )
        rows += _draw_hosts(nodes, columns, state, cells, gap)
    if topology.way is not None:
        rows.append(styled_row(f"in the end: {describe_way(topology.way)}", "bad"))
    return [Row(to_plain(row.text, plain), row.spans) for row in rows]


def _order(topology: Topology) -> list[str]:
    """Return the switches depth-first from an end of the network, so that most cables join neighbours."""
    peers: dict[str, list[str]] = {switch: [] for switch in topology.switches}
    for link in topology.links:
        if link.switch in peers and link.other in peers:
            peers[link.switch].append(link.other)
            peers[link.other].append(link.switch)
    order: dict[str, None] = {}
    pending = sorted(peers, key=lambda switch: len(peers[switch]) or len(peers))[::-1]
    while pending:
        if (switch := pending.pop()) not in order:
            order[switch] = None
            pending += sorted(peers[switch], key=lambda peer: len(peers[peer]))[::-1]
    return [*order]


def _stroke(topology: Topology, link: Link, state: Fold) -> tuple[str, str]:
    """Return the symbol and the style of a cable."""
    if is_down(link, state):
        return "╌", "fault"
    is_way = topology.way and frozenset((link.switch, link.other)) in way_links(topology.way)
    return ("━", "bad") if is_way else ("─", "")


def _draw_cable(strip: Strip, first: int, end: int, stroke: tuple[str, str]) -> None:
    symbol, style = stroke
    strip.put(first, symbol * (end - first), style)
    if symbol == "╌":
        strip.put((first + end) // 2, "╳", style)


def _draw_arcs(
    topology: Topology, arcs: Sequence[Link], columns: dict[str, int], state: Fold, cells: int
) -> list[Row]:
    """Draw each cable between switches that are no neighbours in a row of its own, the longest on top."""
    rows = []
    above = set[int]()
    for link in sorted(arcs, key=lambda link: -abs(columns[link.switch] - columns[link.other])):
        left, right = sorted((columns[link.switch], columns[link.other]))
        left += 1  # A switch has the arcs to its right at its second cell.
        strip = Strip(cells)
        stroke = _stroke(topology, link, state)
        _draw_cable(strip, left, right, stroke)
        for column in sorted(above):
            strip.put(column, "┼" if left <= column <= right else "│")
        for column, corner in ((left, "┌"), (right, "┐")):
            strip.put(column, "┼" if column in above else corner, stroke[1])
        above |= {left, right}
        rows.append(strip.row())
    return rows


def _draw_switches(
    topology: Topology, links: Sequence[Link], columns: dict[str, int], state: Fold, cells: int
) -> Row:
    strip = Strip(cells)
    for link in links:
        ends = sorted(
            [(link.switch, link.port), (link.other, link.other_port)],
            key=lambda end: columns[end[0]],
        )
        (left, left_port), (right, right_port) = ends
        first = columns[left] + len(left) + 1
        end = columns[right] - 1
        _draw_cable(strip, first, end, _stroke(topology, link, state))
        if left_port and end - first > 4:
            strip.put(first, str(left_port), "dim")
            strip.put(end - len(str(right_port)), str(right_port), "dim")
    for switch, column in columns.items():
        is_up = switch not in state.down
        strip.put(column, switch if is_up else f"{switch}✖", "head" if is_up else "fault")
    return strip.row()


def _draw_hosts(
    nodes: Sequence[str], columns: dict[str, int], state: Fold, cells: int, gap: int
) -> list[Row]:
    """Draw the hosts below their switches, each with its port."""
    strips: list[Strip] = []
    counts = dict.fromkeys(columns, 0)
    for node in nodes:
        switch, _, port = str(state.node(node).fields.get("at", "")).partition(":")
        if switch in columns:
            if counts[switch] == len(strips):
                strips.append(Strip(cells))
            strip = strips[counts[switch]]
            column = columns[switch]
            after = strip.put(column, f"{port}:", "dim")
            strip.put(after, node, "input", column + gap - 1)
            counts[switch] += 1
    return [strip.row() for strip in strips]


def _list_links(topology: Topology, state: Fold, cells: int) -> list[Row]:
    """List the cables, those that are down or on the way first."""
    rows = [Row("")]
    strokes = [(_stroke(topology, link, state), link) for link in topology.links]
    for (symbol, style), link in sorted(strokes, key=lambda one: not one[0][1]):
        text = f"{link.switch}{'╳' if symbol == '╌' else symbol}{link.other}"
        if len(rows[-1].text) + len(text) > cells:
            rows.append(Row(""))
        start = len(rows[-1].text)
        spans = (*rows[-1].spans, StyledSpan(start, start + len(text), style))
        rows[-1] = Row(f"{rows[-1].text}{text}  ", spans)
    return rows


def flow_table(state: Fold, switch: str, step: int) -> list[tuple[str, str, int]]:
    """Return a switch's entries after a step: the name, the actions, and the step that has set each."""
    seen = state.node(switch)
    return [
        (name, str(value), seen.since.get(name, 0))
        for name, value in seen.fields.items()
        if is_flow_entry(name) and (value != GONE or seen.since.get(name) == step)
    ]
