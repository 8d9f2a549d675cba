"""Read the topology of a Mininet file, with its ports and addresses. Mininet need not be installed.

The file is a program, so it runs confined in another process (`mininet_main.py`).
"""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from collections.abc import Mapping
from functools import lru_cache
from ipaddress import IPv4Address, IPv4Interface, IPv4Network
from pathlib import Path
from typing import Any

from demi.core.errors import TargetError, line_of
from demi.core.formatting import plural
from demi.interpose.python.sandbox import unguarded
from demi.targets.sdn.controllers.sources import check_python_3
from demi.targets.sdn.network.topology import Address, Topology, numbers
from demi.targets.sdn.network.topology_file import check_topology

READ_SECONDS = 120
_REMEDY = (
    "let it define topos = {NAME: CLASS} or create a Mininet, and do nothing else before that;"
    " FILE.py:NAME,ARGUMENTS chooses a topology, as mn --topo does"
)


def read_mininet(text: str, path: Path, choice: str) -> Topology:
    """Return the topology called `text`, which is `choice` in a Mininet file. Raises TargetError."""
    if not path.is_file():
        raise TargetError(f"the topology file {path} does not exist", remedy="check the path")
    return _read(text, path.resolve(), choice, path.read_bytes())


@lru_cache(maxsize=16)
def _read(text: str, path: Path, choice: str, source: bytes) -> Topology:
    """Read a file once for each content, which is all that `source` is for."""
    check_python_3(path)
    found = _run(path, choice)
    if "error" in found:
        where = line_of(str(path), found["line"]) if found["line"] else str(path)
        problem = f"the Mininet file gives no network: {found['error']}"
        raise TargetError(problem, where=where, remedy=_REMEDY)
    try:
        return _assemble(text, path, found)
    except (ValueError, TypeError) as error:
        problem = f"the Mininet file has an invalid address, port or datapath id: {error}"
        raise TargetError(problem, where=str(path)) from None


def _run(path: Path, choice: str) -> dict[str, Any]:
    """Run a file in a confined process, and return what that reports."""
    command = [sys.executable, "-P", "-m", f"{__package__}.mininet_main", str(path), choice]
    try:
        with unguarded():
            done = subprocess.run(
                command,
                stdin=subprocess.DEVNULL,
                capture_output=True,
                env={**os.environ, "PYTHONHASHSEED": "0"},
                timeout=READ_SECONDS,
                check=False,
            )
        found: dict[str, Any] = json.loads(done.stdout)
    except subprocess.TimeoutExpired:
        return {"error": f"it was still running after {READ_SECONDS} seconds", "line": 0}
    except ValueError:
        said = done.stderr.decode("utf-8", "replace").strip().rpartition("\n")[2]
        return {"error": f"it ended with code {done.returncode} {said}".strip(), "line": 0}
    return found


def _node_name(name: str, kind: str) -> str:
    """Return a name that demi accepts, in which a digit cannot come first and c1 is a controller."""
    name = re.sub(r"[^\w.]", "_", name)
    return kind + name if re.fullmatch(r"c\d+|\d.*", name) else name


def _assemble(text: str, path: Path, found: Mapping[str, Any]) -> Topology:
    """Make a topology of what a script has described. Raises TargetError, or ValueError for a bad value."""
    switches = {name: _node_name(name, "s") for name in found["switches"]}
    hosts = {name: _node_name(name, "h") for name in found["hosts"]}
    at: dict[str, tuple[str, int]] = {}
    links = []
    for a, b, p, q in found["links"]:
        if a in switches and b in switches:
            links.append((switches[a], int(p), switches[b], int(q)))
            continue
        host, switch, port = (a, b, q) if b in switches else (b, a, p)
        if switch not in switches or hosts[host] in at:
            raise TargetError(
                f"the host {host} has a link to another host, or several links",
                where=str(path),
                remedy="give each host one link, to a switch; hosts that route are not simulated",
            )
        at[hosts[host]] = switches[switch], int(port)
    given = {switches[name]: _dpid(name, options) for name, options in found["switches"].items()}
    places = {host: switch for host, (switch, _) in at.items()}
    ends = [[a, b] for a, _, b, _ in links]
    check_topology(path, {"switches": given, "hosts": places, "links": ends})
    ports = [*at.values(), *(link[:2] for link in links), *(link[2:] for link in links)]
    for switch, port in ports:
        if ports.count((switch, port)) > 1:
            raise TargetError(f"port {port} of {switch} has two links", where=str(path))
    dpids = numbers(list(given), {name: dpid for name, dpid in given.items() if dpid})
    base = IPv4Network(found["ip_base"], strict=False)
    macs = {}
    addresses = {}
    for number, (name, options) in enumerate(found["hosts"].items(), start=1):
        if hosts[name] in at:
            macs[hosts[name]] = int(str(options.get("mac") or f"{number:x}").replace(":", ""), 16)
            addresses[hosts[name]] = _address(options, f"{base[number]}/{base.prefixlen}")
    return Topology(
        text,
        tuple(sorted(dpids, key=dpids.__getitem__)),
        tuple(macs),
        at,
        tuple(links),
        dpids,
        macs,
        addresses,
        found["static_arp"],
        _remarks(path, found["commands"]),
    )


def _dpid(name: str, options: Mapping[str, Any]) -> int:
    """Return a switch's datapath id: the given hexadecimal one, or the first number in its name, or 0."""
    if options.get("dpid"):
        return int(str(options["dpid"]).replace(":", ""), 16)
    number = re.search(r"\d+", name)
    return int(number[0]) if number else 0


def _address(options: Mapping[str, Any], usual: str) -> Address:
    """Return a host's address. A default route without a gateway makes every address a neighbour."""
    text = str(options.get("ip") or usual)
    interface = IPv4Interface(text if "/" in text else f"{text}/8")
    route = str(options.get("defaultRoute") or "")
    gateway = re.search(r"\d+\.\d+\.\d+\.\d+", route)
    if gateway is None:
        return Address(int(interface.ip), 0 if route else interface.network.prefixlen)
    return Address(int(interface.ip), interface.network.prefixlen, int(IPv4Address(gateway[0])))


def _remarks(path: Path, commands: list[str]) -> tuple[str, ...]:
    """Tell the user about the commands of a script, which have not run."""
    commands = list(dict.fromkeys(commands))
    if not commands:
        return ()
    return (
        f"{path.name} has {plural(len(commands), 'command')} that demi did not run, such as"
        f" {commands[0][:60]!r}; what the network needs must be in the topology or the controller",
    )
