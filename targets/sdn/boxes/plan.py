"""Read a network with middleboxes, and its policy, from a JSON file.

    {"hosts": {"ann": "s1", "web": "s2"}, "links": [["s1", "s2"]],
     "groups": {"guests": ["ann"]},
     "boxes": {"fw": {"kind": "firewall", "on": ["s1", "s2"], "deny": [["guests", "web"]]}},
     "policy": {"isolate": [["guests", "web"]]}}

A box sits on a link, so switches and controllers are unaware of it. Each policy row is [from, to],
which are hosts, groups or `*` for every host:

    isolate        nothing that `from` sends reaches `to`
    flow-isolate   only responses to its own requests reach `to`
    data-isolate   no data of `from` reaches `to` by any path
    traverse       whatever reaches `to` has passed the box that is named third
    reach          a request from `from` reaches `to`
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
    "isolate": "Isolation",
    "flow-isolate": "FlowIsolation",
    "data-isolate": "DataIsolation",
    "traverse": "Traversal",
    "reach": "Reachability",
}
DOCS = {
    "Isolation": "no packet reaches a host from one that it is isolated from",
    "FlowIsolation": "isolated hosts receive only responses to their own requests",
    "DataIsolation": "no host receives data from a host that it is isolated from",
    "Traversal": "every delivered packet has passed the middlebox that the policy requires",
    "Reachability": "every request that the policy requires is delivered, or answered by a cache",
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
    """One row of the policy.

    `box` is for `traverse` rules, and `said` is a label such as `guests > web`.
    """

    invariant: str
    src: frozenset[str]
    dst: frozenset[str]
    box: str
    said: str

    def broken(self, host: str, packet: Packet) -> str:
        """Describe how this packet violates the rule by reaching `host`, or return "" if it does not."""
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
        """Describe the violation in which a required request from `src` never reaches `dst`."""
        return f"a question of {src} never reaches {dst}, though links lead there"


@dataclass(frozen=True, slots=True)
class Plan:
    """A topology with its middleboxes and policy rules.

    Attributes:
        enters: For a switch port or a host, the box and link end that its frames enter.
        leaves: For a box and link end, the port or host at which its frames arrive.
    """

    topology: Topology
    boxes: Mapping[str, Box]
    enters: Mapping[Port | str, tuple[str, int]]
    leaves: Mapping[tuple[str, int], Port | str]
    rules: tuple[Rule, ...]


def find_plan(text: str, defect: str = "", without: str = "") -> Plan:
    """Load the plan of a JSON file or of a built-in scenario such as `office:20`. Raises TargetError.

    Args:
        defect: The defect to add to a built-in scenario.
        without: Comma-separated hosts to remove.
    """
    if text.lower().endswith(".json") and defect:
        raise TargetError(
            "a defect can be selected only for a built-in scenario, not for a file", where=text
        )
    found = read_json(Path(text)) if text.lower().endswith(".json") else scenario(text, defect)
    return read_plan(text, _without_hosts(found, without.split(",")) if without else found)


def _without_hosts(found: object, gone: Sequence[str]) -> object:
    """Return the file's data with these hosts removed from the host list and the groups."""
    if not isinstance(found, dict):
        return found
    groups = {
        name: [host for host in members if host not in gone]
        for name, members in found.get("groups", {}).items()
    }
    hosts = {host: switch for host, switch in found.get("hosts", {}).items() if host not in gone}
    return {**found, "hosts": hosts, "groups": groups}


def read_plan(text: str, found: object) -> Plan:
    """Validate the parsed JSON `found` and build its plan. `text` names the file in error messages."""
    whole: dict[str, Any] = dict(found) if isinstance(found, dict) else {}
    own = {word: whole.pop(word, {}) for word in _WORDS}
    for word, value in own.items():
        if not isinstance(value, dict):
            raise TargetError(f"{word!r} is an object, not {value!r}"[:200], where=text)
    topology = from_data(text, whole if isinstance(found, dict) else found)
    topology.require_simple("the target `boxes`")
    reader = _Reader(text, topology, own)
    boxes: dict[str, Box] = {}
    enters: dict[Port | str, tuple[str, int]] = {}
    leaves: dict[tuple[str, int], Port | str] = {}
    for name, given in own["boxes"].items():
        boxes[name] = reader.box(name, given)
        for end, (near, arrives) in enumerate(reader.link(name, given)):
            if near in enters:
                raise TargetError(
                    f"{enters[near][0]} and {name} are on the same link",
                    where=text,
                    remedy="put a switch between them",
                )
            enters[near] = (name, end)
            leaves[name, end] = arrives
    return Plan(topology, boxes, enters, leaves, reader.rules(own["policy"]))


def _is_known_name(name: object, known: Container[str]) -> bool:
    """Return whether an arbitrary JSON value is a string contained in `known`."""
    return isinstance(name, str) and name in known


class _Reader:
    """Validates the groups, boxes and policy of a plan file, with an error message for each mistake."""

    def __init__(
        self, text: str, topology: Topology, own: Mapping[str, Mapping[str, object]]
    ) -> None:
        """Resolve the host groups in `own`, the parsed sections of the plan file named `text`. Raises
        TargetError if a group or box reuses a name.
        """
        self._where = text
        self._topology = topology
        self._boxes = own["boxes"]
        self._groups: dict[str, frozenset[str]] = {ANY: frozenset(topology.hosts)}
        taken = self._places = frozenset((*topology.hosts, *topology.switches))
        for name, members in own["groups"].items():
            if name in taken:
                raise self._error(f"the group {name} has the name of a host or switch")
            self._groups[name] = self.hosts(f"the group {name}", members)
        for name in self._boxes:
            if name in taken or name in self._groups:
                raise self._error(
                    f"the name {name} is used twice in the network", "give the box another name"
                )

    def _error(self, what: str, remedy: str = "") -> TargetError:
        """Build a TargetError that points to the plan file."""
        return TargetError(what[:300], where=self._where, remedy=remedy)

    def hosts(self, what: str, given: object) -> frozenset[str]:
        """Resolve a host or group name, or a list of them, to a set of hosts."""
        names = [given] if isinstance(given, str) else given
        if not isinstance(names, list) or not all(isinstance(name, str) for name in names):
            raise self._error(f"{what} must list host names, not {given!r}")
        return frozenset(host for name in names for host in self._resolve_name(what, name))

    def _resolve_name(self, what: str, name: str) -> Iterable[str]:
        """Return the hosts that one host or group name stands for."""
        if name in self._topology.at:
            return (name,)
        if name not in self._groups:
            known = [*self._groups, *self._topology.hosts]
            raise self._error(f"{what} names an unknown host {name!r}", nearest(name, known))
        return self._groups[name]

    def _pairs(self, what: str, rows: object) -> Pairs:
        """Parse a list of [from, to] rows into pairs of host sets."""
        if not isinstance(rows, list) or any(not isinstance(r, list) or len(r) != 2 for r in rows):
            raise self._error(
                f"{what} must be a list of pairs, not {rows!r}", 'as in [["guests", "web"]]'
            )
        return tuple([(self.hosts(what, src), self.hosts(what, dst)) for src, dst in rows])

    # ---- boxes

    def box(self, name: str, given: object) -> Box:
        """Validate the settings of one middlebox, and build it."""
        if not isinstance(given, dict) or not _is_known_name(given.get("kind"), KINDS):
            kind = given.get("kind") if isinstance(given, dict) else given
            raise self._error(
                f"{name} has an unknown middlebox kind: {kind!r}", nearest(str(kind), list(KINDS))
            )
        kind = given["kind"]
        for word in given:
            if word not in _SETTINGS:
                raise self._error(
                    f"a middlebox has no field called {word!r}", nearest(word, _SETTINGS)
                )
        for word in KINDS[kind][1]:
            if word not in given:
                raise self._error(f"the middlebox {name} lacks the field {word}", f'"{word}": ...')
        if type(given.get("size", 0)) is not int or given.get("size", 0) < 0:
            raise self._error(
                f"the size of {name} must be a number of facts, not {given['size']!r}"
            )
        own = self._attached_host(given) if kind in ON_HOSTS else ""
        if own in self.hosts(f"'servers' of {name}", given.get("servers", [])):
            raise self._error(
                f"{name} forwards requests for {own} back to {own}", "name other 'servers'"
            )
        return build(
            kind,
            Settings(
                name,
                self._topology.macs,
                self._pairs(f"'deny' of {name}", given.get("deny", [])),
                self._pairs(f"'allow' of {name}", given["allow"]) if "allow" in given else None,
                self._check_host(name, "address", given.get("address", own)),
                tuple(sorted(self.hosts(f"'servers' of {name}", given.get("servers", [])))),
                self.hosts(f"'suspect' of {name}", given.get("suspect", [])),
                self._check_host(name, "scrubber", given.get("scrubber", "")),
                given.get("size", 0),
                self._pairs(f"'ban' of {name}", given.get("ban", [])),
            ),
        )

    def _attached_host(self, given: Mapping[str, object]) -> str:
        """Return the host on whose link a box sits, or "" if there is none."""
        on = given.get("on")
        return (
            on[0]
            if isinstance(on, list) and on and _is_known_name(on[0], self._topology.at)
            else ""
        )

    def _check_host(self, name: str, word: str, host: object) -> str:
        """Return the host that a setting names, or raise TargetError if it is unknown."""
        if host != "" and not _is_known_name(host, self._topology.at):
            raise self._error(
                f"{word!r} of {name} names an unknown host {host!r}",
                nearest(str(host), list(self._topology.hosts)),
            )
        return str(host)

    def link(
        self, name: str, given: Mapping[str, object]
    ) -> Sequence[tuple[Port | str, Port | str]]:
        """Find a box's link. For each end, return where frames enter the box from and where they leave to."""
        on = given.get("on")
        topology = self._topology
        if isinstance(on, list) and len(on) == 2 and _is_known_name(on[0], self._places):
            for a, p, b, q in topology.links:
                if [a, b] == on:
                    return ((a, p), (a, p)), ((b, q), (b, q))
                if [b, a] == on:
                    return ((b, q), (b, q)), ((a, p), (a, p))
            if on[0] in topology.at and topology.at[on[0]][0] == on[1]:
                return (on[0], on[0]), (topology.at[on[0]], topology.at[on[0]])
        links = [[a, b] for a, _, b, _ in topology.links]
        raise self._error(
            f"the middlebox {name} is placed on {on!r}, which is not a link",
            "'on' must name two linked switches, or a host and its switch; links include "
            f"{links[:4]}",
        )

    # ---- the policy

    def rules(self, policy: Mapping[str, object]) -> tuple[Rule, ...]:
        """Parse all policy rows. Raises TargetError for malformed or contradictory ones."""
        found = []
        for word, rows in policy.items():
            if word not in RULES:
                raise self._error(
                    f"a policy has no kind of rule called {word!r}", nearest(word, list(RULES))
                )
            size = 3 if word == "traverse" else 2
            if not isinstance(rows, list):
                raise self._error(f"{word} must be a list of rows, not {rows!r}")
            for row in rows:
                if not isinstance(row, list) or len(row) != size:
                    raise self._error(f"each row of {word} must have {size} names, not {row!r}")
                found.append(self._parse_rule(word, row))
        for rule in found:
            for other in found:
                forbids = other.invariant in ("Isolation", "FlowIsolation")
                if rule.invariant == "Reachability" and forbids:
                    self._reject_contradiction(rule, other)
        return tuple(found)

    def _parse_rule(self, word: str, row: Sequence[str]) -> Rule:
        """Build the rule for one policy row of the kind `word`."""
        box = row[2] if len(row) > 2 else ""
        if len(row) > 2 and not _is_known_name(box, self._boxes):
            raise self._error(
                f"{word} names an unknown box {box!r}", nearest(str(box), list(self._boxes))
            )
        src, dst = (self.hosts(word, name) for name in row[:2])
        said = f"{row[0]} > {row[1]}" + (f" by {box}" if box else "")
        return Rule(RULES[word], src, dst, box, said)

    def _reject_contradiction(self, reach: Rule, isolate: Rule) -> None:
        """Raise TargetError if a pair of hosts is covered by both a reach rule and an isolation rule."""
        word = next(word for word, name in RULES.items() if name == isolate.invariant)
        senders = sorted(reach.src & isolate.src)
        receivers = sorted(reach.dst & isolate.dst)
        both = next(((a, b) for a in senders for b in receivers if a != b), None)
        if both is not None:
            raise self._error(
                f"{both[0]} must reach {both[1]} (reach {reach.said}) and must not "
                f"({word} {isolate.said})",
                "remove one of the two rules",
            )
