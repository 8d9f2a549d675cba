"""Build a network of nodes from Linux namespaces, without root, and cut its links.

This file is copied into exported folders, so it imports only the standard library.

A process that `isolated` has started is the router. Each node is a further network namespace, which a
pair of virtual interfaces joins to the router. No interface leads out, and all of it ends with the process.
"""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

PATH = os.pathsep.join([*os.get_exec_path(), "/usr/sbin", "/sbin"])
PACKAGES = {
    "unshare": "util-linux",
    "nsenter": "util-linux",
    "mount": "mount",
    "ip": "iproute2",
    "ss": "iproute2",
}
"""The tools that are needed, each with its package in Debian."""
ROUTER = "10.0.255.254"


class NamespaceError(Exception):
    """This machine lacks a tool, a permission or a feature of the kernel."""


def tool(name: str) -> str:
    """Return the path of a tool. Raises NamespaceError if it is not installed."""
    path = shutil.which(name, path=PATH)
    if path is None:
        raise NamespaceError(f"{name} is not installed; it is in the package {PACKAGES[name]}")
    return path


def isolated(command: Sequence[str]) -> list[str]:
    """Return the words that run a command as the first process of new namespaces."""
    kinds = "--user", "--map-root-user", "--net", "--ipc", "--mount", "--pid", "--mount-proc"
    return [tool("unshare"), *kinds, "--fork", "--kill-child", *command]


def find_obstacle() -> str:
    """Return why this machine cannot build the network, or an empty string."""
    try:
        for name in PACKAGES:
            tool(name)
        _run(isolated([tool("ip"), "link", "add", "name", "one", "type", "veth"]))
    except NamespaceError as error:
        if "is not installed" in str(error):
            return str(error)
        return (
            f"{error}; this needs unprivileged user namespaces and the kernel's module veth. See the"
            " sysctls user.max_user_namespaces and kernel.apparmor_restrict_unprivileged_userns"
        )
    return ""


def _run(command: Sequence[str], lines: Sequence[str] = ()) -> str:
    done = subprocess.run(
        command, input="\n".join([*lines, ""]), capture_output=True, text=True, check=False
    )
    if done.returncode:
        raise NamespaceError(f"{os.path.basename(command[0])} failed: {done.stderr.strip()}")
    return done.stdout


def require_isolation() -> None:
    """Raise NamespaceError unless this process is one that `isolated` has started."""
    has_routes = len(Path("/proc/net/route").read_text().splitlines()) > 1
    if os.getpid() != 1 or has_routes:
        raise NamespaceError("this runs only in the new namespaces that were made for it")


class Network:
    """The nodes with these addresses, and the router between them."""

    def __init__(self, addresses: Mapping[str, str]) -> None:
        require_isolation()
        self._addresses = addresses
        self._spaces = {name: f"node{number}" for number, name in enumerate(addresses)}
        self._rules: dict[tuple[str, str, str], None] = {}
        _run([tool("mount"), "-t", "tmpfs", "none", "/run"])
        Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
        for name, address in addresses.items():
            space = self._spaces[name]
            self._configure(
                None,
                f"netns add {space}",
                f"link add name {space} type veth peer name eth0 netns {space}",
                f"address add {ROUTER}/32 dev {space}",
                f"link set dev {space} up",
                f"route add {address} dev {space}",
            )
            self._configure(
                name,
                "link set dev lo up",
                f"address add {address}/32 dev eth0",
                "link set dev eth0 up",
                f"route add default via {ROUTER} dev eth0 onlink",
            )
            allow_low_ports = "echo 0 > /proc/sys/net/ipv4/ip_unprivileged_port_start"
            _run(self.on(name, ["sh", "-c", allow_low_ports]))

    def on(self, node: str, command: Sequence[str]) -> list[str]:
        """Return the words that run a command on a node."""
        return [tool("nsenter"), f"--net=/run/netns/{self._spaces[node]}", *command]

    def count_packets(self) -> dict[str, int]:
        """Return how many packets each node has sent and received so far."""
        rows = (line.split() for line in Path("/proc/net/dev").read_text().splitlines()[2:])
        counts = {row[0]: int(row[2]) + int(row[10]) for row in rows}
        return {name: counts[f"{space}:"] for name, space in self._spaces.items()}

    def drop(self, sender: str, receiver: str) -> None:
        """Let the router drop the packets in one direction."""
        self._add_rule(sender, receiver, "blackhole")

    def reset(self, one: str, other: str) -> None:
        """End the connections between two nodes, and let new ones fail at once."""
        ways = (one, other), (other, one)
        for way in ways:
            self._add_rule(*way, "unreachable")
        for node, peer in ways:
            chosen = "state", "established", "dst", self._addresses[peer]
            _run(self.on(node, [tool("ss"), "-tnK", *chosen]))
            if _run(self.on(node, [tool("ss"), "-tnH", *chosen])).strip():
                raise NamespaceError("ss cannot end connections without CONFIG_INET_DIAG_DESTROY")

    def heal(self, sender: str, receiver: str) -> None:
        """Let the packets in one direction pass again."""
        for rule in [rule for rule in self._rules if rule[:2] == (sender, receiver)]:
            del self._rules[rule]
            self._change_rule("del", *rule)

    def _add_rule(self, *rule: str) -> None:
        sender, receiver, action = rule
        if rule not in self._rules:
            self._rules[sender, receiver, action] = None
            self._change_rule("add", *rule)

    def _change_rule(self, verb: str, sender: str, receiver: str, action: str) -> None:
        source = self._addresses[sender]
        destination = self._addresses[receiver]
        if action == "blackhole":  # On the sender itself, the rule would make its calls fail.
            self._configure(None, f"rule {verb} from {source} to {destination} {action}")
        else:
            self._configure(sender, f"rule {verb} to {destination} {action}")

    def _configure(self, node: str | None, *lines: str) -> None:
        command = [tool("ip"), "-batch", "-"]
        _run(command if node is None else self.on(node, command), lines)
