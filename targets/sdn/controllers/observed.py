"""Record a controller's OpenFlow traffic, to learn what it knows and which flow entries it wants.

This allows comparing two controllers without inspecting their internals.
"""

from __future__ import annotations

import struct
from collections.abc import Mapping
from typing import NamedTuple, Protocol, runtime_checkable

from demi.targets.sdn.controllers.interface import Controller
from demi.targets.sdn.controllers.wrapped import Wrapped
from demi.targets.sdn.network.switch import TABLE_SIZE, Switch
from demi.targets.sdn.network.tables import content
from demi.targets.sdn.openflow.messages import PORT_DELETED, decode_port_descriptions
from demi.targets.sdn.openflow.wire import Type, split

PORT_DESCRIPTIONS = 13  # the kind of multipart reply
UNASKED = frozenset((Type.PORT_STATUS, Type.PACKET_IN, Type.FLOW_REMOVED))


@runtime_checkable
class Informed(Protocol):
    """The protocol of a controller whose known port states and desired flow entries can be queried."""

    def heard(self, dpid: int) -> Mapping[int, bool]:
        """Return whether each port of a switch has a link, according to the reports that this controller
        or its proxy has received. The application may not have been told yet.
        """

    def told(self, dpid: int) -> Mapping[int, bool]:
        """Return whether each port of a switch has a link, as far as the application has been told."""

    def wants(self, dpid: int) -> frozenset[bytes]:
        """Return the flow entries and groups that the application wants on a switch."""


class Told(NamedTuple):
    """An unsolicited notification from a switch. With neither `data` nor `ports`, it is a disconnect.

    Attributes:
        data: The OpenFlow message.
        ports: The port states of a switch that has just connected.
    """

    dpid: int
    now: float
    data: bytes = b""
    ports: tuple[tuple[int, bool], ...] | None = None


class Observed(Wrapped):
    """A controller wrapper that records unsolicited switch messages in `notes`, and mirrors the flow
    tables.
    """

    def __init__(self, inner: Controller, table_size: int = TABLE_SIZE) -> None:
        """Wrap the controller `inner`, with empty recordings. `table_size` is the capacity of the
        mirrored flow tables.
        """
        super().__init__(inner)
        self._table_size = table_size
        self._clear()

    def _clear(self) -> None:
        """Discard the recorded messages and mirrored switches."""
        self.notes: list[Told] = []
        self._switches: dict[int, Switch] = {}
        self._rest: dict[int, bytes] = {}
        self._greeting: set[int] = set()  # switches that connected and did not name their ports yet

    def start(self, seed: int) -> None:
        """Clear the recordings, and start the wrapped controller."""
        self._clear()
        super().start(seed)

    def crash(self) -> None:
        """Crash the wrapped controller, and clear the recordings."""
        super().crash()
        self._clear()

    def connect(self, dpid: int) -> bool:
        """Connect a switch, and begin mirroring its state."""
        done = super().connect(dpid)
        if done:
            self._switches[dpid] = Switch(dpid, {}, self._table_size)
            self._rest[dpid] = b""
            self._greeting.add(dpid)
        return done

    def disconnect(self, dpid: int) -> None:
        """Record the disconnect, and pass it on to the wrapped controller."""
        self.notes.append(Told(dpid, self.now))
        super().disconnect(dpid)

    def feed(self, dpid: int, data: bytes) -> None:
        """Record a switch's messages, and pass them on to the wrapped controller."""
        for message in split(data)[0] if dpid in self._switches else ():
            self._record(dpid, message)
        super().feed(dpid, data)

    def _record(self, dpid: int, message: bytes) -> None:
        """Update the mirrored port states from a switch message, and record it if it is unsolicited."""
        ports = self._switches[dpid].forwarding.ports
        if message[1] == Type.MULTIPART_REPLY:
            if struct.unpack_from("!H", message, 8)[0] == PORT_DESCRIPTIONS:
                ports.clear()
                ports.update(decode_port_descriptions(message[16:]))
                if dpid in self._greeting:  # it may ask again later
                    self._greeting.discard(dpid)
                    self.notes.append(Told(dpid, self.now, ports=tuple(sorted(ports.items()))))
        elif message[1] in UNASKED:
            if message[1] == Type.PORT_STATUS:
                ports.update(decode_port_descriptions(message[16:]))
                if message[8] == PORT_DELETED:
                    ports.update(dict.fromkeys(decode_port_descriptions(message[16:]), False))
            self.notes.append(Told(dpid, self.now, message))

    def collect(self) -> list[tuple[int, bytes]]:
        """Return the controller's output, after applying its flow and group changes to the mirrors."""
        said = super().collect()
        for dpid, data in said:
            if dpid in self._switches:
                whole, self._rest[dpid] = split(self._rest[dpid] + data)
                for message in whole:
                    if message[1] in (Type.FLOW_MOD, Type.GROUP_MOD):
                        self._switches[dpid].message(message, 0, self.now)
        return said

    # ---- what it knows and wants

    def heard(self, dpid: int) -> Mapping[int, bool]:
        """Return the port states that a switch has reported."""
        known = self._switches.get(dpid)
        return known.forwarding.ports if known is not None else {}

    def told(self, dpid: int) -> Mapping[int, bool]:
        """Return the port states that the application knows, which are all that were reported."""
        return self.heard(dpid)

    def wants(self, dpid: int) -> frozenset[bytes]:
        """Return the flow entries and groups that the controller has sent to a switch."""
        known = self._switches.get(dpid)
        return content(known) if known is not None else frozenset()
