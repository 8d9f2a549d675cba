"""The read-only half of the network world: labels, payloads and digests of events and nodes.

Messages are decoded only on request, so runs that nobody inspects do not pay for it.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Sequence
from functools import cached_property, lru_cache, partial
from typing import Any

from demi.core.errors import TargetError
from demi.core.events import Event, External
from demi.interpose.network.model import TIMER
from demi.targets.sdn.clock import NAMES, Clock
from demi.targets.sdn.controllers.interface import Between, Controller
from demi.targets.sdn.controllers.routes import Routes
from demi.targets.sdn.flight import DELIVER, Flight, Item
from demi.targets.sdn.network.switch import Switch
from demi.targets.sdn.network.topology import Topology
from demi.targets.sdn.network.wiring import Wiring
from demi.targets.sdn.openflow import readable
from demi.targets.sdn.outside import Inputs
from demi.targets.sdn.packets import Hosts, brief_frame
from demi.targets.sdn.traffic import HostTraffic
from demi.targets.sdn.view import NetworkView


class Reading(Flight):
    """The part of `NetworkWorld` that describes its events and state without changing them."""

    clock: Clock
    controllers: Sequence[Controller]
    mac_names: Hosts
    names: Sequence[str]
    open: set[tuple[int, int]]
    outside: Inputs
    topology: Topology
    traffic: HostTraffic
    view: NetworkView
    wiring: Wiring
    parted: set[tuple[int, int]]
    _last: tuple[Event, Item] | None

    def external(self, event: Event) -> External:
        """Return the external input that an event stands for."""
        return self.outside.external(event)

    def _item(self, event: Event) -> Item:
        """Return the frame or message that a delivery event carries, even just after its delivery."""
        if self._last is not None and self._last[0] == event:
            return self._last[1]
        item: Item = self.network.peek(event)
        return item

    def label(self, event: Event) -> str:
        """Return an event's short name: its message type, timer name or input label."""
        if event[0] == DELIVER:
            item = self._item(event)
            if isinstance(item, bytes):
                return readable.label(item)
            if isinstance(item, Between):
                return item.label
            return brief_frame(item.packet.data).split(" ", 1)[0]
        return NAMES[event[2]] if event[0] == TIMER else self.external(event).label

    @cached_property
    def _key_of_message(self) -> Callable[[bytes], object]:
        """`equal_in` with a cache, since the replays of a minimizer send the same messages."""
        return lru_cache(maxsize=4096)(partial(readable.equal_in, hosts=self.mac_names))

    def fingerprint(self, event: Event) -> object:
        """Return a key that identifies equivalent messages across runs, or None for other events."""
        if event[0] != DELIVER:
            return None
        item = self._item(event)
        if isinstance(item, bytes):
            no_transaction_id = bytes(len(item[4:8]))
            return self._key_of_message(item[:4] + no_transaction_id + item[8:])
        if isinstance(item, Between):
            return item if item.port else item.label  # proxies number what they say
        return item.packet.data, item.port

    def payload(self, event: Event) -> Any:
        """Return the JSON form of an event's message or arguments, for display."""
        if event[0] != DELIVER:
            return None if event[0] == TIMER else self.external(event).args
        item = self._item(event)
        if isinstance(item, bytes):
            return self._read(item)
        if isinstance(item, Between):
            return readable.datagram(item.data, item.port)
        return {"packet": brief_frame(item.packet.data, self.mac_names), "port": item.port}

    def _read(self, message: bytes) -> dict[str, object]:
        """Return the JSON form of an OpenFlow message, with host names for addresses."""
        return readable.readable(message, self.mac_names)

    def in_flight(self, dst: int, src: int) -> Sequence[Event]:
        """Return the messages in flight from `src` to `dst`, oldest first."""
        return self.network.channel(dst, src)

    def channels(self) -> Sequence[tuple[int, int]]:
        """Return the network's channels as (destination, source) pairs."""
        return self.network.channels()

    def node_digest(self, node: int) -> str:
        """Return a short hash of one node's observable state."""
        return hashlib.blake2b(repr(self.view.fields(node)).encode(), digest_size=4).hexdigest()

    @property
    def hidden_state(self) -> str:
        """What `digest` leaves out."""
        # All that the static routes remember shows in the tables and in the messages in flight.
        are_static = all(isinstance(controller, Routes) for controller in self.controllers)
        return "" if are_static else "the memory of its controllers"

    def digest(self) -> bytes:
        """Return a hash of the whole network state, including messages in flight and the time."""
        flight = [
            (d, s, [repr(self._item(e)) for e in self.in_flight(d, s)]) for d, s in self.channels()
        ]
        nodes = [self.view.fields(node) for node in range(len(self.names))]
        known = [nodes, flight, sorted(self.open), self.clock.now, self.outside.waiting()]
        whole = repr([*known, sorted(self.parted)] if self.parted else known)
        return hashlib.blake2b(whole.encode(), digest_size=16).digest()

    def tables_version(self) -> int:
        """Return a number that changes whenever any switch's tables, groups or ports change."""
        switches = self.wiring.switches.values()
        return sum(switch.forwarding.version + 1 for switch in switches if switch is not None)

    def switch(self, name: str) -> Switch | None:
        """Return the named switch, or None while it is down. Raises TargetError for an unknown name."""
        if name not in self.wiring.switches:
            raise TargetError(
                f"the network has no switch called {name!r}",
                remedy="known: " + ", ".join(self.topology.switches),
            )
        return self.wiring.switches[name]
