"""Networks with boxes that come with demi, as the files that describe them, each with its defects.

A defect is a change of the file, such as a rule that somebody deleted, so each scenario is
a function that writes the file.

After the scenarios of Panda et al., NSDI'17, section 5.  The number of hosts is free: `office:100`.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from demi.core.errors import TargetError, nearest

File = dict[str, Any]
HOSTS = 8  # where none are asked for


def office(count: int, defect: str) -> File:
    """A firewall between the outside and an office with servers, private and quarantined hosts.

    There is a second way in, with a firewall of its own.
    """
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
    """A cache and a firewall between readers and a server whose data guests may not see."""
    groups = _groups(count, ("members", "guests"))
    cache: dict[str, Any] = {"kind": "cache", "on": ["s1", "s2"], "deny": [["guests", "db"]]}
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
    """What suspicious hosts send is sent to a scrubber first; there may be a way round the detector."""
    groups = _groups(count, ("suspects", "servers"))
    links = [["s1", "s2"], ["s2", "s3"]] + ([["s1", "s3"]] if defect == "way-round" else [])
    return {
        "hosts": {**_hosts(groups, {"suspects": "s1"}, "s3"), "scrub": "s2"},
        "links": links,
        "groups": groups,
        "boxes": {
            "ids": {
                "kind": "ids", "on": ["s1", "s2"], "suspect": ["suspects"], "scrubber": "scrub",
            },
            "scrubber": {"kind": "scrubber", "on": ["scrub", "s2"]},
        },
        "policy": {
            "reach": [["suspects", "servers"]],
            "traverse": [["suspects", "servers", "scrubber"]],
        },
    }  # fmt: skip


def home(count: int, defect: str) -> File:
    """Hosts behind a NAT, which nobody outside can begin to talk to."""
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
    """Staff and servers in an office, and a balancer outside that hands questions on to servers inside.

    wrong-server: it hands some to the database, which staff may not read.  full-table: so it does, but the
    firewall remembers one flow only, and such a question needs two.
    """
    groups = _groups(count, ("staff",))
    firewall: dict[str, Any] = {"kind": "firewall", "on": ["office", "dmz"]}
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
    """A guest who asks the trap is banned before an answer comes.  forgotten-ban: until others are banned."""
    groups = _groups(count, ("guests", "servers"))
    firewall: dict[str, Any] = {"kind": "firewall", "on": ["rooms", "dmz"]}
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
    """So many firewalls in a row, the last of which keeps a from asking b."""
    boxes = {f"fw{at}": _firewall(f"s{at}", f"s{at + 1}", []) for at in range(1, count + 1)}
    if defect != "deleted-rule":
        boxes[f"fw{count}"]["deny"] = [["a", "b"]]
    return {
        "hosts": {"a": "s1", "b": f"s{count + 1}"},
        "links": [[f"s{at}", f"s{at + 1}"] for at in range(1, count + 1)],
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
"""Name -> the function, and its defects."""


def scenario(text: str, defect: str) -> File:
    """The file of `NAME` or `NAME:HOSTS`.  Raises TargetError."""
    named = re.fullmatch(r"(\w+)(?::([1-9]\d{0,3}))?", text)
    if named is None or named[1] not in SCENARIOS:
        known = nearest(text.partition(":")[0], list(SCENARIOS))
        raise TargetError(
            f"no network {text!r}",
            remedy=f"{known}; office:100 has 100 hosts; or a file that ends in .json",
        )
    write, defects = SCENARIOS[named[1]]
    if defect and defect not in defects:
        raise TargetError(f"{named[1]} has no defect {defect!r}", remedy=nearest(defect, defects))
    return write(int(named[2] or HOSTS), defect)


def _groups(count: int, names: Sequence[str]) -> dict[str, list[str]]:
    """So many hosts, shared out among groups."""
    found: dict[str, list[str]] = {name: [] for name in names}
    for number in range(max(count, len(names))):
        found[names[number % len(names)]].append(f"h{number + 1}")
    return found


def _hosts(groups: Mapping[str, list[str]], at: Mapping[str, str], other: str) -> dict[str, str]:
    """host -> switch."""
    return {host: at.get(name, other) for name, hosts in groups.items() for host in hosts}


def _firewall(a: str, b: str, deny: Sequence[Sequence[str]]) -> File:
    return {"kind": "firewall", "on": [a, b], "deny": [list(row) for row in deny]}
