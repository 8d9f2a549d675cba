"""Read and validate a topology file, with an error message for each likely mistake.

{"hosts": {"h1": "s1"}, "links": [["s1", "s2"]]}
{"switches": {"core": 17, "edge": 0}, "hosts": {"anna": "edge"}, "links": [["core", "edge"]]}
"""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any

from demi.core.errors import TargetError, nearest
from demi.core.invisible import advise_on_line
from demi.core.text_files import read_text

SWITCHES_MAX = 200
HOSTS_MAX = 2000
DPID_MAX = (1 << 64) - 1
_NODE = re.compile(r"(?!c\d+$)[A-Za-z_][\w.]{0,30}")  # c1, c2... are controllers
Hosts = list[tuple[str, str]]
Links = list[tuple[str, str]]
_SHAPE = 'write {"hosts": {"h1": "s1"}, "links": [["s1", "s2"]]}'


def read_json(path: Path) -> object:
    """Parse a topology file as JSON. Raises TargetError."""
    text = read_text(path, TargetError)
    try:
        return once_each(text, str(path))
    except ValueError as error:
        remedy = (
            advise_on_line(text, error.lineno) if isinstance(error, json.JSONDecodeError) else ""
        )
        raise TargetError(
            f"the topology is not JSON: {error}", where=str(path), remedy=remedy
        ) from error


def once_each(text: str, where: str) -> object:
    """Parse JSON. Raises TargetError if an object has a duplicate key, and ValueError for invalid JSON."""
    try:
        found: object = json.loads(text, object_pairs_hook=_reject_duplicate_keys)
    except _NamedTwiceError as error:
        raise TargetError(
            f"{error} is listed twice", where=where, remedy="give each its own name"
        ) from None
    return found


class _NamedTwiceError(Exception):
    """A JSON object has a duplicate key, which the parser would otherwise silently overwrite."""


def _reject_duplicate_keys(pairs: list[tuple[str, object]]) -> dict[str, object]:
    """Build a JSON object from its pairs, and raise if a key occurs twice."""
    found = dict(pairs)
    if len(found) < len(pairs):
        names = [name for name, _ in pairs]
        raise _NamedTwiceError(repr(next(name for name in names if names.count(name) > 1)))
    return found


def check_topology(path: Path, found: object) -> tuple[dict[str, int], Hosts, Links]:
    """Validate a topology file's data, and return its datapath ids (0 for any), hosts and links.

    Raises TargetError for the first mistake.
    """
    given, hosts, links = _check_structure(path, found)
    named = [*given, *(switch for _, switch in hosts), *(end for link in links for end in link)]
    names = list(dict.fromkeys(named))
    if not 1 <= len(names) <= SWITCHES_MAX or len(hosts) > HOSTS_MAX:
        raise TargetError(
            f"a topology must have 1 to {SWITCHES_MAX} switches and at most {HOSTS_MAX} hosts",
            where=str(path),
        )
    both = [host for host, _ in hosts if host in names]
    if both:
        raise TargetError(
            f"{both[0]!r} is used as the name of both a host and a switch",
            where=str(path),
            remedy="give each its own name",
        )
    if not given:
        _check_connected(path, names, links)
    return {name: given.get(name, 0) for name in names}, hosts, links


def _check_structure(path: Path, found: object) -> tuple[dict[str, int], Hosts, Links]:
    """Check the types and names in a topology file, and return its switches, hosts and links."""
    known: dict[str, Any] = found if isinstance(found, dict) else {"hosts": None}
    kept: dict[str, Any] = {key: known.get(key, kind) for key, kind in _KINDS.items()}
    switches = kept["switches"]
    hosts = kept["hosts"]
    links = kept["links"]
    if any(type(kept[key]) is not type(kind) for key, kind in _KINDS.items()):
        raise TargetError("this file does not describe a topology", where=str(path), remedy=_SHAPE)
    if "boxes" in known:
        raise TargetError(
            "this target does not support middleboxes",
            where=str(path),
            remedy="the target `boxes` has them",
        )
    for key in known:
        if key not in _KINDS:
            raise TargetError(
                f"a topology has no field called {key!r}",
                where=str(path),
                remedy=nearest(key, list(_KINDS)),
            )
    _check_ids(path, switches)
    for host, switch in hosts.items():
        _check_name(path, f"host {host}", host)
        _check_name(path, f"host {host}", switch)
    for index, link in enumerate(links):
        if not isinstance(link, list) or len(link) != 2:
            raise TargetError(
                f"link {index + 1} must join two switches, not {link!r}",
                where=str(path),
                remedy=_SHAPE,
            )
        for end in link:
            _check_name(path, f"link {index + 1}", end)
            if end in hosts:
                raise TargetError(
                    f"link {index + 1} must join switches, but {end!r} is a host",
                    where=str(path),
                    remedy=(
                        "attach hosts under 'hosts', and give switches names that differ from "
                        "the hosts'"
                    ),
                )
            if switches and end not in switches:
                raise TargetError(
                    f"link {index + 1} names an unknown switch {end!r}",
                    where=str(path),
                    remedy="list every switch under 'switches', or omit that key",
                )
    for host, switch in hosts.items():
        if switches and switch not in switches:
            raise TargetError(
                f"host {host} names an unknown switch {switch!r}",
                where=str(path),
                remedy=nearest(str(switch), list(switches)),
            )
    return switches, list(hosts.items()), [(link[0], link[1]) for link in links]


_KINDS: dict[str, object] = {"switches": {}, "hosts": {}, "links": []}


def _check_ids(path: Path, switches: dict[str, Any]) -> None:
    """Raise TargetError unless every switch has a valid name and a valid, unique datapath id."""
    seen: dict[int, str] = {}
    for name, dpid in switches.items():
        _check_name(path, "'switches'", name)
        if type(dpid) is not int or not 0 <= dpid <= DPID_MAX:
            raise TargetError(
                f"switch {name} has an invalid datapath id {dpid!r}",
                where=str(path),
                remedy="use a positive number, or 0 to have one assigned",
            )
        if dpid and dpid in seen:
            raise TargetError(
                f"{seen[dpid]} and {name} have the same datapath id {dpid}", where=str(path)
            )
        seen[dpid] = name


def _check_connected(path: Path, names: list[str], links: Links) -> None:
    """Raise TargetError if the switches are not all connected, which usually means a misspelt name."""
    reached = {names[0]}
    todo = [names[0]]
    while todo:
        here = todo.pop()
        for a, b in links:
            for near, far in ((a, b), (b, a)):
                if near == here and far not in reached:
                    reached.add(far)
                    todo.append(far)
    apart = [name for name in names if name not in reached]
    if apart:
        raise TargetError(
            f"no links lead from {names[0]} to {', '.join(apart)}",
            where=str(path),
            remedy="add the missing link, or correct a misspelt switch name",
        )


def _check_name(path: Path, what: str, name: object) -> None:
    """Raise TargetError unless `name` is a valid host or switch name."""
    if isinstance(name, str) and _NODE.fullmatch(name):
        return
    raise TargetError(
        f"{what} contains {name!r}, which is not a valid host or switch name",
        where=str(path),
        remedy=(
            "start with a letter and use letters, digits, _ and .; c1, c2... are reserved for "
            "controllers"
        ),
    )
