"""TCP connections from simulated switches to a controller process on loopback."""

from __future__ import annotations

import select
import socket
import time

CONNECT_SECONDS = 2.0
READ_BYTES = 1 << 16


class Lines:
    """One TCP connection per datapath id. `written` counts the bytes read but not yet collected."""

    def __init__(self) -> None:
        self._open: dict[int, socket.socket] = {}
        self._read: list[tuple[int, bytes]] = []
        self._lost: list[int] = []
        self.written = 0

    def has(self, dpid: int) -> bool:
        """Return whether the switch with this datapath id is connected."""
        return dpid in self._open

    def connect(self, dpid: int, port: int) -> bool:
        """Connect a switch to a loopback port. Returns False if that fails."""
        try:
            made = socket.create_connection(("127.0.0.1", port), CONNECT_SECONDS)
        except OSError:
            return False
        made.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        made.setblocking(False)
        self._open[dpid] = made
        return True

    def disconnect(self, dpid: int) -> None:
        """Close the connection of one switch."""
        line = self._open.pop(dpid, None)
        if line is not None:
            line.close()

    def hang_up(self) -> None:
        """Close all connections."""
        for dpid in list(self._open):
            self.disconnect(dpid)

    def feed(self, dpid: int, data: bytes, seconds: float) -> None:
        """Send a switch's bytes. The connection is dropped if that fails or takes more than `seconds`."""
        line = self._open.get(dpid)
        if line is None:
            return
        try:
            line.settimeout(seconds)
            line.sendall(data)
            line.setblocking(False)
        except OSError:
            self._lose(dpid)

    def collect(self) -> list[tuple[int, bytes]]:
        """Return the (datapath id, bytes) read since the last call, in order."""
        found = self._read
        self._read = []
        self.written = 0
        return found

    def closed(self) -> list[int]:
        """Return the datapath ids whose connections the controller has closed since the last call."""
        found = self._lost
        self._lost = []
        return found

    def _lose(self, dpid: int) -> None:
        """Close a broken connection, and remember it for `closed`."""
        self._open.pop(dpid).close()
        self._lost.append(dpid)

    def drain(self, seconds: float) -> bool:
        """Read all available data, waiting up to `seconds` for it. Returns False if there was none."""
        by_fd = {line.fileno(): dpid for dpid, line in self._open.items()}
        if not by_fd:
            time.sleep(seconds)
            return False
        ready, _, _ = select.select(sorted(by_fd), [], [], seconds)
        for fd in ready:
            dpid = by_fd[fd]
            try:
                data = self._open[dpid].recv(READ_BYTES)
            except BlockingIOError:
                continue
            except OSError:
                data = b""
            if data:
                self._read.append((dpid, data))
                self.written += len(data)
            else:
                self._lose(dpid)
        return bool(ready)
