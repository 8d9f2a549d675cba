"""For which request a node works in a step, as far as its system calls tell.

A thread that waits in a read for a request works for that one until it reads the next; and
what an event loop does when something arrives, it does for the request for which it had asked.  What it does
because time has passed may be for any request that it has not answered, and so may what arrives on a
connection that two requests use at once.

What a node shows is what it prints, so only those who print are asked for.  Not here: which message is a
request (`interpose/framing`), what follows from it (`demi/authoring/call_properties.py`).
"""

from __future__ import annotations

from demi.core.calls import REQUEST
from demi.interpose.network.nodes import NodeSocket
from demi.interpose.network.streams import WirePacket
from demi.interpose.processes.process import Thread

UNKNOWN = ""


class Work:
    """Of one node.  An id of a call is `UNKNOWN` where it can be any.

    other: the number of a process that has read a request, where another one had the last at that port; or 0.
    """

    __slots__ = (
        "_asked",
        "_cause",
        "_printed",
        "_readers",
        "_shared",
        "_waiting",
        "_workers",
        "other",
    )

    def __init__(self) -> None:
        self._readers: dict[Thread, str] = {}
        self._asked: dict[
            NodeSocket, str
        ] = {}  # connection -> for whom something was last sent there
        self._waiting: set[NodeSocket] = set()  # nothing has come back since
        self._shared: set[NodeSocket] = set()
        self._workers: dict[int, int] = {}  # port -> process
        self.other = 0
        self.begin()

    def begin(self, packet: WirePacket | None = None, end: NodeSocket | None = None) -> None:
        """A step begins.  packet: the message that arrives; end: where."""
        self._printed: set[str] = set()
        self._cause = UNKNOWN
        if packet is not None and packet.kind == REQUEST:
            self._cause = packet.call
        elif end is not None and end not in self._shared:
            self._cause = self._asked.get(end, UNKNOWN)

    def waits_no_more(self) -> None:
        """Time has passed, and somebody waited for it."""
        self._cause = UNKNOWN

    def _for(self, thread: Thread) -> str:
        return self._readers.get(thread) or self._cause

    def prints(self, thread: Thread) -> None:
        """A thread changes what the node shows."""
        self._printed.add(self._for(thread))

    def sends(self, thread: Thread, end: NodeSocket) -> None:
        """A thread makes a connection, or writes to it."""
        call = self._for(thread)
        if end in self._waiting and self._asked[end] != call:
            self._shared.add(end)
        self._asked[end] = call
        self._waiting.add(end)

    def reads(self, thread: Thread, end: NodeSocket, waits: bool) -> None:
        """A thread got something from a connection.  waits: it does nothing else until something is there."""
        self._waiting.discard(end)
        if not (end.joined and end.framing.answers):
            return
        if waits and end.serving:
            self._readers[thread] = end.serving
        process, port = thread.process, end.local[1]
        if self._workers.setdefault(port, process.number) != process.number and process.is_worker:
            self._workers[port] = self.other = process.number

    def calls(self) -> list[tuple[str, int]] | None:
        """See `CallTree.working`."""
        return None if UNKNOWN in self._printed else [(call, 0) for call in sorted(self._printed)]
