"""Simulate Unix domain sockets (stream, datagram and seqpacket) with non-blocking calls.

Both ends are on one machine, so a write reaches the peer's queue immediately. How much a socket may
write before the peer reads depends on the kernel memory used, not on the number of bytes. The calls
follow the conventions of `tcp.py`. Socket files are handled elsewhere.

Sources: unix(7), `net/unix/af_unix.c`. `tests/machine/test_local_as_linux.py` compares this with real
sockets.
"""

from __future__ import annotations

from collections import deque
from errno import (
    EADDRINUSE,
    EAGAIN,
    ECONNREFUSED,
    ECONNRESET,
    EINVAL,
    EISCONN,
    EMSGSIZE,
    ENOTCONN,
    EOPNOTSUPP,
    EPERM,
    EPIPE,
    EPROTOTYPE,
)
from typing import Any, NamedTuple

from demi.machine.tcp import (
    BOTH,
    CLOSED,
    ERR,
    ESTABLISHED,
    HUP,
    IN,
    LISTEN,
    OUT,
    RDHUP,
    READ,
    WRITE,
)

# SOCK_STREAM, SOCK_DGRAM, SOCK_SEQPACKET
STREAM = 1
DATAGRAM = 2
PACKETS = 5
SEND_BUFFER = 212_992  # bytes: net.core.wmem_default
BACKLOG = 4096  # net.core.somaxconn
_PAGE = 4096
# bytes that the kernel keeps behind the data, and for the message itself
_BESIDE = 320
_HEAD = 256
# of a part of a stream: bytes in one piece, and in pages
_PLAIN = _PAGE - _BESIDE
_PAGES = 32_768
_PLAIN_DATAGRAM = 4 * _PAGE - _BESIDE
_MOST_PAGED = 17 * _PAGE


def _pages(size: int) -> int:
    """Round a size up to a whole number of pages."""
    return -(-size // _PAGE) * _PAGE


def cost(size: int, plain: int) -> int:
    """Return the kernel memory that a message of `size` bytes takes; up to `plain` bytes are contiguous."""
    paged = min(size, _pages(max(0, min(size - plain, _MOST_PAGED))))
    piece = 1 << (max(512, size - paged + _BESIDE) - 1).bit_length()
    return _HEAD + piece + _pages(paged)


class Received(NamedTuple):
    """The result of reading from a Unix socket.

    Attributes:
        src: The sending socket.
        size: The original size of a datagram, before truncation.
        with_it: The ancillary data, such as passed descriptors.
    """

    data: bytes
    src: UnixSocket | None = None
    size: int = 0
    with_it: Any = None


class _Message:
    """A message in a Unix socket's receive queue.

    Attributes:
        src: The sender, whose send buffer is charged `cost` for it.
        taken: The number of bytes already read.
    """

    __slots__ = ("cost", "data", "src", "taken", "with_it")

    def __init__(self, src: UnixSocket, data: bytes, cost: int, with_it: object) -> None:
        """Take the sending socket, the bytes, the `cost` in bytes that is charged to the sender's buffer,
        and the ancillary data `with_it`.
        """
        self.src = src
        self.data = data
        self.cost = cost
        self.with_it = with_it
        self.taken = 0


class UnixSocket:
    """A simulated Unix domain socket.

    Attributes:
        names: The machine's bound sockets, by name.
        kind: STREAM, DATAGRAM or PACKETS.
        shut: The directions that have been shut down.
        error: A pending errno, which is reported once.
        used: The kernel memory taken by what it has sent and nobody has read.
        most: The size of its send buffer.
    """

    __slots__ = (
        "backlog",
        "error",
        "gone",
        "kind",
        "local",
        "most",
        "names",
        "peer",
        "queue",
        "shut",
        "state",
        "used",
    )

    def __init__(self, names: dict[str, UnixSocket], kind: int) -> None:
        """Create an unbound socket of the type `kind` on the machine whose bound sockets are `names`."""
        self.names = names
        self.kind = kind
        self.state = CLOSED
        self.shut = self.error = self.used = 0
        self.gone = False
        self.local = ""
        self.peer: UnixSocket | None = None
        self.queue: deque[_Message] = deque()
        self.backlog: deque[UnixSocket] = deque()

    def changed(self, about: int = 0) -> None:
        """Called when `bits` may have changed; `about` is IN or OUT if only that bit is affected."""

    def unread(self, with_it: Any) -> None:
        """Called with the ancillary data of a message that is discarded unread."""

    def like(self) -> UnixSocket:
        """Create another socket of the same class and kind."""
        return type(self)(self.names, self.kind)

    # ---- connections

    def pairs(self, other: UnixSocket) -> None:
        """Connect this socket directly to `other`, as `socketpair` does."""
        self.peer, other.peer = other, self
        self.state = other.state = ESTABLISHED

    def bind(self, name: str) -> int:
        """Bind to an unused name; return 0 or a negative errno."""
        if name in self.names:
            return -EADDRINUSE
        if self.local:
            return -EINVAL
        self.local = name
        self.names[name] = self
        return 0

    def listen(self) -> int:
        """Start listening for connections; return 0 or a negative errno."""
        if self.kind == DATAGRAM:
            return -EOPNOTSUPP
        if not self.local or self.state not in (CLOSED, LISTEN):
            return -EINVAL
        self.state = LISTEN
        return 0

    def accept(self) -> UnixSocket | int:
        """Return the oldest waiting connection, or a negative errno."""
        if self.kind == DATAGRAM:
            return -EOPNOTSUPP
        if self.state != LISTEN:
            return -EINVAL
        return self.backlog.popleft() if self.backlog else -EAGAIN

    def connect(self, name: str) -> int:
        """Connect to a name immediately, or set a datagram socket's peer; return 0 or a negative errno."""
        there = self.names.get(name)
        if there is None:
            return -ECONNREFUSED
        if there.kind != self.kind:
            return -EPROTOTYPE
        if self.kind == DATAGRAM:
            if there.peer not in (None, self):
                return -EPERM
            if self.peer is not there:
                self._leaves()
            self.peer = there
            return 0
        if there.state != LISTEN or there.shut & READ:
            return -ECONNREFUSED
        if self.state != CLOSED or self.peer is not None:
            return -EISCONN if self.state == ESTABLISHED else -EINVAL
        if len(there.backlog) > BACKLOG:
            return -EAGAIN
        made = there.like()
        made.pairs(self)
        made.local = name
        there.backlog.append(made)
        there.changed()
        return 0

    def shutdown(self, how: int) -> int:
        """Shut down one or both directions, at the peer too if there is a connection."""
        self.shut |= how
        other = self.peer
        if other is not None and self.kind != DATAGRAM:
            other.shut |= (READ if how & WRITE else 0) | (WRITE if how & READ else 0)
            other.changed()
        self.changed()
        return 0

    def close(self) -> None:
        """Close the socket, after its last descriptor has been closed."""
        other = self.peer
        self.gone = True
        unread = bool(self.queue)
        if self.local and self.names.get(self.local) is self:
            del self.names[self.local]
        while self.backlog:
            waits = self.backlog.popleft()
            if waits.peer is not None:
                waits.peer.error = ECONNRESET
            waits.close()
        self._clear()
        self.state = CLOSED
        self.shut = BOTH
        self.peer = None
        if other is not None and self.kind != DATAGRAM:
            other.shut = BOTH
            if unread:
                other.error = ECONNRESET
            other.changed()

    def _leaves(self) -> None:
        """Disconnect a datagram socket from its peer; if that discards unread data, the peer gets
        an error.
        """
        other = self.peer
        self.peer = None
        if other is not None and self.queue:
            self._clear()
            if other.peer is self and not other.gone:
                other.error = ECONNRESET
                other.changed()

    def _clear(self) -> None:
        """Discard all unread messages."""
        while self.queue:
            message = self.queue.popleft()
            self._frees(message)
            if message.with_it is not None:
                self.unread(message.with_it)

    def blame(self) -> int:
        """Return and clear the pending errno (SO_ERROR)."""
        code = self.error
        self.error = 0
        return code

    # ---- bytes

    def send(self, data: bytes, name: str | None = None, with_it: object = None) -> int:
        """Send data and return the number of bytes taken, or a negative errno.

        `name` is a datagram's destination if that is not the peer, and `with_it` is ancillary data. The
        caller turns -EPIPE into a signal.
        """
        if self.kind == STREAM:
            if name is not None:
                return -EISCONN if self.state == ESTABLISHED else -EOPNOTSUPP
            return self._write(data, with_it)
        if self.kind == PACKETS and self.state != ESTABLISHED:
            return -ENOTCONN
        named = name is not None and self.kind == DATAGRAM
        there = self.names.get(name or "") if named else self.peer
        if len(data) > SEND_BUFFER - 32:
            return -EMSGSIZE
        if self.error or self.shut & WRITE:
            return -(self.blame() or EPIPE)
        if self.used >= SEND_BUFFER:
            return -EAGAIN
        if there is None and not named:
            return -ENOTCONN
        if there is None or there.gone:
            if not named:
                self._leaves()
            return -ECONNREFUSED
        if there.kind != self.kind:
            return -EPROTOTYPE
        if self.kind == DATAGRAM and there.peer not in (None, self):
            return -EPERM
        if there.shut & READ:
            return -EPIPE
        self._puts(there, data, cost(len(data), _PLAIN_DATAGRAM), with_it)
        return len(data)

    def _write(self, data: bytes, with_it: object) -> int:
        """Write as much to a stream as the send buffer allows; return the count or a negative errno."""
        there = self.peer
        done = 0
        if there is None:
            return -ENOTCONN
        if self.shut & WRITE or there.shut & READ:
            return -EPIPE
        most = min(SEND_BUFFER // 2 - 64, _PLAIN + _PAGES)
        while done < len(data) and self.used < SEND_BUFFER:
            part = data[done : done + most]
            self._puts(there, part, cost(len(part), _PLAIN), with_it)
            done = done + len(part)
            with_it = None
        return done if done or not data else -EAGAIN

    def _puts(self, there: UnixSocket, data: bytes, size: int, with_it: object) -> None:
        """Queue a message at `there`, and charge `size` bytes to this socket's send buffer."""
        self.used += size
        there.queue.append(_Message(self, data, size, with_it))
        there.changed(IN)

    def recv(self, size: int, peek: bool = False) -> bytes | int:
        """Read up to `size` bytes, or return a negative errno; the rest of a longer datagram is lost."""
        found = self.receive(size, peek)
        return found if isinstance(found, int) else found.data

    def receive(self, size: int, peek: bool = False) -> Received | int:
        """Read data with its sender and ancillary data; the data is empty at the end of the stream."""
        if self.kind != DATAGRAM and self.state != ESTABLISHED:
            return -EINVAL if self.kind == STREAM else -ENOTCONN
        queue = self.queue
        if self.error and (not queue or self.kind != STREAM):
            return -self.blame()
        if not queue:
            return Received(b"") if self.shut & READ and self.kind != DATAGRAM else -EAGAIN
        if self.kind != STREAM:
            message = queue[0] if peek else queue.popleft()
            if not peek:
                self._frees(message)
            data = message.data
            return Received(data[:size], message.src, len(data), message.with_it)
        return self._read(size, peek)

    def _read(self, size: int, peek: bool) -> Received:
        """Read from a stream, stopping after the first message that carries ancillary data."""
        found = bytearray()
        with_it = None
        index = 0
        while index < len(self.queue) and len(found) < size and with_it is None:
            message = self.queue[index]
            part = message.data[message.taken : message.taken + size - len(found)]
            found += part
            with_it = message.with_it
            if peek:
                index += 1
                continue
            message.taken += len(part)
            message.with_it = None
            if message.taken < len(message.data):
                break
            self.queue.popleft()
            self._frees(message)
        return Received(bytes(found), self.peer, len(found), with_it)

    def _frees(self, message: _Message) -> None:
        """Release a message's share of its sender's buffer, and wake the sender if it is writable again."""
        src = message.src
        src.used -= message.cost
        if src.writable and not src.gone:
            src.changed(OUT)

    # ---- what it is

    @property
    def writable(self) -> bool:
        """Whether poll(2) considers the socket writable: at most a quarter of its buffer is used."""
        return self.state != LISTEN and 4 * (self.used + 1) <= SEND_BUFFER

    @property
    def remote(self) -> str:
        """The name of its peer, or ""."""
        return "" if self.peer is None else self.peer.local

    @property
    def connected(self) -> bool:
        """Whether the socket has a peer, so that `getpeername` succeeds."""
        return self.peer is not None

    @property
    def is_over(self) -> bool:
        """Whether reading has been shut down, so that a blocking read returns nothing instead of waiting."""
        return self.shut & READ != 0

    @property
    def size(self) -> int:
        """The number of bytes that a read would return (FIONREAD)."""
        if self.kind != STREAM:
            return len(self.queue[0].data) if self.queue else 0
        return sum(len(message.data) - message.taken for message in self.queue)

    @property
    def bits(self) -> int:
        """The events that poll(2) reports for this socket (`unix_poll`)."""
        found = IN if self.queue or self.backlog or self.shut & READ else 0
        found |= RDHUP if self.shut & READ else 0
        found |= HUP if self.shut == BOTH or (self.kind != DATAGRAM and self.state == CLOSED) else 0
        found |= OUT if self.writable else 0
        return found | ERR if self.error else found
