"""A network with boxes on its links, and what must hold of it, from one file.

    {"hosts": {"ann": "s1", "web": "s2"}, "links": [["s1", "s2"]],
     "groups": {"guests": ["ann"]},
     "boxes": {"fw": {"kind": "firewall", "on": ["s1", "s2"], "deny": [["guests", "web"]]}},
     "policy": {"isolate": [["guests", "web"]]}}

A box is on a link, so switches and controllers need not know of it, and what a frame that
leaves a port meets is found in one dictionary.

The rules of a policy, from, to:

    isolate       nothing that `from` sends reaches `to`
    flow-isolate  only answers to what `to` has asked
    data-isolate  no data of `from` reaches `to`, by whatever way
    traverse      what reaches `to` has passed a box, which is named third
    reach         a question of `from` reaches `to`

Names are those of hosts or groups; `*` is every host.  Not here: what boxes do (`kinds.py`).
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

from demi.core.errors import TargetError, nearest
from demi.targets.sdn.boxes.kinds import KINDS, ON_HOSTS, Box, Packet, Pairs, Settings, build
from demi.targets.sdn.boxes.scenarios import scenario
from demi.targets.sdn.network.topology import Topology, from_data
from demi.targets.sdn.network.topology_file import read_json
from demi.targets.sdn.network.wiring import Port

ANY = "*"
RULES = {  # word -> the invariant
    "isolate": "Isolation", "flow-isolate": "FlowIsolation", "data-isolate": "DataIsolation",
    "traverse": "Traversal", "reach": "Reachability",
}  # fmt: skip
DOCS = {
    "Isolation": "nothing reaches hosts from those that they are isolated from",
    "FlowIsolation": "only answers to their own questions reach them",
    "DataIsolation": "no data of some hosts reaches others",
    "Traversal": "what arrives has passed the box that the policy names",
    "Reachability": "questions arrive where the policy says so, or a cache answers them",
}
_WORDS = ("groups", "boxes", "policy")
_SETTINGS = (
    "kind",
    "on",
    "deny",
    "allow",
    "address",
    "servers",
    "suspect",
    "scrubber",
    "size",
    "ban",
)


class Rule(NamedTuple):
    """A row of the policy.  box: for `traverse`.  said: `guests > web`."""

    invariant: str
    src: frozenset[str]
    dst: frozenset[str]
    box: str
    said: str

    def broken(self, host: str, packet: Packet) -> str:
        """What is wrong when this packet reaches that host; "" for nothing."""
        if host not in self.dst:
            return ""
        by = packet.by in self.src and packet.by != host
        if self.invariant == "Isolation" and by:
            return f"{host} gets a packet of {packet.by}"
        if self.invariant == "FlowIsolation" and by and (packet.asks or packet.asker != host):
            return f"{host} gets a packet of {packet.by} that answers no question of its own"
        if self.invariant == "DataIsolation" and packet.origin in self.src:
            whence = "" if packet.by == packet.origin else f" from {packet.by}"
            return f"{host} gets the data of {packet.origin}{whence}"
        if self.invariant == "Traversal" and by and self.box not in packet.via:
            return f"{host} gets a packet of {packet.by} that has not passed {self.box}"
        return ""

    def unreachable(self, src: str, dst: str) -> str:
        """What is wrong when a question does not arrive that should."""
        return f"a question of {src} never reaches {dst}, though links lead there"


@dataclass(frozen=True, slots=True)
class Plan:
    """enters: port of a switch, or a host -> the box that its frames meet, and at which end of its link.

    leaves: box and end -> where frames arrive that leave there.
    """

    topology: Topology
    boxes: Mapping[str, Box]
    enters: Mapping[Port | str, tuple[str, int]]
    leaves: Mapping[tuple[str, int], Port | str]
    rules: tuple[Rule, ...]


def find_plan(text: str, defect: str = "", without: str = "") -> Plan:
    """The network of a file or of a scenario (`office:20`).  Raises TargetError.

    defect: of a scenario.  without: hosts that are left out, `h3,h4`.
    """
    if text.lower().endswith(".json") and defect:
        raise TargetError("a file has no defects to choose from", where=text)
    found = read_json(Path(text)) if text.lower().endswith(".json") else scenario(text, defect)
    return read_plan(text, _less(found, without.split(",")) if without else found)


def _less(found: object, gone: Sequence[str]) -> object:
    """The file without hosts, which may be members of groups and are named nowhere else."""
    if not isinstance(found, dict):
        return found
    groups = {
        name: [host for host in members if host not in gone]
        for name, members in found.get("groups", {}).items()
    }
    hosts = {host: at for host, at in found.get("hosts", {}).items() if host not in gone}
    return {**found, "hosts": hosts, "groups": groups}


def read_plan(text: str, found: object) -> Plan:
    """The plan that a file of that name describes."""
    whole: dict[str, Any] = dict(found) if isinstance(found, dict) else {}
    own = {word: whole.pop(word, {}) for word in _WORDS}
    for word, value in own.items():
        if not isinstance(value, dict):
            raise TargetError(f"{word!r} is an object, not {value!r}"[:200], where=text)
    topology = from_data(text, whole if isinstance(found, dict) else found)
    reader = _Reader(text, topology, own)
    boxes: dict[str, Box] = {}
    enters: dict[Port | str, tuple[str, int]] = {}
    leaves: dict[tuple[str, int], Port | str] = {}
    for name, given in own["boxes"].items():
        boxes[name] = reader.box(name, given)
        for end, (near, arrives) in enumerate(reader.link(name, given)):
            if near in enters:
                raise TargetError(
                    f"{enters[near][0]} and {name} are on the same link", where=text,
                    remedy="put a switch between them",
                )  # fmt: skip
            enters[near], leaves[name, end] = (name, end), arrives
    return Plan(topology, boxes, enters, leaves, reader.rules(own["policy"]))


def _is_one(name: object, known: Container[str]) -> bool:
    """Is it a name, and known?  A file may have anything in its place."""
    return isinstance(name, str) and name in known


class _Reader:
    """Looks at what a file says, and names what is wrong with it."""

    def __init__(self, text: str, topology: Topology, own: Mapping[str, Mapping[str, Any]]) -> None:
        self._where, self._topology, self._boxes = text, topology, own["boxes"]
        self._groups: dict[str, frozenset[str]] = {ANY: frozenset(topology.hosts)}
        taken = self._places = frozenset((*topology.hosts, *topology.switches))
        for name, members in own["groups"].items():
            if name in taken:
                raise self._wrong(f"the group {name} has the name of a host or switch")
            self._groups[name] = self.hosts(f"the group {name}", members)
        for name in self._boxes:
            if name in taken or name in self._groups:
                raise self._wrong(f"two things are called {name}", "give the box another name")

    def _wrong(self, what: str, remedy: str = "") -> TargetError:
        return TargetError(what[:300], where=self._where, remedy=remedy)

    def hosts(self, what: str, given: object) -> frozenset[str]:
        """Hosts by names of hosts or groups."""
        names = [given] if isinstance(given, str) else given
        if not isinstance(names, list) or not all(isinstance(name, str) for name in names):
            raise self._wrong(f"{what} lists names of hosts, not {given!r}")
        return frozenset(host for name in names for host in self._host(what, name))

    def _host(self, what: str, name: str) -> Iterable[str]:
        if name in self._topology.at:
            return (name,)
        if name not in self._groups:
            known = [*self._groups, *self._topology.hosts]
            raise self._wrong(f"{what} names an unknown host {name!r}", nearest(name, known))
        return self._groups[name]

    def _pairs(self, what: str, rows: object) -> Pairs:
        if not isinstance(rows, list) or any(not isinstance(r, list) or len(r) != 2 for r in rows):
            raise self._wrong(
                f"{what} is a list of pairs, not {rows!r}", 'as in [["guests", "web"]]'
            )
        return tuple([(self.hosts(what, src), self.hosts(what, dst)) for src, dst in rows])

    # ---- boxes

    def box(self, name: str, given: object) -> Box:
        if not isinstance(given, dict) or not _is_one(given.get("kind"), KINDS):
            kind = given.get("kind") if isinstance(given, dict) else given
            raise self._wrong(
                f"{name} is no kind of box: {kind!r}", nearest(str(kind), list(KINDS))
            )
        kind = given["kind"]
        for word in given:
            if word not in _SETTINGS:
                raise self._wrong(f"a box has no {word!r}", nearest(word, _SETTINGS))
        for word in KINDS[kind][1]:
            if word not in given:
                raise self._wrong(f"{name} does not say its {word}", f'"{word}": ...')
        if type(given.get("size", 0)) is not int or given.get("size", 0) < 0:
            raise self._wrong(f"the size of {name} is a number of facts, not {given['size']!r}")
        own = self._own(given) if kind in ON_HOSTS else ""
        if own in self.hosts(f"'servers' of {name}", given.get("servers", [])):
            raise self._wrong(
                f"{name} hands questions for {own} on to {own}", "name other 'servers'"
            )
        return build(
            kind,
            Settings(
                name,
                self._topology.macs,
                self._pairs(f"'deny' of {name}", given.get("deny", [])),
                self._pairs(f"'allow' of {name}", given["allow"]) if "allow" in given else None,
                self._one(name, "address", given.get("address", own)),
                tuple(sorted(self.hosts(f"'servers' of {name}", given.get("servers", [])))),
                self.hosts(f"'suspect' of {name}", given.get("suspect", [])),
                self._one(name, "scrubber", given.get("scrubber", "")),
                given.get("size", 0),
                self._pairs(f"'ban' of {name}", given.get("ban", [])),
            ),
        )

    def _own(self, given: Mapping[str, Any]) -> str:
        """The host whose link the box is on; "" where `link` will complain."""
        on = given.get("on")
        return on[0] if isinstance(on, list) and on and _is_one(on[0], self._topology.at) else ""

    def _one(self, name: str, word: str, host: object) -> str:
        if host != "" and not _is_one(host, self._topology.at):
            raise self._wrong(
                f"{word!r} of {name} names an unknown host {host!r}",
                nearest(str(host), list(self._topology.hosts)),
            )
        return str(host)

    def link(self, name: str, given: Mapping[str, Any]) -> Sequence[tuple[Port | str, Port | str]]:
        """For each end of its link: what leaves there enters the box, and where the box's frames arrive."""
        on, topology = given.get("on"), self._topology
        if isinstance(on, list) and len(on) == 2 and _is_one(on[0], self._places):
            for a, p, b, q in topology.links:
                if [a, b] == on:
                    return ((a, p), (a, p)), ((b, q), (b, q))
                if [b, a] == on:
                    return ((b, q), (b, q)), ((a, p), (a, p))
            if on[0] in topology.at and topology.at[on[0]][0] == on[1]:
                return (on[0], on[0]), (topology.at[on[0]], topology.at[on[0]])
        links = [[a, b] for a, _, b, _ in topology.links]
        raise self._wrong(
            f"{name} is on no link: {on!r}",
            f"'on' names two switches, or a host and its switch: {links[:4]}",
        )

    # ---- the policy

    def rules(self, policy: Mapping[str, Any]) -> tuple[Rule, ...]:
        """All rows; those that no network can keep are refused."""
        found = []
        for word, rows in policy.items():
            if word not in RULES:
                raise self._wrong(f"no rule {word!r}", nearest(word, list(RULES)))
            size = 3 if word == "traverse" else 2
            if not isinstance(rows, list):
                raise self._wrong(f"{word} is a list of rows, not {rows!r}")
            for row in rows:
                if not isinstance(row, list) or len(row) != size:
                    raise self._wrong(f"a row of {word} has {size} names, not {row!r}")
                found.append(self._rule(word, row))
        for one in found:
            for other in found:
                forbids = other.invariant in ("Isolation", "FlowIsolation")
                if one.invariant == "Reachability" and forbids:
                    self._contradiction(one, other)
        return tuple(found)

    def _rule(self, word: str, row: Sequence[str]) -> Rule:
        box = row[2] if len(row) > 2 else ""
        if len(row) > 2 and not _is_one(box, self._boxes):
            raise self._wrong(
                f"{word} names an unknown box {box!r}", nearest(str(box), list(self._boxes))
            )
        src, dst = (self.hosts(word, name) for name in row[:2])
        said = f"{row[0]} > {row[1]}" + (f" by {box}" if box else "")
        return Rule(RULES[word], src, dst, box, said)

    def _contradiction(self, reach: Rule, isolate: Rule) -> None:
        word = next(word for word, name in RULES.items() if name == isolate.invariant)
        senders, receivers = sorted(reach.src & isolate.src), sorted(reach.dst & isolate.dst)
        both = next(((a, b) for a in senders for b in receivers if a != b), None)
        if both is not None:
            raise self._wrong(
                f"{both[0]} must reach {both[1]} (reach {reach.said}) and must not "
                f"({word} {isolate.said})",
                "take one of the two out",
            )
