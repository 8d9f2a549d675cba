"""Pipes, with names or without, whose calls never wait.

What a pipe takes is 16 pages and no number of bytes: a small write goes into the last page if
it fits there whole, and else takes a new one, so many small writes fill it sooner.

The calls are those of `tcp.py`, as far as both have them.  Source: pipe(7), fifo(7), `fs/pipe.c`;
`tests/machine/test_local_as_linux.py` compares it with real ones.
"""

from __future__ import annotations

from collections import deque
from errno import EAGAIN, EBADF, EPIPE

from demi.machine.tcp import ERR, HUP, IN, OUT

PAGE = 4096
ENDLESS = 1 << 62  # pages


class Pipe:
    """What is between its ends.  pages: how many there may be; ends: those that are open.

    began: how often somebody has opened it to read, and to write.
    """

    __slots__ = ("began", "ends", "filled", "pages", "taken")

    def __init__(self, pages: int = 16) -> None:
        self.pages = pages
        self.filled: deque[bytearray] = deque()
        self.taken = 0  # bytes of the first page
        self.ends: list[PipeEnd] = []
        self.began = [0, 0]

    @property
    def size(self) -> int:
        """Bytes that nobody has read."""
        return sum(map(len, self.filled)) - self.taken

    def put(self, data: bytes) -> None:
        """Write what does not come from a program, whether there is room or not."""
        if data:  # reading nothing is the end
            self.filled.append(bytearray(data))
            self.tell(reads=True)

    def tell(self, *, reads: bool) -> None:
        """Those who read, or write, may look again."""
        for end in [*self.ends]:
            if end.reads if reads else end.writes:
                end.changed(IN if reads else OUT)

    def has(self, *, writes: bool) -> bool:
        """Is there somebody who writes, or reads?"""
        return any(end.writes if writes else end.reads for end in self.ends)


class PipeEnd:
    """One end.  seen: how often it had been opened to write when this end was, if nobody did then."""

    __slots__ = ("pipe", "reads", "seen", "writes")

    def __init__(self, pipe: Pipe, *, reads: bool, writes: bool) -> None:
        self.pipe, self.reads, self.writes = pipe, reads, writes
        self.seen = -1 if pipe.has(writes=True) else pipe.began[1]
        pipe.ends.append(self)
        pipe.began[0] += reads
        pipe.began[1] += writes
        for side in (True, False):
            if writes if side else reads:
                pipe.tell(reads=side)

    @property
    def size(self) -> int:
        """Bytes that nobody has read."""
        return self.pipe.size

    def changed(self, about: int = 0) -> None:
        """Its `bits` may be others.  about: IN or OUT, where only one of them is."""

    def send(self, data: bytes) -> int:
        """How many bytes were taken: all or none, up to a page.  Of -EPIPE the caller makes a signal."""
        pipe, size = self.pipe, len(data)
        if not self.writes:
            return -EBADF
        if not size:
            return 0
        if not pipe.has(writes=False):
            return -EPIPE
        filled, done = pipe.filled, size % PAGE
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
        """Bytes; none once nobody can write."""
        pipe = self.pipe
        filled = pipe.filled
        if not self.reads:
            return -EBADF
        if not filled:
            return -EAGAIN if pipe.has(writes=True) else b""
        if peek:
            return bytes(b"".join(filled)[pipe.taken : pipe.taken + size])
        full, found = len(filled) >= pipe.pages, bytearray()
        while filled and len(found) < size:
            page, rest = filled[0], size - len(found)
            found += page[pipe.taken : pipe.taken + rest]
            pipe.taken += rest
            if pipe.taken >= len(page):
                filled.popleft()
                pipe.taken = 0
        if full and len(filled) < pipe.pages:
            pipe.tell(reads=False)
        return bytes(found)

    def close(self) -> None:
        """The last descriptor is gone."""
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
        """What poll(2) says (`pipe_poll`)."""
        pipe, found = self.pipe, 0
        if self.reads:
            found |= IN if pipe.filled else 0
            found |= HUP if self.seen != pipe.began[1] and not pipe.has(writes=True) else 0
        if self.writes:
            found |= OUT if len(pipe.filled) < pipe.pages else 0
            found |= 0 if pipe.has(writes=False) else ERR
        return found
