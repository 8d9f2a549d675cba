"""Check every possible packet at once, by pushing sets of headers through the network as BDDs.

Metadata is constant along each path through the tables, so only header bits are symbolic, and
reachability over (switch, port) is a small fixed point. There is a loop if repeatedly taking the image
of the reachable states never gives the empty set. Any bucket of a select group may be chosen.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

from demi.core.invariant import Detail, Invariant, Memory, View
from demi.targets.sdn.check.classes import deciding
from demi.targets.sdn.check.policy import Policy
from demi.targets.sdn.check.symbols import Set, Symbols
from demi.targets.sdn.check.walk import End
from demi.targets.sdn.network.pipeline import DEPTH_MAX, Forwarding, by_kind, ordered
from demi.targets.sdn.network.table import Entry
from demi.targets.sdn.network.wiring import Host, Port, Wiring
from demi.targets.sdn.openflow import oxm
from demi.targets.sdn.openflow.actions import Action
from demi.targets.sdn.openflow.messages import NO_FORWARD, NO_RECEIVE
from demi.targets.sdn.openflow.oxm import Match
from demi.targets.sdn.openflow.wire import Port as Ports
from demi.targets.sdn.view import NetworkView


@dataclass
class Ends:
    """Where a set of packets ends up.

    Attributes:
        ends: The packets for each kind of ending.
        loops: The packets that pass each (switch, port) forever.
    """

    ends: dict[End, Set] = field(default_factory=dict)
    loops: dict[Port, Set] = field(default_factory=dict)


class AllHeaders:
    """A symbolic model of the network's current flow tables, over all possible packet headers."""

    def __init__(self, wiring: Wiring) -> None:
        """Declare BDD variables for the header fields that the running switches use."""
        self._wiring = wiring
        up = [switch for switch in wiring.switches.values() if switch is not None]
        fields = frozenset().union(*(deciding(switch.forwarding) for switch in up))
        self.symbols = Symbols(fields - {oxm.METADATA})

    def everything(self, src: Host | None = None) -> Set:
        """Return the set of all valid packets, or only those with the source address of `src`."""
        symbols = self.symbols
        found = self.symbols.tags()
        if src is not None and oxm.ETH_SRC in symbols.fields:
            found &= symbols.exactly(oxm.ETH_SRC, src.mac)
        return found

    def follow(self, start: Port, some: Set) -> Ends:
        """Compute where a set of packets that enters at a port ends up, including loops."""
        none = self.symbols.none
        found = Ends()
        reached: dict[Port, Set] = {}
        todo: dict[Port, Set] = {start: some}
        while todo:
            entry_port, new = todo.popitem()
            new &= ~reached.get(entry_port, none)
            if new == none:
                continue
            reached[entry_port] = reached.get(entry_port, none) | new
            for end, those in self._hop(entry_port, new):
                if isinstance(end, End):
                    found.ends[end] = found.ends.get(end, none) | those
                else:
                    todo[end] = todo.get(end, none) | those
        found.loops = self._loops(reached)
        return found

    def _loops(self, reached: dict[Port, Set]) -> dict[Port, Set]:
        """Return the packets that circulate forever, by port: the limit of repeatedly forwarding
        `reached`.
        """
        none = self.symbols.none
        now = reached
        while now:
            image: dict[Port, Set] = {}
            for entry_port, some in now.items():
                for end, those in self._hop(entry_port, some):
                    if not isinstance(end, End):
                        image[end] = image.get(end, none) | those
            if image == now:
                return now
            now = image
        return now

    def _hop(self, entry_port: Port, some: Set) -> list[tuple[End | Port, Set]]:
        """Forward a set of packets through one switch, and return each subset with its ending or
        next port.
        """
        name, port = entry_port
        switch = self._wiring.switches[name]
        if switch is None:
            return [(End("lost", name, "down"), some)]
        found: list[tuple[End | Port, Set]] = []
        for kind, what, those in _Run(self.symbols, switch.forwarding, port).outcomes(some):
            if kind == "controller":
                found.append((End("controller", name), those))
            elif kind == "lost":
                end = End("drop", name) if what == "drop" else End("lost", name, str(what))
                found.append((end, those))
            else:
                far = self._wiring.far_end((name, int(what)))
                if isinstance(far, Host):
                    found.append((End("delivered", far.name), those))
                else:
                    found.append((far or End("lost", name, f"down {what}"), those))
        return found


Outcome = tuple[str, int | str, Set]


class _Run:
    """The symbolic run of one set of packets through the pipeline of one switch."""

    def __init__(self, symbols: Symbols, forwarding: Forwarding, port: int) -> None:
        self._symbols = symbols
        self._forwarding = forwarding
        self._port = port
        self._found: list[Outcome] = []

    def outcomes(self, some: Set) -> list[Outcome]:
        """Run the packets through the pipeline, and return each outcome with the subset that it
        applies to.
        """
        self._tables(0, some, {}, 0, False)
        return self._found

    def _tables(
        self, table: int, some: Set, written: dict[Action, Action], metadata: int, told: bool
    ) -> None:
        """Split the packet set `some` among a table's entries by priority, and execute each entry.
        `written` is the action set so far, and `told` says whether an outcome was already recorded for
        these packets.
        """
        symbols = self._symbols
        left = some
        entries = sorted(self._forwarding.tables[table], key=lambda entry: -entry.priority)
        for entry in entries:
            if not self._matches_port_and_metadata(entry.match, metadata):
                continue
            match = symbols.match(_without_metadata(entry.match))
            hit = left & match
            if hit != symbols.none:
                left &= ~match
                self._run_entry(entry, table, hit, written, metadata, told)
        if left != symbols.none:
            self._found.append(("lost", "miss", left))

    def _matches_port_and_metadata(self, match: Match, metadata: int) -> bool:
        """Return whether a match accepts this run's ingress port and the given metadata."""
        known = {oxm.IN_PORT: self._port, oxm.METADATA: metadata}
        return all(known[field] & mask == value for field, value, mask in match if field in known)

    def _run_entry(
        self,
        entry: Entry,
        table: int,
        some: Set,
        written: dict[Action, Action],
        metadata: int,
        told: bool,
    ) -> None:
        """Execute a flow entry's instructions on the packets that it matches."""
        todo = entry.instructions
        count = len(self._found)
        some = self._apply(todo.apply, some, 0)
        told = told or len(self._found) > count
        written = {**({} if todo.clear else written), **by_kind(todo.write)}
        value, mask = todo.metadata
        metadata = metadata & ~mask | value & mask
        if table < todo.goto < len(self._forwarding.tables):
            self._tables(todo.goto, some, written, metadata, told)
            return
        count = len(self._found)
        if written:
            self._apply(ordered(list(written.values())), some, 0)
        if not told and len(self._found) == count:
            self._found.append(("lost", "drop", some))

    def _apply(self, actions: Sequence[Action], some: Set, depth: int) -> Set:
        """Apply a list of actions to a set of packets, and return the rewritten set."""
        symbols = self._symbols
        for action in actions:
            match action:
                case ("output", int(port), _):
                    self._output(port, some)
                case ("group", int(group)):
                    self._group(group, some, depth)
                case ("set", int(index), int(value)):
                    has = symbols.has(index)
                    some = symbols.put(some & has, index, value) | some & ~has
                case ("push_vlan", _):
                    some = symbols.push_tag(some)
                case ("pop_vlan",):
                    some = symbols.pop_tag(some)
        return some

    def _output(self, port: int, some: Set) -> None:
        """Record the outcome of an output action, including flooding and other reserved ports."""
        ports = self._forwarding.ports
        came = self._port
        found = self._found
        forbids = self._forwarding.forbids
        if forbids(came, NO_RECEIVE) or forbids(
            came if port == Ports.IN_PORT else port, NO_FORWARD
        ):
            found.append(("lost", "drop", some))
        elif port <= Ports.MAX:
            if port == came:
                found.append(("lost", "in_port", some))
            elif ports.get(port):
                found.append(("output", port, some))
            else:
                found.append(("lost", f"down {port}" if port in ports else f"no port {port}", some))
        elif port in (Ports.FLOOD, Ports.ALL):
            everywhere = self._forwarding.flooded(port, came)
            found += [("output", number, some) for number in everywhere]
            if not everywhere:
                found.append(("lost", "drop", some))
        elif port == Ports.CONTROLLER:
            found.append(("controller", 0, some))
        elif port == Ports.IN_PORT and ports.get(came):
            found.append(("output", came, some))
        else:
            found.append(("lost", f"no port {port:#x}", some))

    def _group(self, group: int, some: Set, depth: int) -> None:
        """Apply the buckets of a group to a set of packets."""
        mod = self._forwarding.groups.get(group)
        ports = self._forwarding.ports
        if mod is None or depth >= DEPTH_MAX:
            why = f"no group {group}" if mod is None else "group loop"
            self._found.append(("lost", why, some))
            return
        chosen = mod.buckets
        if mod.kind == 1:
            chosen = tuple(bucket for bucket in chosen if bucket.weight)
        elif mod.kind == 3:
            live = [b for b in chosen if b.watch_port == Ports.ANY or ports.get(b.watch_port)]
            chosen = tuple(live[:1])
        if not chosen:
            self._found.append(("lost", "drop", some))
        for bucket in chosen:
            self._apply(ordered(list(by_kind(bucket.actions).values())), some, depth + 1)


def _without_metadata(match: Match) -> Match:
    """Return a match without its metadata term."""
    return tuple([term for term in match if term[0] != oxm.METADATA])


@dataclass(slots=True)
class EveryPacket:
    """The invariant that no possible packet loops, leaves by a dead port or violates isolation."""

    policy: Policy
    name: str = "EveryPacket"
    doc: str = "no possible packet loops, leaves by a dead port or passes between isolated hosts"

    def start(self) -> Memory:
        """Return the initial memory: no flow tables have been checked yet."""
        return ()

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        """Check all packets from each host, if the network is quiescent and its tables have changed."""
        assert isinstance(view, NetworkView)
        wiring = view.world.wiring
        stamp = (wiring.version, view.world.tables_version())
        if not view.settled or stamp == memory:
            return memory, None
        network = AllHeaders(wiring)
        for src in wiring.hosts.values():
            if src.at in wiring.out or wiring.switches[src.at[0]] is None:
                continue
            found = network.follow(src.at, network.everything(src))
            for role, location, those in self._list_violations(src, found):
                example = _describe_example(network, those)
                text = f"packets of {src.name} {_WORDS[role]} {location}, such as {example}"
                return stamp, Detail((location.split(":")[0],), text, role)
        return stamp, None

    def _list_violations(self, src: Host, found: Ends) -> list[tuple[str, str, Set]]:
        """List the loops, dead ports and isolation violations in `found`, as (role, location, packets)."""
        wrong = [
            ("loop", name, those) for (name, _), those in sorted(found.loops.items(), key=_sort_key)
        ]
        for end, those in sorted(found.ends.items(), key=_sort_key):
            if end.kind == "lost" and end.why.startswith(("down ", "no port")):
                wrong.append(("dead port", end.at, those))
            elif end.kind == "delivered" and (src.name, end.at) in self.policy.isolate:
                wrong.append(("isolation", end.at, those))
        return wrong


_WORDS = {"loop": "loop at", "dead port": "leave by a dead port of", "isolation": "reach"}


def _sort_key(item: tuple[tuple[object, ...], Set]) -> list[str]:
    """Return a sort key that orders results by their ending or port."""
    return [str(part) for part in item[0]]


def _describe_example(network: AllHeaders, those: Set) -> str:
    """Describe one example packet from a set, as field=value pairs."""
    example = network.symbols.example(those)
    return ", ".join(f"{name}={value:#x}" for name, value in example.items()) or "any"


def every_packet(policy: Policy) -> Invariant:
    """Return the invariant that checks all possible packet headers against the policy."""
    return EveryPacket(policy)
