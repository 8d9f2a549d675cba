"""Built-in middlebox scenarios, each a function that returns the contents of a plan file.

A defect is a change to that file, such as a deleted rule. The number of hosts is a parameter, as in
`office:100`. The scenarios follow Panda et al., NSDI'17, section 5.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from demi.core.errors import TargetError, nearest

File = dict[str, Any]
HOSTS = 8  # where none are asked for


def office(count: int, defect: str) -> File:
    """Return an office with public, private and quarantined hosts, and two firewalled paths from outside."""
    groups = _groups(count, ("outside", "public", "private", "quarantined"))
    deny = [["outside", "private"], ["outside", "quarantined"], ["quarantined", "outside"]]
    less = [row for row in deny if row != ["outside", "private"]]
    return {
        "hosts": _hosts(groups, {"outside": "edge"}, "core"),
        "links": [["edge", "core"], ["edge", "spare"], ["spare", "core"]],
        "groups": groups,
        "boxes": {
            "fw1": _firewall("edge", "core", less if defect == "deleted-rule" else deny),
            "fw2": _firewall("spare", "core", less if defect == "backup-rule" else deny),
        },
        "policy": {
            "reach": [["outside", "public"], ["private", "outside"]],
            "isolate": [["outside", "quarantined"], ["quarantined", "outside"]],
            "flow-isolate": [["outside", "private"]],
        },
    }


def library(count: int, defect: str) -> File:
    """Return a network with a cache and a firewall in front of a server whose data guests may not see."""
    groups = _groups(count, ("members", "guests"))
    cache: dict[str, object] = {"kind": "cache", "on": ["s1", "s2"], "deny": [["guests", "db"]]}
    if defect == "open-cache":
        del cache["deny"]
    return {
        "hosts": {**_hosts(groups, {}, "s1"), "db": "s3"},
        "links": [["s1", "s2"], ["s2", "s3"]],
        "groups": groups,
        "boxes": {"cache": cache, "fw": _firewall("s2", "s3", [["guests", "db"]])},
        "policy": {"reach": [["members", "db"]], "data-isolate": [["db", "guests"]]},
    }


def lab(count: int, defect: str) -> File:
    """Return a network whose detector diverts suspect traffic to a scrubber. A defect adds a bypass."""
    groups = _groups(count, ("suspects", "servers"))
    links = [["s1", "s2"], ["s2", "s3"]] + ([["s1", "s3"]] if defect == "way-round" else [])
    return {
        "hosts": {**_hosts(groups, {"suspects": "s1"}, "s3"), "scrub": "s2"},
        "links": links,
        "groups": groups,
        "boxes": {
            "ids": {
                "kind": "ids",
                "on": ["s1", "s2"],
                "suspect": ["suspects"],
                "scrubber": "scrub",
            },
            "scrubber": {"kind": "scrubber", "on": ["scrub", "s2"]},
        },
        "policy": {
            "reach": [["suspects", "servers"]],
            "traverse": [["suspects", "servers", "scrubber"]],
        },
    }


def home(count: int, defect: str) -> File:
    """Return a home network behind a NAT, which must block connections from outside."""
    groups = _groups(count, ("home", "internet"))
    nat = {"nat": {"kind": "nat", "on": ["s1", "s2"], "address": "public"}}
    return {
        "hosts": {**_hosts(groups, {"home": "s1"}, "s2"), "public": "s1"},
        "links": [["s1", "s2"]],
        "groups": groups,
        "boxes": {} if defect == "bridged" else nat,
        "policy": {"reach": [["home", "internet"]], "flow-isolate": [["internet", "home"]]},
    }


def shop(count: int, defect: str) -> File:
    """Return an office whose servers are reached through a load balancer outside its firewall.

    With the defect `wrong-server`, the balancer also forwards to the database, which staff may not
    read. With `full-table` it does so too, but the firewall remembers only one of the two flows needed.
    """
    groups = _groups(count, ("staff",))
    firewall: dict[str, object] = {"kind": "firewall", "on": ["office", "dmz"]}
    firewall["allow"] = [["staff", "www"], ["www", "web"], ["www", "db"]]
    if defect == "full-table":
        firewall["size"] = 1
    servers = ["web", "db"] if defect else ["web"]
    return {
        "hosts": {**_hosts(groups, {}, "office"), "web": "office", "db": "office", "www": "dmz"},
        "links": [["office", "dmz"]],
        "groups": groups,
        "boxes": {
            "fw": firewall,
            "guard": _firewall("db", "office", [["staff", "db"]]),
            "balancer": {"kind": "balancer", "on": ["www", "dmz"], "servers": servers},
        },
        "policy": {"data-isolate": [["db", "staff"]]},
    }


def hotel(count: int, defect: str) -> File:
    """Return a network whose firewall bans guests that contact a trap.

    With `forgotten-ban`, bans get evicted.
    """
    groups = _groups(count, ("guests", "servers"))
    firewall: dict[str, object] = {"kind": "firewall", "on": ["rooms", "dmz"]}
    firewall["ban"] = [["guests", "trap"]]
    if defect == "forgotten-ban":
        firewall["size"] = 3
    return {
        "hosts": {**_hosts(groups, {"guests": "rooms"}, "dmz"), "trap": "dmz"},
        "links": [["rooms", "dmz"]],
        "groups": groups,
        "boxes": {"fw": firewall},
        "policy": {"data-isolate": [["trap", "guests"]]},
    }


def chain(count: int, defect: str) -> File:
    """Return a chain of `count` firewalls, the last of which blocks requests from a to b."""
    boxes = {
        f"fw{number}": _firewall(f"s{number}", f"s{number + 1}", [])
        for number in range(1, count + 1)
    }
    if defect != "deleted-rule":
        boxes[f"fw{count}"]["deny"] = [["a", "b"]]
    return {
        "hosts": {"a": "s1", "b": f"s{count + 1}"},
        "links": [[f"s{number}", f"s{number + 1}"] for number in range(1, count + 1)],
        "boxes": boxes,
        "policy": {"flow-isolate": [["a", "b"]]},
    }


SCENARIOS: Mapping[str, tuple[Callable[[int, str], File], tuple[str, ...]]] = {
    "office": (office, ("deleted-rule", "backup-rule")),
    "library": (library, ("open-cache",)),
    "lab": (lab, ("way-round",)),
    "home": (home, ("bridged",)),
    "shop": (shop, ("wrong-server", "full-table")),
    "hotel": (hotel, ("forgotten-ban",)),
    "chain": (chain, ("deleted-rule",)),
}
"""The function and the available defects of each scenario."""


def scenario(text: str, defect: str) -> File:
    """Return the plan data of the scenario `NAME` or `NAME:HOSTS`. Raises TargetError."""
    named = re.fullmatch(r"(\w+)(?::([1-9]\d{0,3}))?", text)
    if named is None or named[1] not in SCENARIOS:
        known = nearest(text.partition(":")[0], list(SCENARIOS))
        raise TargetError(
            f"there is no built-in network called {text!r}",
            remedy=f"{known}; add a size, as in office:100, or give a file that ends in .json",
        )
    write, defects = SCENARIOS[named[1]]
    if defect and defect not in defects:
        raise TargetError(f"{named[1]} has no defect {defect!r}", remedy=nearest(defect, defects))
    return write(int(named[2] or HOSTS), defect)


def _groups(count: int, names: Sequence[str]) -> dict[str, list[str]]:
    """Distribute `count` hosts round-robin among the named groups."""
    found: dict[str, list[str]] = {name: [] for name in names}
    for number in range(max(count, len(names))):
        found[names[number % len(names)]].append(f"h{number + 1}")
    return found


def _hosts(
    groups: Mapping[str, list[str]], switches: Mapping[str, str], other: str
) -> dict[str, str]:
    """Map each host to its switch: the one that `switches` gives for its group, or else `other`."""
    return {host: switches.get(name, other) for name, hosts in groups.items() for host in hosts}


def _firewall(a: str, b: str, deny: Sequence[Sequence[str]]) -> File:
    """Return the settings of a firewall on the link between switches `a` and `b`."""
    return {"kind": "firewall", "on": [a, b], "deny": [list(row) for row in deny]}
