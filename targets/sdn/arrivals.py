"""Follow the datagrams, pings and TCP connections that one host sends to another, until they arrive.

The flow tables do not show what a controller forwards itself, so a policy is also applied to these.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import NamedTuple

from demi.targets.sdn.network.wiring import Host
from demi.targets.sdn.openflow import oxm
from demi.targets.sdn.openflow.oxm import Headers


class Arrival(NamedTuple):
    """A packet that has reached the host to which it was sent.

    Attributes:
        switches: All that it may have passed. Packets that look alike and travel together add theirs.
    """

    src: str
    dst: str
    headers: Headers
    switches: tuple[str, ...]


@dataclass(slots=True)
class _Flow:
    """The packets of one protocol from one host to another."""

    src: str
    dst: str
    under_way: int = 0
    switches: dict[str, None] = field(default_factory=dict)


class Arrivals:
    """The packets between hosts in one run. `log` has those that have arrived, in order."""

    def __init__(self) -> None:
        self.log: list[Arrival] = []
        self._flows: dict[tuple[int, int, int], _Flow] = {}  # by protocol and addresses
        self._by_address: dict[tuple[int, int], list[_Flow]] = {}  # by protocol and either address

    def note_start(self, src: Host, dst: Host, protocol: int, is_network_empty: bool) -> None:
        """Note that a host sends a packet to another."""
        flow = self._flows.get((protocol, src.ip, dst.ip))
        # An address that depends on a location can pass to another host.
        if flow is None or (flow.src, flow.dst) != (src.name, dst.name):
            flow = self._flows[protocol, src.ip, dst.ip] = _Flow(src.name, dst.name)
            for address in (src.ip, dst.ip):
                self._by_address.setdefault((protocol, address), []).append(flow)
        if is_network_empty and not flow.under_way:  # No earlier copy can still arrive.
            flow.switches.clear()
        flow.under_way += 1

    def note_departure(self, switch: str, headers: Headers) -> None:
        """Note that a packet leaves a switch. One of its addresses may be rewritten at that point."""
        for address in (headers[oxm.IPV4_SRC], headers[oxm.IPV4_DST]):
            for flow in self._by_address.get((headers[oxm.IP_PROTO], address), ()):
                flow.switches[switch] = None

    def note_arrival(self, host: Host, headers: Headers) -> None:
        """Note that a host accepts a packet. One that no host has sent to it is the controller's own."""
        flow = self._flows.get(
            (headers[oxm.IP_PROTO], headers[oxm.IPV4_SRC], headers[oxm.IPV4_DST])
        )
        if flow is not None and flow.dst == host.name:
            flow.under_way = max(0, flow.under_way - 1)
            self.log.append(Arrival(flow.src, flow.dst, headers, tuple(flow.switches)))
