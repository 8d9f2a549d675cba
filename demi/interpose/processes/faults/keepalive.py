"""End connections to a machine that has lost power, as version 4 of the machine did.

Only its traces need this. `tcp_timers.py` does the job for later versions.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial
from typing import Any

from demi.interpose.processes.kernel.node import Delay, ProcessNode
from demi.interpose.processes.syscalls.sockets import Socket
from demi.machine.tcp import RESET, TcpSocket

_ENABLED = (1, 9)
_IDLE = (6, 4)
_INTERVAL = (6, 5)
_COUNT = (6, 6)
"""The level and number of SO_KEEPALIVE, TCP_KEEPIDLE, TCP_KEEPINTVL and TCP_KEEPCNT."""
_DEFAULT_INTERVAL_SECONDS = 75
_DEFAULT_COUNT = 9
_NS = 1_000_000_000


def start_probes(dying: ProcessNode, nodes: Sequence[ProcessNode]) -> list[ProcessNode]:
    """Arm the probes of all connections to a node that is about to lose power, and return their nodes.

    Linux's default idle time of two hours outlasts any run, so only a socket that sets one is probed.
    """
    probing = []
    for node in nodes:
        sockets = [*_sockets_to(dying, node)] if node is not dying else []
        for opened in sockets:
            interval = _option(opened, _INTERVAL) or _DEFAULT_INTERVAL_SECONDS
            count = _option(opened, _COUNT) or _DEFAULT_COUNT
            probe = partial(_probe, node, opened.pollable, dying, interval, count)
            node.alarms.append(Delay(node.time.now + _option(opened, _IDLE) * _NS, probe))
        probing += [node] * bool(sockets)
    return probing


def _sockets_to(peer: ProcessNode, node: ProcessNode) -> Iterator[Socket]:
    """Yield the sockets of a node that are connected to a peer and have keepalive switched on."""
    for opened in dict.fromkeys(
        one for process in node.processes for one in process.files.values()
    ):
        if isinstance(opened, Socket) and isinstance(opened.pollable, TcpSocket):
            is_to_peer = opened.pollable.remote[0] == peer.address
            if is_to_peer and _option(opened, _ENABLED) and _option(opened, _IDLE):
                yield opened


def _option(opened: Socket, key: tuple[int, int]) -> int:
    return int.from_bytes(opened.options.get(key, b"")[:4], "little")


def _probe(node: ProcessNode, end: Any, peer: ProcessNode, interval: int, left: int) -> None:
    """Reset a connection if its peer is back, which no longer knows it, or if all probes were in vain."""
    if peer.up or not left:
        end.take(RESET)
        end.wakes()
    else:
        again = partial(_probe, node, end, peer, interval, left - 1)
        node.alarms.append(Delay(node.time.now + interval * _NS, again))
