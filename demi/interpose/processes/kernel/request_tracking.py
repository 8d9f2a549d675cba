"""Infer from system calls which request a node is working on during a step.

A thread that blocks in a read for a request works on that request until it reads the next. What an
event loop does when data arrives belongs to the request for which it asked. Work caused by a timeout,
or by data on a connection that two requests share, may belong to any open request. Only threads that
print are tracked, since a node's observed state is its output.
"""

from __future__ import annotations

from demi.core.calls import REQUEST
from demi.interpose.network.nodes import NodeSocket
from demi.interpose.network.streams import WirePacket
from demi.interpose.processes.kernel.process import Thread

UNKNOWN = ""


class Work:
    """Tracks which request each thread of one node is working on; `UNKNOWN` means it could be any.

    Attributes:
        other: The id of a worker process that read a request at a port after a different one did, or 0.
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
        ] = {}  # For each connection, the request on whose behalf data was last sent.
        self._waiting: set[NodeSocket] = set()  # those that await a response
        self._shared: set[NodeSocket] = set()
        self._workers: dict[int, int] = {}  # the last process that served each port
        self.other = 0
        self.begin()

    def begin(self, packet: WirePacket | None = None, end: NodeSocket | None = None) -> None:
        """Start a step, in which `packet` arrives at the socket `end`, if given."""
        self._printed: set[str] = set()
        self._cause = UNKNOWN
        if packet is not None and packet.kind == REQUEST:
            self._cause = packet.call
        elif end is not None and end not in self._shared:
            self._cause = self._asked.get(end, UNKNOWN)

    def waits_no_more(self) -> None:
        """Note that a timeout has fired, so the work that follows has an unknown cause."""
        self._cause = UNKNOWN

    def _for(self, thread: Thread) -> str:
        """Return the id of the request that a thread is working on."""
        return self._readers.get(thread) or self._cause

    def prints(self, thread: Thread) -> None:
        """Note that a thread has printed something."""
        self._printed.add(self._for(thread))

    def sends(self, thread: Thread, end: NodeSocket) -> None:
        """Note that a thread has opened a connection or written to it."""
        call = self._for(thread)
        if end in self._waiting and self._asked[end] != call:
            self._shared.add(end)
        self._asked[end] = call
        self._waiting.add(end)

    def reads(self, thread: Thread, end: NodeSocket, waits: bool) -> None:
        """Note that a thread has read from a connection; `waits` says whether the read was a blocking one."""
        self._waiting.discard(end)
        if not (end.joined and end.framing.answers):
            return
        if waits and end.serving:
            self._readers[thread] = end.serving
        process = thread.process
        port = end.local[1]
        if self._workers.setdefault(port, process.number) != process.number and process.is_worker:
            self._workers[port] = self.other = process.number

    def calls(self) -> list[tuple[str, int]] | None:
        """Return the requests for which the node printed in this step, or None if that is unknown."""
        return None if UNKNOWN in self._printed else [(call, 0) for call in sorted(self._printed)]
