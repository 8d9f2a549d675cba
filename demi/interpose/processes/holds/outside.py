"""Hold what can be reached from outside any program: threads at system calls, and loopback data."""

from __future__ import annotations

from functools import partial
from typing import Any

from demi.interpose.processes.holds.model import LOOPBACK, SYSTEM_CALL, Place, Visit
from demi.interpose.processes.holds.node import NodeHolds
from demi.interpose.processes.kernel.process import JVM_SERVICE_THREADS, Thread
from demi.linux.calls import NAMES, numbers_with
from demi.linux.traits import Trait
from demi.machine.tcp import DATA, FIN, Post, TcpSocket

_CALLS = numbers_with(Trait.WAKES)
_MAX_VISITS = 300


def holds_at_call(holds: NodeHolds, thread: Thread) -> bool:
    """Hold a thread whose system call has its result, if that is due, and return whether it was.

    Programs with places at their source lines have none here, and neither has Go, where a stopped thread
    would stop all goroutines.
    """
    process = thread.process
    call = thread.tracee.number
    if call not in _CALLS or process.has_agent or process.hold_traps or process.monitor:
        return False
    if holds.counts.pop(thread, 0):  # It comes back from this hold.
        return False
    with open(f"/proc/{thread.tracee.tid}/comm", "rb") as file:
        title = file.read().strip()
    if title in JVM_SERVICE_THREADS:
        return False
    number = "" if thread.number == process.number else f" {thread.number - process.number}"
    name = f"{holds.prefix_of(process)}thread{number} ({title.decode('utf-8', 'replace')})"
    place = Place(SYSTEM_CALL, 0, NAMES[call])
    nth = holds.count((name, place))
    if nth > _MAX_VISITS:
        return False
    switched = holds.is_switch(name)
    taken = holds.visit(Visit(place, name, nth, nth, name, "", bool(holds.node.queue), switched))
    if taken is not None:
        holds.count(thread)
        holds.suspend_thread(taken, thread)
    return taken is not None


class LateLoopback:
    """Stands between a machine's TCP sockets and its network, and delays packets within the machine."""

    def __init__(self, holds: NodeHolds, post: Post) -> None:
        self._holds = holds
        self._post = post
        self._late: dict[TcpSocket, list[tuple[str, TcpSocket, bytes]]] = {}

    def __call__(self, op: str, src: Any, dst: TcpSocket | None, data: bytes) -> None:
        """Send a packet, unless it is held or follows one that is."""
        if dst is not None and src in self._late:
            self._late[src].append((op, dst, data))
            return
        if dst is not None and op in (DATA, FIN) and not src.joined:
            place = Place(LOOPBACK, 0, f"port {src.remote[1]} from port {src.local[1]}")
            nth = self._holds.count(place)
            who = "loopback data" if op == DATA else "the end of a loopback connection"
            taken = nth <= _MAX_VISITS and self._holds.visit(Visit(place, "", nth, nth, who))
            if taken:
                self._late[src] = [(op, dst, data)]
                self._holds.suspend(taken, partial(self._deliver, src))
                return
        self._post(op, src, dst, data)

    def _deliver(self, src: TcpSocket) -> None:
        for op, dst, data in self._late.pop(src):
            self._post(op, src, dst, data)


def watch_loopback(holds: NodeHolds) -> None:
    """Make the packets that a node sends to itself places, from now on."""
    machine = holds.node.machine
    if not isinstance(machine.post, LateLoopback):
        machine.post = LateLoopback(holds, machine.post)
