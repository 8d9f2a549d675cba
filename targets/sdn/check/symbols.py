"""Sets of packet headers as BDDs, with one variable for each bit of the fields that switches read.

A BDD represents masks and prefixes exactly, so checking all packets costs little more than checking a
few (Yang and Lam, ICNP'13). The package `dd` provides them, with CUDD where available. An optional
field is modelled as a condition on other fields: ipv4_dst exists when eth_type is 0x0800.
"""

from __future__ import annotations

import importlib
from collections.abc import Iterable
from functools import cache
from typing import Any

from demi.core.errors import TargetError
from demi.targets.sdn.openflow import oxm
from demi.targets.sdn.openflow.oxm import ABSENT, DEEP, FIELDS, VLAN_PRESENT, Headers, Match
from demi.targets.sdn.packets import ARP, ICMP, ICMPV6, IPV4, IPV6, TCP, UDP

Set = Any
"""A set of headers."""
_NEEDS: dict[int, tuple[tuple[int, tuple[int, ...]], ...]] = {
    oxm.IP_DSCP: ((oxm.ETH_TYPE, (IPV4,)),),
    oxm.IP_PROTO: ((oxm.ETH_TYPE, (IPV4, IPV6)),),
    **dict.fromkeys((oxm.IPV4_SRC, oxm.IPV4_DST), ((oxm.ETH_TYPE, (IPV4,)),)),
    **dict.fromkeys((oxm.IPV6_SRC, oxm.IPV6_DST), ((oxm.ETH_TYPE, (IPV6,)),)),
    **dict.fromkeys(
        (oxm.ARP_OP, oxm.ARP_SPA, oxm.ARP_TPA, oxm.ARP_SHA, oxm.ARP_THA), ((oxm.ETH_TYPE, (ARP,)),)
    ),
    **dict.fromkeys((oxm.TCP_SRC, oxm.TCP_DST), ((oxm.IP_PROTO, (TCP,)),)),
    **dict.fromkeys((oxm.UDP_SRC, oxm.UDP_DST), ((oxm.IP_PROTO, (UDP,)),)),
    **dict.fromkeys((oxm.ICMPV4_TYPE, oxm.ICMPV4_CODE), ((oxm.IP_PROTO, (ICMP,)),)),
    **dict.fromkeys(
        (oxm.ICMPV6_TYPE, oxm.ICMPV6_CODE, oxm.ND_TARGET), ((oxm.IP_PROTO, (ICMPV6,)),)
    ),
}
"""The prerequisites of each field: other fields, with the values that they must have."""


def needed(fields: Iterable[int]) -> frozenset[int]:
    """Return these header fields with those that they presuppose, such as `eth_type` for an IPv4 address.
    The ingress port is left out.
    """
    todo = list(fields)
    found = set[int]()
    while todo:
        field = todo.pop()
        if field not in found:
            found.add(field)
            todo += [other for other, _ in _NEEDS.get(field, ())]
            todo += [oxm.VLAN_VID] if field == oxm.VLAN_PCP else []
            todo += [oxm.VLAN_VID, oxm.VLAN_PCP] if field == oxm.INNER else []
    return frozenset(found - {oxm.IN_PORT})


class Symbols:
    """The BDD variables of some header fields, and operations on header sets.

    Raises TargetError without `dd`.
    """

    def __init__(self, fields: Iterable[int]) -> None:
        """Declare one BDD variable for each bit of these header fields and of their prerequisites."""
        self.fields = sorted(needed(fields))
        self.bdd: Any = _manager()
        names = [_bit(field, bit) for field in self.fields for bit in range(_bits(field))]
        self.bdd.declare(*sorted(names, key=_variable_order))
        self.none, self.all = self.bdd.false, self.bdd.true
        self.has = cache(self._has)

    def value(self, field: int, value: int, mask: int) -> Set:
        """Return the headers whose field equals `value` under `mask`, ignoring the field's prerequisites."""
        bits = [bit for bit in range(_bits(field)) if mask >> bit & 1]
        return self.bdd.cube({_bit(field, bit): bool(value >> bit & 1) for bit in bits})

    def exactly(self, field: int, value: int) -> Set:
        """Return the set of headers whose field equals `value`."""
        return self.value(field, value, (1 << _bits(field)) - 1)

    def _has(self, field: int) -> Set:
        """Return the set of headers in which a field is present."""
        if field == oxm.VLAN_PCP:
            return self.value(oxm.VLAN_VID, VLAN_PRESENT, VLAN_PRESENT)
        found = self.all
        for other, values in _NEEDS.get(field, ()):
            some = self.none
            for value in values:
                some |= self.exactly(other, value)
            found &= some & self.has(other)
        return found

    def match(self, match: Match) -> Set:
        """Return the set of headers that an OpenFlow match accepts, ignoring the ingress port."""
        found = self.all
        for field, value, mask in match:
            if field != oxm.IN_PORT:
                found &= self.value(field, value, mask) & self.has(field)
        return found

    def put(self, some: Set, field: int, value: int, mask: int = -1) -> Set:
        """Return the header set with the masked bits of a field overwritten by `value`."""
        bits = [bit for bit in range(_bits(field)) if mask >> bit & 1]
        names = [_bit(field, bit) for bit in bits]
        return self.bdd.exist(names, some) & self.value(field, value, sum(1 << bit for bit in bits))

    def tags(self) -> Set:
        """Return the set of headers with a valid VLAN stack, that is, with no tag below a missing one."""
        if oxm.VLAN_VID not in self.fields:
            return self.all
        tagged = self.has(oxm.VLAN_PCP)
        none = self.exactly(oxm.VLAN_VID, 0)
        if oxm.INNER not in self.fields:
            return tagged | none
        below = self.all
        empty = self.all
        for depth in reversed(range(DEEP)):
            there = self.bdd.var(_tag(depth)[-1])
            empty &= self.bdd.cube(dict.fromkeys(_tag(depth), False))
            below = there & below | empty
        return tagged & below | none & empty

    def push_tag(self, some: Set) -> Set:
        """Return the header set after pushing a VLAN tag, which copies the outer tag or has id 0."""
        tagged = self.has(oxm.VLAN_PCP)
        fresh = self.put(some & ~tagged, oxm.VLAN_VID, VLAN_PRESENT)
        if oxm.VLAN_PCP in self.fields:
            fresh = self.put(fresh, oxm.VLAN_PCP, 0)
        copied = some & tagged
        if oxm.INNER in self.fields:
            copied = self.bdd.exist(_tag(DEEP - 1), copied)
            down = {
                old: self.bdd.var(new)
                for d in range(1, DEEP)
                for old, new in zip(_tag(d - 1), _tag(d), strict=True)
            }
            copied = self.bdd.let(down, copied)
            for outer, first in zip(_OUTER, _tag(0), strict=True):
                copied &= self.bdd.apply("equiv", self.bdd.var(outer), self.bdd.var(first))
        return fresh | copied

    def pop_tag(self, some: Set) -> Set:
        """Return the header set after popping the outer VLAN tag."""
        if oxm.INNER not in self.fields:
            return self.put(some, oxm.VLAN_VID, 0)
        left = self.bdd.exist(_OUTER, some)
        above = [_OUTER, *(_tag(depth) for depth in range(DEEP))]
        up = {
            old: self.bdd.var(new)
            for d in range(DEEP)
            for old, new in zip(_tag(d), above[d], strict=True)
        }
        none = self.bdd.cube(dict.fromkeys(_tag(DEEP - 1), False))
        return self.bdd.let(up, left) & none

    def one(self, headers: Headers) -> Set:
        """Return the set of headers that agree with one concrete packet."""
        found = self.all
        for field in self.fields:
            if headers[field] != ABSENT:
                found &= self.exactly(field, headers[field])
        return found

    def example(self, some: Set) -> dict[str, int]:
        """Return the relevant field values of one packet in the set, or {} if the set has every packet."""
        picked = self.bdd.pick(some, care_vars=self.bdd.support(some)) or {}
        values: dict[str, int] = {}
        for name, bit in sorted(picked.items()):
            field, _, bit_number = name.rpartition("_")
            values[field] = values.get(field, 0) | bool(bit) << int(bit_number)
        return values


def _bits(field: int) -> int:
    """Return the width of a header field in bits."""
    return oxm.TAG_BITS * DEEP if field == oxm.INNER else FIELDS[field].bits


def _bit(field: int, bit: int) -> str:
    """Return the name of the BDD variable for one bit of a field."""
    return f"{'vlan_inner' if field == oxm.INNER else FIELDS[field].name}_{bit}"


def _tag(depth: int) -> list[str]:
    """Return the BDD variables of an inner VLAN tag: its id, priority and presence bit."""
    return [_bit(oxm.INNER, depth * oxm.TAG_BITS + bit) for bit in range(oxm.TAG_BITS)]


_OUTER = [
    *(_bit(oxm.VLAN_VID, bit) for bit in range(12)),
    *(_bit(oxm.VLAN_PCP, bit) for bit in range(3)),
    _bit(oxm.VLAN_VID, 12),
]
"""The BDD variables of the outer VLAN tag, in the same order as `_tag`."""
_PLACES = {
    name: index for tag in (_OUTER, *map(_tag, range(DEEP))) for index, name in enumerate(tag, 1)
}


def _variable_order(name: str) -> int:
    """Return a sort key that puts corresponding bits of VLAN tags together, which keeps BDDs small."""
    return _PLACES.get(name, 0)


def _manager() -> Any:
    """Create a BDD manager, preferring CUDD. Raises TargetError if `dd` is not installed."""
    for name in ("dd.cudd", "dd.autoref"):
        try:
            return importlib.import_module(name).BDD()
        except ImportError:
            continue
    raise TargetError(
        "checking all packet headers needs the package dd",
        remedy="pip install dd, or leave out --set headers",
    )
