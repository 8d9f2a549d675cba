"""Draw a network at a violation as text: its links, the failing path and a reachability table.

The drawing is at most 76 cells wide. Its symbols have ASCII counterparts in `demi/render/summary.py`.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import cast

from demi.core.invariant import Violation
from demi.core.target import Config
from demi.core.world import World
from demi.targets.sdn.check.fates import Fates, Pair
from demi.targets.sdn.check.routes import find_route
from demi.targets.sdn.check.walk import Fate, Walker
from demi.targets.sdn.network.wiring import Port, Wiring
from demi.targets.sdn.ways import current_fates, failing_pair
from demi.targets.sdn.world import NetworkWorld

WIDTH = 76
HEAD = 9  # cells before what a line says
CABLES_MAX = 4  # lines of cables
HOSTS_MAX = 14  # rows and columns of the table
KEY = "● arrives  ? controller is asked  ✖ lost  ↻ loops  ○ elsewhere  · nowhere"
_MARKS = {"loop": "↻", "controller": "?", "lost": "✖"}
_BAD = {"ForwardingLoop": "loop", "BlackHole": "lost", "Isolation": "delivered"}


def draw(config: Config, world: World, violation: Violation) -> list[str]:
    """Return the lines of a drawing of the network at a violation."""
    network = cast(NetworkWorld, world)
    fates = current_fates(config, network)
    wrong = failing_pair(fates, violation.invariant)
    lines = [*_lines("network", _cables(network.wiring), CABLES_MAX)]
    places = [f"{host.name} {host.at[0]}:{host.at[1]}" for host in network.wiring.hosts.values()]
    lines += _lines("hosts", _wrap(places), 2)
    if wrong is not None:
        index = fates.pairs.index(wrong)
        kind = _BAD.get(violation.invariant, "")
        lines += _lines(
            "way", [_draw_path(fates.walker, wrong, cast(Fate, fates.fates[index]), kind)], 2
        )
    return lines + _table(fates, wrong)


def _lines(head: str, found: Sequence[str], most: int) -> Iterator[str]:
    """Yield at most `most` lines, the first labelled with `head`, and a count of the rest."""
    for number, line in enumerate(found[:most]):
        yield f"{'' if number else head:{HEAD}}{line}"
    if len(found) > most:
        yield " " * HEAD + f"and {len(found) - most} lines more"


def _wrap(words: Sequence[str], between: str = "  ") -> list[str]:
    """Join words into lines that fit the drawing's width."""
    lines: list[str] = []
    for word in words:
        if lines and len(lines[-1]) + len(between) + len(word) <= WIDTH - HEAD:
            lines[-1] += between + word
        else:
            lines.append(word)
    return lines


# ---- cables


def _cables(wiring: Wiring) -> list[str]:
    """Draw each link once, in chains like `s1 ─ s2 ╳ s3`. A switch that is down appears as `(s2)`."""
    left: dict[str, list[Port]] = {name: [] for name in wiring.switches}
    for a, p, b, q in wiring.topology.links:
        left[a].append((a, p))
        left[b].append((b, q))
    trails = []
    while any(left.values()):
        odd = [name for name, ends in left.items() if len(ends) % 2]
        here = odd[0] if odd else next(name for name, ends in left.items() if ends)
        trail = [_switch_label(wiring, here)]
        while left[here]:
            near = left[here].pop(0)
            far = wiring.cables[near]
            here = far[0]
            left[here].remove(far)
            trail += [_link_symbol(wiring, near), _switch_label(wiring, here)]
        trails.append(" ".join(trail))
    alone = [name for name in wiring.switches if name not in " ".join(trails).split()]
    alone = [
        _switch_label(wiring, name) for name in alone if f"({name})" not in " ".join(trails).split()
    ]
    return [line for trail in trails for line in _wrap(trail.split(" "), " ")] + _wrap(alone)


def _switch_label(wiring: Wiring, name: str) -> str:
    """Return a switch's name, in parentheses if it is down."""
    return name if wiring.switches[name] is not None else f"({name})"


def _link_symbol(wiring: Wiring, near: Port) -> str:
    """Return the symbol for the link at a port: working or broken."""
    is_broken = wiring.is_cut(near) or near in wiring.out or wiring.cables[near] in wiring.out
    return "╳" if is_broken else "─"


# ---- the way of what goes wrong


def _draw_path(walker: Walker, pair: Pair, fate: Fate, kind: str) -> str:
    """Draw the failing path of a pair's packets, as in `h2 ─▶ s2 ─▶ s3 ─✖ down 1`."""
    steps, last = _route(walker, pair, kind) or ([*fate.path], "")
    text = " ─▶ ".join([pair.src.name, *steps])
    return f"{text}{last}   ({pair.src.name} > {pair.dst.name})"


def _route(walker: Walker, pair: Pair, kind: str) -> tuple[list[str], str] | None:
    """Return the switches on the way to an ending of this kind, and the symbol of that ending."""
    route = find_route(walker, pair, kind)
    if route is None:
        return None
    last = {"loop": " ↻", "lost": f" ─✖ {route.end.why}"}.get(kind, f" ─▶ {route.end.at}")
    names = [node[0] for node in route.nodes]
    again = next(
        (index for index, name in enumerate(names) if name in names[:index]), len(names) - 1
    )
    return names[: again + 1], last  # a loop is drawn to where it passes a switch again


# ---- who reaches whom


def _table(fates: Fates, wrong: Pair | None) -> list[str]:
    """Draw the table of which host reaches which, always including the failing pair."""
    hosts = [host.name for host in fates.hosts]
    if len(hosts) < 2:
        return []
    cell = max(4, 1 + max(len(_truncate(name)) for name in hosts))
    room = min(HOSTS_MAX, (WIDTH - HEAD) // cell)
    if len(hosts) > room:
        first = [wrong.src.name, wrong.dst.name] if wrong is not None else []
        chosen = list(dict.fromkeys([*first, *hosts]))[:room]
        hosts = [name for name in hosts if name in chosen]
    marks = {
        (host_pair.src.name, host_pair.dst.name): _mark(host_pair, cast(Fate, fate))
        for host_pair, fate in zip(fates.pairs, fates.fates, strict=True)
        if host_pair.is_datagram or host_pair is wrong
    }
    lines = [
        f"{'reaches':{HEAD}}" + "".join(f"{_truncate(name):<{cell}}" for name in hosts).rstrip()
    ]
    for src in hosts:
        row = "".join(
            f"{'' if src == dst else marks.get((src, dst), '·'):<{cell}}" for dst in hosts
        )
        lines.append(f"{_truncate(src):>{HEAD - 2}}  {row}".rstrip())
    if len(hosts) < len(fates.hosts):
        lines.append(" " * HEAD + f"and {len(fates.hosts) - len(hosts)} hosts more")
    return [*lines, KEY]


def _truncate(name: str) -> str:
    """Shorten a host name to fit a table column."""
    return name if len(name) <= HEAD - 2 else name[: HEAD - 3] + "…"


def _mark(pair: Pair, fate: Fate) -> str:
    """Return the table symbol for the forwarding outcome of a pair of hosts."""
    if fate.of("loop"):
        return _MARKS["loop"]
    if fate.reaches(pair.dst.name):
        return "●"
    return next((_MARKS[kind] for kind in ("controller", "lost") if fate.of(kind)), "○")
