"""One pysyncobj node: an unmodified `SyncObj` with a simulated transport.

Messages are serialized at the transport, so nodes never share objects. Peers hash by index, because the
library keeps them in sets, whose order must not depend on `PYTHONHASHSEED`.
"""

from __future__ import annotations

import marshal
import pickle
from collections.abc import Callable, Sequence
from typing import Any

import pysyncobj
from pysyncobj.node import Node
from pysyncobj.transport import Transport

Packet = tuple[str, Any, Callable[[Any], Any]]
"""A serialized message: its type, its bytes and the function that decodes them."""

NEVER = (
    10**9
)  # log compaction, in entries and in seconds: it would gzip with a wall-clock time stamp
_REPLICATED = ["command", "command_v0"]
_PLAIN = 2  # the marshal version without references: equal messages, equal bytes


def pack(message: dict[str, Any]) -> Packet:
    """Serialize a message when it is sent. Equal messages give equal bytes in any process."""
    try:
        return message["type"], marshal.dumps(message, _PLAIN), marshal.loads
    except ValueError:  # something else than plain values inside
        return message["type"], pickle.dumps(message, 5), pickle.loads


class Peer(Node):  # type: ignore[misc]
    """The library's identity of a node, which hashes by index so that set order is deterministic."""

    def __init__(self, name: str, index: int) -> None:
        super().__init__(name)
        self.index = index

    def __hash__(self) -> int:
        return self.index

    def __eq__(self, other: object) -> bool:
        return self is other or (isinstance(other, Node) and self.id == other.id)


class Machine(pysyncobj.SyncObj):  # type: ignore[misc]
    """The replicated object under test, with a single command that has no side effect."""

    def __dir__(self) -> list[str]:
        """List only the replicated methods, which speeds up the library's scan of each new node."""
        return _REPLICATED

    @pysyncobj.replicated  # type: ignore[untyped-decorator, unused-ignore]
    def command(self, value: object, more: bytes = b"") -> Any:
        """Return `value`, when applied in log order on each node. `more` only pads the log entry."""
        return value


class Door(Transport):  # type: ignore[misc]
    """A pysyncobj transport that hands a node's outgoing messages to `post(src, dst, message)`."""

    def __init__(self, node: int, post: Callable[[int, int, dict[str, Any]], None]) -> None:
        super().__init__(None, None, ())
        self._node = node
        self._post = post
        self.connected: Callable[[Peer], None] = self._onNodeConnected
        self.disconnected: Callable[[Peer], None] = self._onNodeDisconnected

    def send(self, peer: Peer, message: dict[str, object]) -> bool:
        """Put a message to a peer in flight, and report success to the library."""
        self._post(self._node, peer.index, message)
        return True

    def setOnMessageReceivedCallback(self, callback: Callable[[Peer, Any], None]) -> None:
        """Store the library's callback for incoming messages."""
        self.receive = callback


def build(node: int, peers: Sequence[Peer], door: Door, batch: int) -> Machine:
    """Start a node on its existing journal. `batch` is the most bytes of log entries per message."""
    conf = pysyncobj.SyncObjConf(
        autoTick=False,
        journalFile=peers[node].id,
        commandsWaitLeader=False,
        appendEntriesBatchSizeBytes=batch,
        logCompactionMinEntries=NEVER,
        logCompactionMinTime=NEVER,
    )
    others = [peer for peer in peers if peer.index != node]
    return Machine(peers[node], others, conf, transport=door)
