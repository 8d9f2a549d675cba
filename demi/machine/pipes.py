"""Simulate anonymous and named pipes with non-blocking calls.

As in Linux, a pipe's capacity is 16 pages, not a number of bytes: a small write is appended to the last
page only if it fits entirely. The calls follow the conventions of `tcp.py`.

Sources: pipe(7), fifo(7), `fs/pipe.c`. `tests/machine/test_local_as_linux.py` compares this with real
pipes.
"""

from __future__ import annotations

from collections import deque
from errno import EAGAIN, EBADF, EPIPE

from demi.machine.tcp import ERR, HUP, IN, OUT

PAGE = 4096


class Pipe:
    """The buffer between the ends of a pipe.

    Attributes:
        pages: Its capacity in pages.
        ends: The ends that are open.
        began: How often it has been opened for reading and for writing.
    """

    __slots__ = ("began", "ends", "filled", "pages", "taken")

    def __init__(self, pages: int = 16) -> None:
        """Create an empty pipe with a capacity of `pages` pages."""
        self.pages = pages
        self.filled: deque[bytearray] = deque()
        self.taken = 0  # bytes of the first page
        self.ends: list[PipeEnd] = []
        self.began = [0, 0]

    @property
    def size(self) -> int:
        """The number of unread bytes."""
        return sum(map(len, self.filled)) - self.taken

    def put(self, data: bytes) -> None:
        """Add data that does not come from a program, ignoring the capacity."""
        if data:  # reading nothing is the end
            self.filled.append(bytearray(data))
            self.tell(reads=True)

    def tell(self, *, reads: bool) -> None:
        """Notify the reading ends, or the writing ends, that the pipe has changed."""
        for end in [*self.ends]:
            if end.reads if reads else end.writes:
                end.changed(IN if reads else OUT)

    def has(self, *, writes: bool) -> bool:
        """Return whether any open end writes, or with `writes` false, reads."""
        for end in self.ends:  # noqa: SIM110 - a generator would take longer than the whole loop
            if end.writes if writes else end.reads:
                return True
        return False


class PipeEnd:
    """One open end of a pipe.

    Attributes:
        seen: How often the pipe had been opened for writing when this end was opened, or -1 if it had a
            writer then. It decides whether poll reports a hang-up.
    """

    __slots__ = ("pipe", "reads", "seen", "writes")

    def __init__(self, pipe: Pipe, *, reads: bool, writes: bool) -> None:
        """Open an end of a pipe for reading, writing or both."""
        self.pipe = pipe
        self.reads = reads
        self.writes = writes
        self.seen = -1 if pipe.has(writes=True) else pipe.began[1]
        pipe.ends.append(self)
        pipe.began[0] += reads
        pipe.began[1] += writes
        for side in (True, False):
            if writes if side else reads:
                pipe.tell(reads=side)

    @property
    def size(self) -> int:
        """The number of unread bytes in the pipe."""
        return self.pipe.size

    def changed(self, about: int = 0) -> None:
        """Called when `bits` may have changed; `about` is IN or OUT if only that bit is affected."""

    def send(self, data: bytes) -> int:
        """Write data and return the number of bytes taken, or a negative errno.

        Writes of up to one page are atomic. The caller turns -EPIPE into a signal.
        """
        pipe = self.pipe
        size = len(data)
        if not self.writes:
            return -EBADF
        if not size:
            return 0
        if not pipe.has(writes=False):
            return -EPIPE
        filled = pipe.filled
        done = size % PAGE
        if done and filled and len(filled[-1]) + done <= PAGE:
            filled[-1] += data[:done]
        else:
            done = 0
        while done < size and len(filled) < pipe.pages:
            filled.append(bytearray(data[done : done + PAGE]))
            done += len(filled[-1])
        if done:
            pipe.tell(reads=True)
        return done or -EAGAIN

    def recv(self, size: int, peek: bool = False) -> bytes | int:
        """Read up to `size` bytes; return empty bytes once no writer is left, or a negative errno."""
        pipe = self.pipe
        filled = pipe.filled
        if not self.reads:
            return -EBADF
        if not filled:
            return -EAGAIN if pipe.has(writes=True) else b""
        if peek:
            return bytes(b"".join(filled)[pipe.taken : pipe.taken + size])
        full = len(filled) >= pipe.pages
        found = bytearray()
        while filled and len(found) < size:
            page = filled[0]
            rest = size - len(found)
            found += page[pipe.taken : pipe.taken + rest]
            pipe.taken += rest
            if pipe.taken >= len(page):
                filled.popleft()
                pipe.taken = 0
        if full and len(filled) < pipe.pages:
            pipe.tell(reads=False)
        return bytes(found)

    def close(self) -> None:
        """Close this end, after its last descriptor has been closed."""
        pipe = self.pipe
        if self in pipe.ends:
            pipe.ends.remove(self)
            if not pipe.ends:
                pipe.filled.clear()
                pipe.taken = 0
            for end in [*pipe.ends]:
                end.changed()

    @property
    def bits(self) -> int:
        """The events that poll(2) reports for this end (`pipe_poll`)."""
        pipe = self.pipe
        found = 0
        if self.reads:
            found |= IN if pipe.filled else 0
            found |= HUP if self.seen != pipe.began[1] and not pipe.has(writes=True) else 0
        if self.writes:
            found |= OUT if len(pipe.filled) < pipe.pages else 0
            found |= 0 if pipe.has(writes=False) else ERR
        return found
