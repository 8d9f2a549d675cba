"""Support nodes that speak Maelstrom's protocol: lines of JSON on standard input and output.

A printed line that names a receiver is a message and arrives on that node's standard input; all other
output is the node's log. As in Maelstrom, nodes are named n0, n1, ... and clients c0, c1, ... Each node
first gets an `init` message, and optionally a `topology` message.

Source: https://github.com/jepsen-io/maelstrom, `doc/protocol.md`, and where that differs its source.
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from math import ceil, sqrt
from typing import NamedTuple

from demi.core.clusters.client_lines import BURST_CLIENTS, FIRST_BURST_ADDRESS, REQUEST_CLIENTS
from demi.core.locations import WORKLOAD_CLIENT
from demi.core.service_lines import REJECTED_OUTPUT
from demi.interpose.framing.base import FramedMessage, json_or_text

_NODE = re.compile(r"n\d+")
_CLIENT = re.compile(r"c\d{1,9}")
CLIENTS_OF_A_NODE = 2
SERVICES_NODE = "services"
SERVICES = "lin-kv", "seq-kv", "lww-kv", "lin-tso"
CHECKED = "checked"
"""With this value of `Server.maelstrom`, a node's log marks the lines that Maelstrom would reject."""


def host_of(address: str, names: Sequence[str]) -> str:
    """Return which of the nodes `names` acts for a client or a service, or "" if there is no such one."""
    if address in SERVICES:
        return SERVICES_NODE
    clients = CLIENTS_OF_A_NODE * sum(1 for name in names if _NODE.fullmatch(name))
    if not _CLIENT.fullmatch(address):
        return ""
    number = int(address[1:])
    is_extra = 0 <= number - FIRST_BURST_ADDRESS < (BURST_CLIENTS + REQUEST_CLIENTS) * clients
    return WORKLOAD_CLIENT if number <= clients or is_extra else ""


class Addressed(NamedTuple):
    """A Maelstrom message with its receiver and its type."""

    to: str
    label: str
    data: FramedMessage


def read_line(line: str) -> Addressed | None:
    """Parse a printed line as a Maelstrom message, or return None if it is not one."""
    try:
        said = json.loads(line)
        to, body = said["dest"], said["body"]
        label = body.get("type", "message")
    except AttributeError, ValueError, KeyError, TypeError:
        return None
    return Addressed(str(to), str(label), FramedMessage(f"{line}\n".encode(), json_or_text))


def describe_undelivered(said: Addressed | None, names: Sequence[str]) -> str:
    """Return the notice for a line of standard output that reaches nobody. The node's log has the line."""
    if said is None:
        return (
            "a Maelstrom node printed a line to standard output that is no JSON object with `dest` and"
            " `body`; it is only in the node's log, and Maelstrom itself would fail, so log to standard error"
        )
    nodes = ", ".join(name for name in names if _NODE.fullmatch(name))
    return (
        f"a Maelstrom node sent a message to {said.to[:40]!r}, which is no node, client or service, so it is"
        f" only in the sender's log; the nodes are {nodes}"
    )


def _find_mistake(line: str, names: Sequence[str]) -> str:
    try:  # Maelstrom's parser ignores whatever follows the first value.
        message, _ = json.JSONDecoder().raw_decode(line.lstrip())
    except ValueError:
        message = None
    if not isinstance(message, dict):
        return "a line that is no message"
    if message.keys() - {"src", "dest", "body", "id"} or type(message.get("id", 0)) is not int:
        return "a message with a wrong field beside its body"
    for field, role in ("src", "sender"), ("dest", "receiver"):
        address = message.get(field)
        if not isinstance(address, str):
            return f"a message without a {role}"
        if not (address in names if _NODE.fullmatch(address) else host_of(address, names)):
            return f"a message with an unknown {role}"
    return ""


def describe_rejection(line: str, names: Sequence[str]) -> str:
    """Return what to log about a line of standard output, or "" if Maelstrom would accept it."""
    mistake = _find_mistake(line, names)
    return f"{REJECTED_OUTPUT}{mistake}: {line[:200]!r}" if mistake else ""


ANSWERS = "init_ok", "topology_ok"
"""The replies to the initial messages, which are addressed to no real node."""


def first_lines(name: str, names: Sequence[str], neighbours: bool) -> bytes:
    """Return the `init` message for a node, and with `neighbours` its `topology`; empty for a client."""
    nodes = [name for name in names if _NODE.fullmatch(name)]
    if name not in nodes:
        return b""
    bodies: list[dict[str, object]] = [
        {"type": "init", "msg_id": 1, "node_id": name, "node_ids": nodes}
    ]
    if neighbours:
        bodies.append({"type": "topology", "msg_id": 2, "topology": grid(nodes)})
    said = [{"src": "c0", "dest": name, "body": body} for body in bodies]
    return b"".join(json.dumps(message).encode() + b"\n" for message in said)


def grid(nodes: Sequence[str]) -> dict[str, list[str]]:
    """Return each node's neighbours in a square grid, which is Maelstrom's default topology."""
    width = ceil(sqrt(len(nodes)))
    found = {}
    for index, node in enumerate(nodes):
        row, column = divmod(index, width)
        beside = ((row + 1, column), (row - 1, column), (row, column + 1), (row, column - 1))
        places = [r * width + c for r, c in beside if r >= 0 and 0 <= c < width]
        found[node] = [nodes[place] for place in places if place < len(nodes)]
    return found
