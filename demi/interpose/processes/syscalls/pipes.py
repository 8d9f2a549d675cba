"""Answer the calls for anonymous and named pipes.

The kernel keeps the name of a FIFO, but the pipe behind it is simulated. Only `open` is special: it
waits until the other end has been opened. Sources: pipe(7), fifo(7).
"""

from __future__ import annotations

import errno
import os

from demi.interpose.processes.kernel.node import ProcessNode
from demi.interpose.processes.kernel.process import OpenFileDescription, Thread
from demi.interpose.processes.syscalls.basic import Handler, node_of
from demi.interpose.processes.syscalls.numbers import give
from demi.interpose.processes.tracer.processor import abi
from demi.linux.constants import O_ACCMODE, O_NONBLOCK
from demi.machine.pipes import Pipe, PipeEnd

_FIFOS = "fifos"  # the key of a node's named pipes, which outlive its restarts


class NodePipe(PipeEnd):
    """An end of a simulated pipe that wakes the threads waiting for it."""

    __slots__ = ("host", "watch")

    def __init__(self, node: ProcessNode, pipe: Pipe, *, reads: bool, writes: bool) -> None:
        """Open an end of a node's pipe for reading, writing or both."""
        self.host = node
        self.watch: list[Thread] = []
        super().__init__(pipe, reads=reads, writes=writes)

    def changed(self, about: int = 0) -> None:
        """Wake everything that waits for this end. `about` names the poll bits that have changed."""
        for waiter in [*self.watch]:
            waiter.woken(about)


class ProcessInput:
    """The pipe through which demi writes to a program's standard input."""

    def __init__(self, node: ProcessNode) -> None:
        self._pipe = Pipe()
        self.reader = OpenFileDescription(
            NodePipe(node, self._pipe, reads=True, writes=False), os.O_RDONLY
        )
        self._writer = NodePipe(node, self._pipe, reads=False, writes=True)

    def out(self, data: bytes) -> None:
        """Write to the program's standard input, unless the program has closed it."""
        if self._pipe.has(writes=False):
            self._pipe.put(data)

    def close(self) -> None:
        """Close the pipe, so that the program reads end of file."""
        self._writer.close()


def pipe2(thread: Thread, address: int, flags: int = 0, *_: int) -> int:
    """Answer `pipe2` with a simulated pipe."""
    node = node_of(thread)
    process = thread.process
    if flags & abi.O_DIRECT:
        node.lacks["a pipe of packets"] = None
        return -errno.EINVAL
    pipe = Pipe()
    for index in (0, 1):
        end = NodePipe(node, pipe, reads=not index, writes=bool(index))
        opened = OpenFileDescription(end, index | flags & O_NONBLOCK)
        fd = give(thread, opened, flags)
        process.put(address + 4 * index, fd)
    return 0


def pipe(thread: Thread, address: int, *_: int) -> int:
    """Answer `pipe` with a simulated pipe."""
    return pipe2(thread, address)


def keep_fifo(node: ProcessNode, name: str) -> None:
    """Record that a file is a named pipe; this survives a crash of the node."""
    node.durable.setdefault(_FIFOS, set()).add(name)


def has_fifos(node: ProcessNode) -> bool:
    """Return whether a node has ever created a named pipe."""
    return _FIFOS in node.durable


def fifo(node: ProcessNode, name: str | None) -> Pipe | None:
    """Return the pipe behind a file, or None if the file is not a named pipe."""
    if name not in node.durable[_FIFOS]:
        return None
    return node.named_pipes.setdefault(name, Pipe())  # type: ignore[no-any-return]


def open_fifo(thread: Thread, pipe: Pipe, flags: int) -> int | None:
    """Open a named pipe and return a descriptor, or None to wait until the other end is opened."""
    node = node_of(thread)
    access = flags & O_ACCMODE
    reads = access != os.O_WRONLY
    writes = access != os.O_RDONLY
    coming = node.opening.pop(thread, None)
    if coming is None:
        if access == os.O_WRONLY and flags & O_NONBLOCK and not pipe.has(writes=False):
            return -errno.ENXIO
        before = pipe.began[reads]
        end = NodePipe(node, pipe, reads=reads, writes=writes)
        if access != os.O_RDWR and not flags & O_NONBLOCK and not pipe.has(writes=reads):
            coming = end, before
    else:
        end, before = coming
        if pipe.began[reads] != before:  # The other end was opened, even if it is closed again.
            coming = None
    if coming is not None:
        node.opening[thread] = coming
        thread.wait_for([end])
        thread.name = "open"
        return None
    opened = OpenFileDescription(end, flags & (O_ACCMODE | O_NONBLOCK))
    return give(thread, opened, flags)


HANDLERS: dict[str, Handler] = {"pipe": pipe, "pipe2": pipe2}
