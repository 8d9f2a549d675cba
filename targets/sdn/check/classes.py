"""Header classes: sets of packets that no switch in the network distinguishes.

Forwarding depends only on the fields that some entry, action or group reads. Projecting headers onto
those fields reduces all traffic between hosts to a few classes (Yang and Lam, ICNP'13).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from demi.targets.sdn.check.transport import DATAGRAM, FIELDS, PacketClass, Rewrite
from demi.targets.sdn.network.pipeline import SELECT_FIELDS, Forwarding
from demi.targets.sdn.network.wiring import Host
from demi.targets.sdn.openflow import oxm
from demi.targets.sdn.openflow.actions import Action
from demi.targets.sdn.openflow.oxm import ABSENT, Headers, Match
from demi.targets.sdn.packets import parse, udp_frame

_VLAN = (oxm.VLAN_VID, oxm.VLAN_PCP)


def deciding(forwarding: Forwarding) -> frozenset[int]:
    """Return the header fields that a switch reads in matches, rewrites and bucket selection."""
    found: set[int] = set()
    for table in forwarding.tables:
        for shape in table.shapes():
            found.update(index for index, _ in shape)
    if _selects(forwarding):
        found.update(SELECT_FIELDS)
    return _rewritten(forwarding) | found


def _selects(forwarding: Forwarding) -> bool:
    """Return whether a group chooses its bucket by a hash of the headers."""
    return any(group.kind == 1 for group in forwarding.groups.values())


def _rewritten(forwarding: Forwarding) -> frozenset[int]:
    """Return the header fields that a switch's actions modify."""
    found: set[int] = set()
    for table in forwarding.tables:
        if not table.entries:
            continue
        for todo in {entry.instructions for entry in table}:
            _read(found, todo.apply)
            _read(found, todo.write)
    for group in forwarding.groups.values():
        for bucket in group.buckets:
            _read(found, bucket.actions)
    return frozenset(found)


def list_rewrites(forwarding: Forwarding) -> Iterator[Rewrite]:
    """Yield each value that a switch writes into a field. A group may do so to any packet."""
    for table in forwarding.tables:
        for (_, match), entry in table.entries.items():
            todo = entry.instructions
            yield from _find_rewrites(match, (*todo.apply, *todo.write))
    for group in forwarding.groups.values():
        for bucket in group.buckets:
            yield from _find_rewrites((), bucket.actions)


def _find_rewrites(match: Match, actions: Iterable[Action]) -> list[Rewrite]:
    return [Rewrite(match, int(act[1]), int(act[2])) for act in actions if act[0] == "set"]


def transport_matches(forwarding: Forwarding) -> Iterator[Match]:
    """Yield the matches of a switch that tell IPv4 packets with the same addresses apart."""
    if _selects(forwarding):
        yield ()  # The hash can tell any of them apart.
    for table in forwarding.tables:
        for _, match in table.entries:
            if any(term[0] in FIELDS for term in match):
                yield match


def _read(found: set[int], actions: Iterable[Action]) -> None:
    """Add the header fields that these actions modify to `found`."""
    for action in actions:
        if action[0] == "set":
            found.add(int(action[1]))
        elif action[0] in ("push_vlan", "pop_vlan"):
            found.update(_VLAN)
            if action[0] == "pop_vlan":  # only then it matters what is below
                found.add(oxm.INNER)


def project(headers: Headers, fields: frozenset[int]) -> Headers:
    """Reduce headers to their class by blanking all but `fields`, the ingress port and the metadata."""
    return tuple(
        [value if index < 2 or index in fields else ABSENT for index, value in enumerate(headers)]
    )


class Traffic:
    """Builds the header class of packets between two hosts, without parsing a frame for each pair."""

    def __init__(self, fields: frozenset[int]) -> None:
        """Precompute a UDP header template that keeps only `fields`, into which `between` fills the
        addresses.
        """
        self._model = [*project((ABSENT, 0, *traffic_between((1, 1), (2, 2))[2:]), fields)]
        ends = (
            (oxm.ETH_SRC, 0, 0),
            (oxm.IPV4_SRC, 0, 1),
            (oxm.ETH_DST, 1, 0),
            (oxm.IPV4_DST, 1, 1),
        )
        self._ends = [end for end in ends if end[0] in fields]
        self._transport = sorted(fields & FIELDS)

    def between(self, src: Host, dst: Host, kind: PacketClass = DATAGRAM) -> Headers:
        """Return the header class of a packet from `src` to `dst` as it enters the network."""
        headers = self._model.copy()
        if kind is not DATAGRAM:
            values = {oxm.IP_PROTO: kind.protocol, **dict(kind.values)}
            for index in self._transport:
                headers[index] = values.get(index, ABSENT)
        hosts = ((src.mac, src.ip), (dst.mac, dst.ip))
        headers[oxm.IN_PORT] = src.at[1]
        for index, who, which in self._ends:
            headers[index] = hosts[who][which]
        return tuple(headers)


def traffic_between(src: tuple[int, int], dst: tuple[int, int], port: int = 7) -> Headers:
    """Return the headers of a UDP datagram between two (MAC, IPv4) addresses."""
    return parse(udp_frame(src, dst, port, b"demi")).headers
