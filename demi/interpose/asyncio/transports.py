"""Run asyncio's own transports over simulated sockets, with fast paths for the common cases.

Flow control, half-closed connections and error handling are asyncio's code. Only two operations take
a shortcut: writing when there is room, and reading when nothing is buffered.
"""

from __future__ import annotations

import asyncio
from contextvars import Context
from typing import TYPE_CHECKING, Any

from demi.core.errors import DemiError
from demi.machine.tcp import ESTABLISHED

if TYPE_CHECKING:
    from demi.interpose.asyncio.sockets import SimulatedSocket

_selector_events: Any = asyncio.selector_events
_Stream = _selector_events._SelectorSocketTransport


class StreamTransport(_Stream):  # type: ignore[misc, valid-type]
    """The transport of a TCP connection.

    `end` is its simulated socket, and `buffered` says whether its protocol has a buffer of its own.
    """

    buffered = False
    _closing: bool

    def __init__(
        self,
        loop: Any,
        sock: SimulatedSocket,
        protocol: object,
        waiter: object,
        extra: object,
        server: object,
        context: Context,
    ) -> None:
        """Initialize asyncio's transport on a simulated socket, keeping a direct reference to its
        endpoint for the fast paths.
        """
        self.end: Any = sock.end
        super().__init__(loop, sock, protocol, waiter, extra, server, context)

    def set_protocol(self, protocol: object) -> None:
        """Replace the transport's protocol, and update the fast path for received data."""
        super().set_protocol(protocol)
        self.buffered = isinstance(protocol, asyncio.BufferedProtocol)
        if self.end.reader is not None:
            self._update_fast_path()

    def _add_reader(self, fd: int, *call: object) -> None:
        """Start reading from the socket, unless the transport is closing or paused."""
        if not (self._closing or self._paused):
            self._loop.reads(self.end, call, self._context)
            self._update_fast_path()

    def close(self) -> None:
        """Close the transport, by a shortcut if nothing is left to write."""
        end = self.end
        if self._closing or self._buffer or end.writer is not None:
            super().close()
            return
        self._closing = True
        self._conn_lost += 1
        if end.reader is not None:
            end.reader.cancel()
            end.reader = end.plain = None
        self._call_soon(self._call_connection_lost, None)

    def _update_fast_path(self) -> None:
        """Let received bytes go straight to the protocol, if it is reading and has no buffer of its own."""
        end = self.end
        end.plain = None if self.buffered or end.reader is None else self._pass_to_protocol

    def _pass_to_protocol(self, data: bytes) -> None:
        """Pass received bytes to the protocol, as `_read_ready` does."""
        try:
            self._protocol.data_received(data)
        except SystemExit, KeyboardInterrupt:
            raise
        except BaseException as error:
            self._fatal_error(error, "Fatal error: protocol.data_received() call failed.")

    def write(self, data: Any) -> None:
        """Write bytes straight to the simulated socket if they fit, or else through asyncio's buffer."""
        end = self.end
        if (
            type(data) is bytes
            and end.state == ESTABLISHED
            and 0 < len(data) <= end.room
            and not (self._buffer or self._conn_lost or self._empty_waiter)
        ):
            end.room -= len(data)
            end.writes(data)
        else:
            super().write(data)

    def _fatal_error(self, error: object, message: str = "Fatal error on transport") -> None:
        """Handle a fatal error as asyncio does, but let demi's own errors propagate."""
        if isinstance(error, DemiError):  # it ends the run, not the connection
            raise error
        super()._fatal_error(error, message)

    def _call_connection_lost(self, error: object) -> None:
        """Tell the protocol that the connection is lost, and break a reference cycle."""
        super()._call_connection_lost(error)
        self._read_ready_cb = None  # break a reference cycle

    def abort(self) -> None:
        """Close the connection immediately, discarding buffered data. `SO_LINGER` has no effect here."""
        self.end.abrupt = False
        super().abort()


class DatagramTransport(_selector_events._SelectorDatagramTransport):  # type: ignore[misc]
    """The transport of a UDP socket. `end` is its simulated socket."""

    def __init__(self, loop: object, sock: SimulatedSocket, *args: object) -> None:
        self.end: Any = sock.end
        super().__init__(loop, sock, *args)

    def set_protocol(self, protocol: object) -> None:
        """Replace the transport's protocol, and update the fast path for received datagrams."""
        super().set_protocol(protocol)
        self._update_fast_path()

    def _add_reader(self, fd: int, *call: object) -> None:
        """Start reading from the socket, unless the transport is closing or paused."""
        if not (self._closing or self._paused):
            self._loop.reads(self.end, call, self._context)
            self._update_fast_path()

    def _update_fast_path(self) -> None:
        """Let received datagrams go straight to the protocol while it is reading."""
        self.end.plain = None if self.end.reader is None else self._protocol.datagram_received

    def sendto(self, data: Any, addr: Any = None) -> None:
        """Send a datagram straight through the simulated socket, or through asyncio in unusual cases."""
        end = self.end
        usual = type(data) is bytes and data and not (self._conn_lost or end.error)
        named = self._address is None if addr else self._address is not None
        if not (usual and named) or end.send(data, addr) < 0:
            super().sendto(data, addr)
