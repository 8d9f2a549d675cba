"""The external inputs of a network: traffic, host moves, failures, repairs and waits.

Each input has a precondition, so that minimization cannot produce impossible runs, such as one that
repairs a link that was never cut.

    send(h1) {"to": "h3"}                     send a datagram
    send(h1) {"to": "10.0.0.99", "port": 80}  send one to a service address
    ping(h1) connect(h1) {"to": "h3"}         send a ping, or begin a TCP connection
    stream(h1) {"to": "h3"}                   send a ping every few seconds for a while
    verify(h1) {"to": "h3"}                   in a quiescent network, ping until there is an answer
    arp(h1) {"to": "h3"}                      send an ARP request
    migrate(h1) {"to": "s3"}                  move a host to a free port of a switch
    wait(c1) {"seconds": 5}                   let time pass
    portdel(s1) portadd(s1) {"port": 2}       remove or add a port
    cut(s1,s2) heal(s1,s2) {"port": 2}        of parallel links, only the one at that port of s1
    part(c1,s1) join(c1,s1)                   cut or heal a control link
    block(s1) unblock(s1)                     hold back or release control messages
    disconnect(s1) reconnect(s1)              close or open control connections; tables stay
    reopen(s1) lapse(s1)                      reconnect; the controller notices the old end later
    agent(s1)                                 restart the switch's SCL agent
    pause(c1) resume(c1) reload(c1)           and also crash, restart, cut, heal and drop

`block`, `disconnect`, `reopen` and their opposites apply to all connections of a switch, or to one if a
controller is named first, as in `block(c1,s1)`. `part`, `join`, `block` and `unblock` also accept two
controllers. A switch that crashes loses its tables.
"""

from __future__ import annotations

from bisect import insort
from collections.abc import Callable, Mapping, Sequence
from ipaddress import IPv4Address
from typing import TYPE_CHECKING, Any

from demi.core.errors import TargetError, nearest
from demi.core.events import Event, External, remove_sorted
from demi.core.invariant import is_quiescent
from demi.targets.sdn.check.fates import islands
from demi.targets.sdn.effects import DO, Args, Nodes, links
from demi.targets.sdn.network.wiring import pair
from demi.targets.sdn.scl.agent import Agent

if TYPE_CHECKING:
    from demi.targets.sdn.world import NetworkWorld

WAIT_MAX = 3600.0  # seconds of one wait: a trace is input from a stranger
_HOSTS = ("send", "ping", "stream", "connect", "verify", "arp", "migrate")
_SWITCHES = ("portdel", "portadd", "agent")
_CHANNELS = ("disconnect", "reconnect", "reopen", "lapse")
_LINKS = ("block", "unblock")
_CONTROLLERS = ("pause", "resume", "reload", "wait")


class Inputs:
    """The external inputs that have been offered to a network. `taken` counts those executed."""

    def __init__(self, world: NetworkWorld) -> None:
        self._world = world
        self._all: list[External] = []
        self._open: dict[Event, bool] = {}  # offered, not taken -> listed as enabled
        self.taken = 0

    def offer(self, externals: Sequence[External]) -> list[Event]:
        """Add external inputs, and return their events. Raises TargetError for an invalid one."""
        events = []
        for external in externals:
            self._validate(external)
            node = self._world.index[external.nodes[0]]
            event = (int(external.kind), node, len(self._all), 0)
            self._all.append(external)
            self._open[event] = False
            events.append(event)
        self.refresh()
        return events

    def withdraw(self, event: Event) -> None:
        """Withdraw an input that was offered and not yet executed."""
        if self._open.pop(event, False):
            remove_sorted(self._world.events, event)

    def external(self, event: Event) -> External:
        """Return the external input that an event stands for."""
        return self._all[event[2]]

    def waiting(self) -> list[str]:
        """Return the sorted ids of the inputs that are offered and not yet executed."""
        return sorted(self._all[event[2]].id for event in self._open)

    def refresh(self) -> None:
        """Enable the offered inputs whose preconditions hold, and disable the others."""
        events = self._world.events
        for event, listed in self._open.items():
            holds = self._holds(self._all[event[2]])
            if holds and not listed:
                insort(events, event)
            elif listed and not holds:
                remove_sorted(events, event)
            self._open[event] = holds

    def take(self, event: Event) -> None:
        """Execute an enabled input, and allow virtual time to pass after it."""
        external = self._all[event[2]]
        self.withdraw(event)
        self.taken += 1
        word = external.label or external.kind.name.lower()
        self._world.traffic.end_final_ping()
        if word != "verify":
            self._world.clock.grant()
        DO[word](self._world, external.nodes, _args(external))

    # ---- is it known?

    def _validate(self, external: External) -> None:
        """Raise TargetError if an input has an unknown label, or unsuitable nodes or arguments."""
        world = self._world
        word = external.label or external.kind.name.lower()
        if word not in DO:
            raise TargetError(
                f"an OpenFlow network does not support {word}",
                where=external.id,
                remedy=nearest(word, list(DO)),
            )
        for name in external.nodes:
            if name not in world.index:
                raise TargetError(
                    f"the network has no node called {name!r}",
                    where=external.id,
                    remedy="nodes: " + ", ".join(world.names),
                )
        kinds = _WANTS.get(word, ())
        if kinds and "".join(map(world.kind, external.nodes)) not in kinds:
            ends = " or ".join(_ENDS[kind] for kind in kinds)
            raise TargetError(f"{word} is for {ends}", where=external.id)
        if word in ("crash", "restart") and world.kind(external.nodes[0]) not in "sc":
            raise TargetError("only switches and controllers can crash", where=external.id)
        if word in ("ping", "stream", "connect", "verify") and not world.traffic.is_real:
            remedy = "pass --hosts real"
            raise TargetError(f"plain hosts cannot {word}", where=external.id, remedy=remedy)
        _check_args(world, external, word)

    # ---- may it happen?

    def _holds(self, external: External) -> bool:
        """Return whether an input is possible in the network's current state."""
        word = external.label or external.kind.name.lower()
        check = _IF.get(word)
        return check is None or check(self._world, external.nodes, _args(external))


def _args(external: External) -> Mapping[str, Any]:
    """Return an input's arguments as a mapping, which is empty if it has none."""
    return external.args if isinstance(external.args, dict) else {}


def _check_args(world: NetworkWorld, external: External, word: str) -> None:
    """Raise TargetError if an input's arguments are invalid for its kind `word`."""
    args = _args(external)
    shape = {"ping": "send", "stream": "send", "connect": "send", "verify": "arp"}.get(word, word)
    want: dict[str, Callable[[], bool]] = {
        "send": lambda: (
            (args.get("to") in world.wiring.hosts or is_address(args.get("to")))
            and _is_port(args.get("port", 0))
        ),
        "arp": lambda: args.get("to") in world.wiring.hosts,
        "migrate": lambda: args.get("to") in world.wiring.switches,
        "portdel": lambda: isinstance(args.get("port"), int),
        "portadd": lambda: isinstance(args.get("port"), int),
        "cut": lambda: isinstance(args.get("port", 0), int),
        "heal": lambda: isinstance(args.get("port", 0), int),
        "wait": lambda: (
            isinstance(args.get("seconds"), (int, float)) and 0 < args["seconds"] <= WAIT_MAX
        ),
    }
    if shape in want and not want[shape]():
        need = {
            "migrate": '{"to": a switch}',
            "send": '{"to": a host or an IPv4 address}, and may have "port": 0 to 65535',
            "wait": f'{{"seconds": above 0, at most {WAIT_MAX:g}}}',
        }
        usual = '{"port": a number}' if shape != "arp" else '{"to": a host}'
        raise TargetError(
            f"{word} cannot be done with {external.args!r}",
            where=external.id,
            remedy=f"it needs {need.get(shape, usual)}",
        )


def is_address(text: object) -> bool:
    """Return whether a value is a string with a valid IPv4 address."""
    if not isinstance(text, str):
        return False
    try:
        return bool(IPv4Address(text))
    except ValueError:
        return False


def _is_port(number: object) -> bool:
    """Return whether a value is a valid UDP port number."""
    return isinstance(number, int) and 0 <= number < 1 << 16


def _is_up(world: NetworkWorld, name: str) -> bool:
    """Return whether the named switch or controller is running."""
    node = world.index[name]
    if node < len(world.controllers):
        return world.controllers[node].alive
    return world.wiring.switches[name] is not None


def _is_connected(world: NetworkWorld, nodes: Nodes) -> bool:
    """Return whether any of the control channels that `nodes` names is open."""
    return any(link in world.open for link in links(world, nodes))


def _may_block(world: NetworkWorld, nodes: Nodes) -> bool:
    """Return whether the named control links exist and are not already blocked."""
    between = world.kind(nodes[-1]) == "c"
    return (between or _is_connected(world, nodes)) and not _is_blocked(world, nodes)


def _may_reconnect(world: NetworkWorld, nodes: Nodes) -> bool:
    """Return whether a running switch is disconnected and has an intact control link."""
    whole = [link for link in links(world, nodes) if link not in world.parted]
    return _is_up(world, nodes[-1]) and bool(whole) and not _is_connected(world, nodes)


def _is_blocked(world: NetworkWorld, nodes: Nodes) -> bool:
    """Return whether any of the named control links is blocked."""
    return any(link in world.held for link in links(world, nodes))


def _has_dedicated_link(world: NetworkWorld, nodes: Nodes) -> bool:
    """Return whether two nodes have an out-of-band control link, which can be cut by itself."""
    return nodes[0] != nodes[1] and not world.in_band and links(world, nodes)[0] not in world.absent


def _is_cut(world: NetworkWorld, nodes: Nodes) -> bool:
    """Return whether the control link between two nodes is cut."""
    return links(world, nodes)[0] in world.parted


def _may_send(world: NetworkWorld, nodes: Nodes, args: Args) -> bool:
    """Return whether a host is plugged into an existing port of a running switch."""
    host = world.wiring.hosts[nodes[0]]
    return world.wiring.switches[host.at[0]] is not None and host.at not in world.wiring.out


def _may_verify(world: NetworkWorld, nodes: Nodes, args: Args) -> bool:
    """Return whether the network has settled, and links and routes lead from one host to the other."""
    if not (is_quiescent(world.events) and world.view.is_control_plane_up()):
        return False
    src = world.wiring.hosts[nodes[0]]
    dst = world.wiring.hosts[args["to"]]
    if not all(_may_send(world, (host.name,), args) for host in (src, dst)):
        return False
    parts = islands(world.wiring)
    has_routes = bool(src.next_hop(dst.ip) and dst.next_hop(src.ip))
    return has_routes and parts[src.at[0]] == parts[dst.at[0]]


def _may_migrate(world: NetworkWorld, nodes: Nodes, args: Args) -> bool:
    """Return whether a host can move to a switch."""
    return _is_up(world, args["to"])


def _may_cut(world: NetworkWorld, nodes: Nodes, args: Args) -> bool:
    """Return whether two switches have a link that is not yet cut."""
    if "port" in args:
        port = nodes[0], args["port"]
        far = world.wiring.cables.get(port)
        return far is not None and far[0] == nodes[1] and not world.wiring.is_cut(port)
    wired = any((a[0], b[0]) == nodes for a, b in world.wiring.cables.items())
    return wired and pair(*nodes) not in world.wiring.cut


def _may_heal(world: NetworkWorld, nodes: Nodes, args: Args) -> bool:
    """Return whether a cut with the same nodes and port is in force."""
    if "port" in args:
        return (nodes[0], args["port"]) in world.wiring.cut_ports
    return pair(*nodes) in world.wiring.cut


def _has_port(world: NetworkWorld, nodes: Nodes, args: Args) -> bool:
    """Return whether a running switch has the port that the input names."""
    switch = world.wiring.switches[nodes[0]]
    return switch is not None and args["port"] in switch.forwarding.ports


_IF: dict[str, Callable[[NetworkWorld, Nodes, Args], bool]] = {
    "send": _may_send,
    "ping": _may_send,
    "stream": _may_send,
    "connect": _may_send,
    "verify": _may_verify,
    "arp": _may_send,
    "migrate": _may_migrate,
    "portdel": _has_port,
    "portadd": lambda w, n, a: _is_up(w, n[0]) and (n[0], a["port"]) in w.wiring.out,
    "agent": lambda w, n, a: isinstance(w.wiring.switches[n[0]], Agent),
    "part": lambda w, n, a: _has_dedicated_link(w, n) and not _is_cut(w, n),
    "join": lambda w, n, a: _has_dedicated_link(w, n) and _is_cut(w, n),
    "block": lambda w, n, a: _may_block(w, n),
    "unblock": lambda w, n, a: _is_blocked(w, n),
    "disconnect": lambda w, n, a: _is_connected(w, n),
    "reconnect": lambda w, n, a: _may_reconnect(w, n),
    "reopen": lambda w, n, a: any(w.may_reopen(*link) for link in links(w, n)),
    "lapse": lambda w, n, a: any(link in w.half_open for link in links(w, n)),
    "pause": lambda w, n, a: _is_up(w, n[0]) and w.index[n[0]] not in w.paused,
    "resume": lambda w, n, a: w.index[n[0]] in w.paused,
    "reload": lambda w, n, a: _is_up(w, n[0]) and w.index[n[0]] not in w.paused,
    "crash": lambda w, n, a: _is_up(w, n[0]),
    "restart": lambda w, n, a: not _is_up(w, n[0]),
    "cut": _may_cut,
    "heal": _may_heal,
    "drop": lambda w, n, a: bool(w.in_flight(w.index[n[1]], w.index[n[0]])),
}
_WANTS: Mapping[str, tuple[str, ...]] = (
    dict.fromkeys(_HOSTS, ("h",))
    | dict.fromkeys(_SWITCHES, ("s",))
    | dict.fromkeys(_CONTROLLERS, ("c",))
    | dict.fromkeys(_CHANNELS, ("s", "cs"))
    | dict.fromkeys(_LINKS, ("s", "cs", "cc"))
    | {"cut": ("ss",), "heal": ("ss",), "part": ("cs", "cc"), "join": ("cs", "cc")}
)
_ENDS = {
    "h": "a host",
    "s": "a switch",
    "c": "a controller",
    "ss": "two switches",
    "cs": "a controller and a switch",
    "cc": "two controllers",
}
