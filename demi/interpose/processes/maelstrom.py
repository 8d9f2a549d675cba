"""Nodes that speak Maelstrom: lines of JSON on the standard input and output instead of connections.

A line that a program prints names its receiver, so a message is a line that arrives on
another node's standard input; everything else that it prints is its log, as ever.

As in Maelstrom nodes are called n1, n2, ... and clients c1, c2, ...; each node is first told its name by an
`init` message, and where that is wanted who its neighbours are.  Messages between two nodes keep their order
here.

Source: https://github.com/jepsen-io/maelstrom, `doc/protocol.md`.
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from math import ceil, sqrt
from typing import NamedTuple

from demi.interpose.framing.base import FramedMessage, json_or_text

_NODE = re.compile(r"n\d+")


class Addressed(NamedTuple):
    """A line for another node."""

    to: str
    label: str
    data: FramedMessage


def read_line(line: str) -> Addressed | None:
    """A message, or None for something else that a program prints."""
    try:
        said = json.loads(line)
        to, label = said["dest"], said["body"]["type"]
    except (ValueError, KeyError, TypeError):
        return None
    return Addressed(str(to), str(label), FramedMessage(f"{line}\n".encode(), json_or_text))


ANSWERS = "init_ok", "topology_ok"
"""What nodes say to whoever sent the first lines, which is no node."""


def first_lines(name: str, names: Sequence[str], neighbours: bool) -> bytes:
    """What a node is told at its start; nothing for clients and services.

    neighbours: also who is next to whom, as in the workload `broadcast`.
    """
    nodes = [one for one in names if _NODE.fullmatch(one)]
    if name not in nodes:
        return b""
    bodies: list[dict[str, object]] = [
        {"type": "init", "msg_id": 0, "node_id": name, "node_ids": nodes}
    ]
    if neighbours:
        bodies.append({"type": "topology", "msg_id": 1, "topology": grid(nodes)})
    said = [{"src": "c0", "dest": name, "body": body} for body in bodies]
    return b"".join(json.dumps(one).encode() + b"\n" for one in said)


def grid(nodes: Sequence[str]) -> dict[str, list[str]]:
    """Each node with those beside it in rows of equal length, which is what Maelstrom does by itself."""
    width = ceil(sqrt(len(nodes)))
    found = {}
    for at, node in enumerate(nodes):
        row, column = divmod(at, width)
        beside = ((row + 1, column), (row - 1, column), (row, column + 1), (row, column - 1))
        places = [r * width + c for r, c in beside if r >= 0 and 0 <= c < width]
        found[node] = [nodes[place] for place in places if place < len(nodes)]
    return found
