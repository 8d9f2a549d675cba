"""Define the UDP sockets of asyncio hosts, on top of `network/datagrams.py`."""

from __future__ import annotations

from typing import Any
from zlib import crc32

from demi.interpose.asyncio.host import Host
from demi.interpose.network.datagrams import DatagramSocket
from demi.machine.tcp import Address


class ServiceDatagrams(DatagramSocket):
    """A simulated UDP socket of an asyncio host, with its descriptor number and its event loop callbacks."""

    __slots__ = ("number", "plain", "reader", "writer")

    def __init__(self, host: Host) -> None:
        super().__init__(host.machine, host, host.loop.wires)
        self.reader: Any = None
        self.writer: Any = None
        self.plain: Any = None
        self.number = host.numbers(self)
        self.outgoing = host.outgoing

    def wakes(self) -> None:
        """Run the socket's callbacks, because a datagram has arrived."""
        self.host.loop.arrived(self)

    def close(self) -> None:
        """Close the socket, and release its descriptor and callbacks."""
        if not self.gone:
            super().close()
            self.host.forgets(self)

    def forget(self) -> None:
        """Drop all references to the run, which is over."""
        end: Any = self
        end.gone = True
        end.ports = end.host = end.wires = end.reader = end.writer = end.plain = None

    def on_datagram(self, data: bytes, sender: Address) -> None:
        """Receive a datagram, passing it straight to the protocol if nothing is buffered."""
        host = self.host
        plain = self.plain
        host.digest = crc32(data, host.digest)  # `Host.mix`, inlined
        if plain is None or self.buffer:
            super().on_datagram(data, sender)
            return
        context = self.reader.context
        try:  # `call_now`, inlined
            context.run(plain, data, sender)
        except BaseException as error:
            host.loop.raised(context, plain, error)
