"""Divide the IPv4 packets between two hosts into the classes that flow entries can tell apart.

Such packets differ in their protocol, ports, ICMP type and code, and DSCP. A class is the set of packets that
meet the same conditions of entries on those fields, and one example stands for it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import lru_cache
from itertools import chain, islice, product
from math import prod
from operator import contains
from typing import Generic, NamedTuple, TypeVar

from demi.targets.sdn.network.table import Shape
from demi.targets.sdn.network.wiring import Host
from demi.targets.sdn.openflow import oxm
from demi.targets.sdn.openflow.oxm import Match
from demi.targets.sdn.packets import ECHO_REPLY, ECHO_REQUEST, ICMP, TCP, UDP
from demi.targets.sdn.traffic import CLIENT_PORT, TCP_PORT, UDP_PORT

Values = tuple[tuple[int, int], ...]
"""The (field, value) pairs of some header fields, in the order of the fields."""
Terms = frozenset[tuple[int, int]]
"""The (value, mask) pairs with which entries match one field."""

USUAL: Mapping[int, Mapping[int, int]] = {
    UDP: {oxm.IP_DSCP: 0, oxm.UDP_SRC: 1000, oxm.UDP_DST: UDP_PORT},
    ICMP: {oxm.IP_DSCP: 0, oxm.ICMPV4_TYPE: ECHO_REQUEST, oxm.ICMPV4_CODE: 0},
    TCP: {oxm.IP_DSCP: 0, oxm.TCP_SRC: CLIENT_PORT, oxm.TCP_DST: TCP_PORT},
}
"""The fields of each protocol, with the values that simulated hosts send."""
FIELDS = frozenset((oxm.IP_PROTO, *chain.from_iterable(USUAL.values())))
COMBINATIONS_MAX = 1000
"""Entries for source ports and entries for destination ports multiply. So many of their combinations are
followed for a pair of hosts and a protocol."""
_ADDRESSES = (oxm.ETH_SRC, oxm.IPV4_SRC, oxm.ETH_DST, oxm.IPV4_DST)
_PORTS = {UDP: (oxm.UDP_SRC, oxm.UDP_DST), TCP: (oxm.TCP_SRC, oxm.TCP_DST)}
_ICMP_NAMES = {ECHO_REQUEST: "ICMP echo request", ECHO_REPLY: "ICMP echo reply"}
_EPHEMERAL_PORTS = 32768  # From here on, Linux chooses the ports of clients.
_LEAST_CLIENT_PORTS = 64
"""Replies need a range of ports. An entry for fewer than these opens a service, however high they are."""
_OTHER_PROTOCOL = 47  # GRE


class PacketClass(NamedTuple):
    """An example of a class of IPv4 packets.

    Attributes:
        may_be_reply: The entries single it out as a firewall would single out replies.
    """

    protocol: int
    values: Values
    may_be_reply: bool = False

    def describe(self) -> str:
        """Return a name such as `TCP port 80`, with the other fields only where they are unusual."""
        values = dict(self.values)
        words = f"IP protocol {self.protocol}"
        if self.protocol in _PORTS:
            source, destination = _PORTS[self.protocol]
            words = f"{'TCP' if self.protocol == TCP else 'UDP'} port {values[destination]}"
            if values[source] != USUAL[self.protocol][source]:
                words += f" from port {values[source]}"
        elif self.protocol == ICMP:
            kind = values[oxm.ICMPV4_TYPE]
            words = _ICMP_NAMES.get(kind, f"ICMP type {kind}")
            if values[oxm.ICMPV4_CODE]:
                words += f" code {values[oxm.ICMPV4_CODE]}"
        return f"{words}, DSCP {values[oxm.IP_DSCP]}" if values[oxm.IP_DSCP] else words


def class_of(headers: oxm.Headers) -> PacketClass:
    """Return the class of which a UDP, ICMP or TCP packet is the example."""
    protocol = headers[oxm.IP_PROTO]
    return PacketClass(protocol, tuple((field, headers[field]) for field in USUAL[protocol]))


def usual_class(protocol: int) -> PacketClass:
    """Return the datagram, ping or TCP segment that simulated hosts send."""
    return PacketClass(protocol, tuple(USUAL[protocol].items()))


DATAGRAM = usual_class(UDP)


class Division(NamedTuple):
    """The classes of a pair of hosts, and whether `COMBINATIONS_MAX` has left none out."""

    classes: Sequence[PacketClass]
    is_complete: bool


class Rewrite(NamedTuple):
    """A value that an entry writes into a field of the packets that it matches."""

    match: Match
    field: int
    value: int


_Item = TypeVar("_Item")


class _AddressIndex(Generic[_Item]):
    """Things about entries, by the addresses that those entries match."""

    def __init__(self) -> None:
        self._shapes: dict[Shape, dict[tuple[int, ...], set[_Item]]] = {}

    def add(self, match: Match, item: _Item) -> None:
        ends = [term for term in match if term[0] in _ADDRESSES]
        alike = self._shapes.setdefault(tuple((field, mask) for field, _, mask in ends), {})
        alike.setdefault(tuple(value for _, value, _ in ends), set()).add(item)

    def find(self, addresses: Mapping[int, Collection[int]]) -> set[_Item]:
        """Return the items of the entries that match a packet which has one of each field's `addresses`."""
        found: set[_Item] = set()
        for shape, alike in self._shapes.items():
            choices = [{value & mask for value in addresses[field]} for field, mask in shape]
            keys: Iterable[tuple[int, ...]] = product(*choices)
            if prod(map(len, choices)) > len(alike):
                keys = [key for key in alike if all(map(contains, choices, key))]
            for key in keys:
                found.update(alike.get(key, ()))
        return found


class Conditions:
    """What the entries of a network demand of `FIELDS`, indexed by the addresses to which they apply."""

    def __init__(self, matches: Iterable[Match], rewrites: Iterable[Rewrite]) -> None:
        self._conditions = _AddressIndex[Match]()
        self._rewrites = _AddressIndex[tuple[int, int]]()
        for match in matches:
            self._conditions.add(match, tuple(term for term in match if term[0] in FIELDS))
        for match, field, value in rewrites:
            if field in _ADDRESSES:
                self._rewrites.add(match, (field, value))

    def _find_addresses(self, src: Host, dst: Host) -> dict[int, set[int]]:
        """Return the addresses that a packet between two hosts can have on its way, by field."""
        ends = zip(_ADDRESSES, (*src.ends, *dst.ends), strict=True)
        addresses = {field: {value} for field, value in ends}
        written: set[tuple[int, int]] = set()
        while more := self._rewrites.find(addresses) - written:
            written |= more
            for field, value in more:
                addresses[field].add(value)
        return addresses

    def divide(self, src: Host, dst: Host) -> Division:
        """Return the classes of the packets from one host to another, or none if all are alike."""
        conditions = frozenset(self._conditions.find(self._find_addresses(src, dst)))
        return _divide(conditions) if conditions else Division((), is_complete=True)


@lru_cache(maxsize=1024)  # Most changes of a table leave most pairs of hosts as they were.
def _divide(unordered: frozenset[Match]) -> Division:
    """Return the usual packets, and an example of each class that the conditions make."""
    conditions = sorted(unordered)
    classes = [usual_class(protocol) for protocol in USUAL]
    is_complete = True
    protocols = _split_field(oxm.IP_PROTO, _terms_of(conditions, oxm.IP_PROTO), _OTHER_PROTOCOL)
    for protocol in dict.fromkeys((*USUAL, *protocols.examples)):
        usual = USUAL.get(protocol, {oxm.IP_DSCP: 0})
        applying = [
            tuple(term for term in condition if term[0] != oxm.IP_PROTO)
            for condition in conditions
            if _applies(condition, protocol, usual)
        ]
        splits = {
            field: _split_field(field, _terms_of(applying, field), value)
            for field, value in usual.items()
        }
        single = dict.fromkeys(_list_examples(applying, splits))
        combined = list(islice(_combine(single), COMBINATIONS_MAX + 1))
        is_complete = is_complete and len(combined) <= COMBINATIONS_MAX
        others = {field: split.examples[0] for field, split in splits.items()}
        for named in ((), *single, *combined):
            values = others | dict(named)
            is_reply = _may_be_reply(protocol, values, dict(named), applying)
            classes.append(PacketClass(protocol, tuple(values.items()), is_reply))
    return Division(tuple(dict.fromkeys(classes)), is_complete)


def _applies(condition: Match, protocol: int, fields: Mapping[int, int]) -> bool:
    """Return whether some packet of a protocol, which has these fields, meets a condition."""
    return all(
        protocol & mask == value if field == oxm.IP_PROTO else field in fields
        for field, value, mask in condition
    )


def _terms_of(conditions: Iterable[Match], field: int) -> Terms:
    return frozenset(term[1:] for term in chain.from_iterable(conditions) if term[0] == field)


class _Split(NamedTuple):
    """The values of one field that stand for all. The first meets no term, if there is such a value."""

    examples: Sequence[int]
    meeting: Mapping[tuple[int, int], Sequence[int]]
    """For each term, the examples that meet it."""


@lru_cache(maxsize=256)
def _split_field(field: int, terms: Terms, usual: int) -> _Split:
    """Choose one value for each set of terms that a value of the field can meet, `usual` if possible."""
    full = oxm.full_mask(field)
    masks = sorted({mask for _, mask in terms})
    exact = sorted(value for value, mask in terms if mask == full)
    candidates: Iterable[int] = chain(range(usual, full + 1), range(usual))
    if masks in ([], [full]):  # Without masks, all values that no entry names are alike.
        candidates = chain(islice(candidates, len(exact) + 1), exact)
    examples: dict[tuple[tuple[int, int], ...], int] = {}
    for value in candidates:
        met = tuple((value & mask, mask) for mask in masks if (value & mask, mask) in terms)
        examples.setdefault(met, value)
    meeting = defaultdict(list)
    for met, value in examples.items():
        for term in met:
            meeting[term].append(value)
    return _Split([examples[met] for met in sorted(examples)], dict(meeting))


def _list_examples(conditions: Iterable[Match], splits: Mapping[int, _Split]) -> Iterator[Values]:
    """Yield the ways to meet each condition, as values of the fields that it names."""
    for condition in filter(None, conditions):
        fields = [term[0] for term in condition]
        for values in product(*(splits[term[0]].meeting.get(term[1:], ()) for term in condition)):
            yield tuple(zip(fields, values, strict=True))
    for field, split in splits.items():
        # If every value meets some term, none of them can stand for the field being left alone.
        if any(split.examples[0] in values for values in split.meeting.values()):
            yield from (((field, value),) for value in split.examples)


def _combine(single: Iterable[Values]) -> Iterator[Values]:
    """Yield the further values with which a packet meets several conditions at once."""
    queue = list(single)
    known = set(queue)
    by_fields: dict[frozenset[int], list[Values]] = defaultdict(list)
    for values in queue:
        by_fields[frozenset(dict(values))].append(values)
    indexes: dict[tuple[frozenset[int], frozenset[int]], dict[Values, list[Values]]] = {}
    for values in queue:
        own = frozenset(dict(values))
        for fields, group in by_fields.items():
            if fields <= own or own <= fields:  # One of the two already is their combination.
                continue
            shared = fields & own
            if (fields, shared) not in indexes:
                indexes[fields, shared] = defaultdict(list)
                for other in group:
                    indexes[fields, shared][_select(other, shared)].append(other)
            for other in indexes[fields, shared].get(_select(values, shared), ()):
                merged = tuple(sorted({*values, *other}))
                if merged not in known:
                    known.add(merged)
                    queue.append(merged)
                    yield merged


def _select(values: Values, fields: frozenset[int]) -> Values:
    return tuple(item for item in values if item[0] in fields)


def _may_be_reply(
    protocol: int, values: Mapping[int, int], named: Mapping[int, int], conditions: Sequence[Match]
) -> bool:
    """Return whether a packet is ICMP but no ping, or is named by a server's source or a client's port."""
    if protocol == ICMP:
        return values[oxm.ICMPV4_TYPE] != ECHO_REQUEST
    if protocol not in _PORTS:
        return False
    source, destination = _PORTS[protocol]
    is_from_server = source in named and named[source] != USUAL[protocol][source]
    port = values[destination]
    if is_from_server or port == CLIENT_PORT:
        return True
    masks = (mask for value, mask in _terms_of(conditions, destination) if port & mask == value)
    is_of_service = any(2 ** (16 - mask.bit_count()) < _LEAST_CLIENT_PORTS for mask in masks)
    return port >= _EPHEMERAL_PORTS and not is_of_service
