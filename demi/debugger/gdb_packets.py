"""Send and receive the packets of gdb's remote serial protocol. `gdb_server.py` interprets them."""

from __future__ import annotations

import socket

from demi.debugger.program_visit import VisitOver

_ESCAPED = b"}$#*"
INTERRUPT = "\3"
PACKET_MAX = 0x8000  # bytes


class PacketSocket:
    """A connection to gdb that transfers one packet at a time."""

    def __init__(self, connection: socket.socket) -> None:
        self._connection = connection
        self._read = b""
        self._acknowledges = True

    def receive(self) -> str:
        """Return the next packet as Latin-1 text, or `INTERRUPT` for Ctrl-C. Raise VisitOver if gdb has
        left.
        """
        while True:
            start = self._read.find(b"$")
            if self._read[:1] == INTERRUPT.encode():
                self._read = self._read[1:]
                return INTERRUPT
            end = self._read.find(b"#", start)
            if 0 <= start < end and len(self._read) >= end + 3:
                found = self._read[start + 1 : end]
                self._read = self._read[end + 3 :]
                if self._acknowledges:
                    self._send_bytes(b"+")
                return found.decode("latin-1")
            self._read = self._read.lstrip(b"+") + self._receive_bytes()

    def _receive_bytes(self) -> bytes:
        """Receive the next bytes from gdb. Raise VisitOver if it has closed the connection."""
        try:
            found = self._connection.recv(PACKET_MAX)
        except ConnectionError:
            found = b""
        if not found:
            raise VisitOver
        return found

    def send(self, text: str | bytes) -> None:
        """Send a packet. Raise VisitOver if gdb has left."""
        data = text.encode("latin-1") if isinstance(text, str) else text
        self._send_bytes(b"$" + data + b"#%02x" % (sum(data) & 0xFF))

    def _send_bytes(self, data: bytes) -> None:
        """Send raw bytes to gdb. Raise VisitOver if it has closed the connection."""
        try:
            self._connection.sendall(data)
        except ConnectionError:
            raise VisitOver from None

    def close(self) -> None:
        """Close the connection to gdb."""
        self._connection.close()

    def without_acknowledgement(self) -> None:
        """Accept gdb's request that neither side acknowledges packets any more."""
        self.send("OK")
        self._acknowledges = False

    def is_interrupted(self) -> bool:
        """Return whether the user has pressed Ctrl-C while the program was running."""
        try:
            came = self._connection.recv(PACKET_MAX, socket.MSG_DONTWAIT)
        except BlockingIOError:
            return False
        except ConnectionError:
            came = b""
        if not came:
            raise VisitOver
        self._read += came
        found = INTERRUPT.encode() in self._read
        self._read = self._read.replace(INTERRUPT.encode(), b"")
        return found


def escape_packet_data(data: bytes) -> bytes:
    """Escape the bytes that have a meaning inside a packet."""
    return b"".join(bytes([0x7D, c ^ 0x20]) if c in _ESCAPED else bytes([c]) for c in data)
