"""Which worker of a server gets a connection.

All who wait at a socket are woken in the order in which they began to, and the first one takes it; sockets
that share a port take turns.  Linux promises no order, so an interruption with `workers` lets the first ones
go to the end of the line.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from demi.interpose.processes.node import ProcessNode
from demi.interpose.processes.syscalls.readiness import Interest
from demi.machine.tcp import LISTEN


def _lines(node: ProcessNode) -> Iterator[list[Any]]:
    """Who waits, for each socket that listens."""
    for there in node.machine.listening.values():
        sockets: Any = there
        yield from (one.watch for one in sockets)
    yield from (one.watch for one in node.unix.values() if one.state == LISTEN)


def _waiting(line: list[Any]) -> list[Any]:
    """Without epolls that nobody asks now."""
    return [one for one in line if not isinstance(one, Interest) or one.epoll.watch]


def _sharing(node: ProcessNode) -> Iterator[dict[Any, None]]:
    """Sockets that listen at one port (SO_REUSEPORT)."""
    return (there for there in node.machine.listening.values() if all(one.shares for one in there))


def workers_of(node: ProcessNode) -> int:
    """How many could take the next connection, where they are most."""
    return max(map(len, [*map(_waiting, _lines(node)), *_sharing(node)]), default=0)


def pass_over(node: ProcessNode, many: int) -> None:
    """So many who are first go to the end of each line."""
    for line in _lines(node):
        waiting = _waiting(line)
        for one in waiting[: many % (len(waiting) or 1)]:
            line.remove(one)
            line.append(one)
    for there in _sharing(node):
        for one in [*there][: many % (len(there) or 1)]:
            there[one] = there.pop(one)
