"""Refuse the entries and actions that Open vSwitch refuses although they are well-formed.

Each function raises `Malformed` with the error code of OpenFlow 1.3. Under 1.0, a field or action that
does not fit the rest of its entry is ignored instead.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from demi.targets.sdn.openflow import oxm
from demi.targets.sdn.openflow.actions import NO_GOTO, Action
from demi.targets.sdn.openflow.messages import FlowMod, GroupMod
from demi.targets.sdn.openflow.oxm import VLAN_PRESENT, Match
from demi.targets.sdn.openflow.wire import Malformed, Port
from demi.targets.sdn.packets import ARP, ICMP, ICMPV6, IPV4, IPV6, TCP, UDP

_PREREQUISITES: dict[int, tuple[int, tuple[int, ...]]] = {
    **dict.fromkeys((oxm.IP_DSCP, oxm.IP_PROTO), (oxm.ETH_TYPE, (IPV4, IPV6))),
    **dict.fromkeys((oxm.IPV4_SRC, oxm.IPV4_DST), (oxm.ETH_TYPE, (IPV4,))),
    **dict.fromkeys((oxm.IPV6_SRC, oxm.IPV6_DST), (oxm.ETH_TYPE, (IPV6,))),
    **dict.fromkeys(range(oxm.ARP_OP, oxm.ARP_THA + 1), (oxm.ETH_TYPE, (ARP,))),
    **dict.fromkeys((oxm.TCP_SRC, oxm.TCP_DST), (oxm.IP_PROTO, (TCP,))),
    **dict.fromkeys((oxm.UDP_SRC, oxm.UDP_DST), (oxm.IP_PROTO, (UDP,))),
    **dict.fromkeys((oxm.ICMPV4_TYPE, oxm.ICMPV4_CODE), (oxm.IP_PROTO, (ICMP,))),
    **dict.fromkeys((oxm.ICMPV6_TYPE, oxm.ICMPV6_CODE), (oxm.IP_PROTO, (ICMPV6,))),
    oxm.ND_TARGET: (oxm.ICMPV6_TYPE, (135, 136)),
}
"""For each field, the field that a match must have as well, with its possible values."""
_BAD_PREREQUISITE = (4, 9)
_INCONSISTENT = (2, 10)
_BAD_GROUP = (2, 9)
_BAD_TABLE = (3, 2)
_BAD_VALUE = (2, 15)
_INVALID_GROUP = (6, 1)
_SELECT = 1
_INDIRECT = 2
_FAILOVER = 3


def check_match(match: Match) -> None:
    """Refuse a match that has a field without its prerequisite, such as an address without `eth_type`."""
    for index, _, _ in match:
        if lacking := _find_lacking(index, match, _is_tagged(match)):
            raise Malformed(
                f"a match of {oxm.FIELDS[index].name} needs {lacking}", _BAD_PREREQUISITE
            )


def check_instructions(mod: FlowMod) -> None:
    """Refuse instructions that do not fit the match or the table of their entry."""
    tags = int(_is_tagged(mod.match))
    pops_nothing = False
    for action in (*mod.instructions.apply, *mod.instructions.write):
        pops_nothing |= action[0] == "pop_vlan" and not tags
        tags += {"push_vlan": 1, "pop_vlan": -1}.get(str(action[0]), 0)
        if action[0] != "set":
            continue
        index = int(action[1])
        lacking = _find_lacking(index, mod.match, bool(tags))
        if lacking or (index == oxm.VLAN_VID and not tags):
            name = oxm.FIELDS[index].name
            raise Malformed(f"setting {name} needs a match of {lacking or name}", _INCONSISTENT)
    if NO_GOTO != mod.instructions.goto <= mod.table:
        raise Malformed(f"table {mod.table} cannot go to table {mod.instructions.goto}", _BAD_TABLE)
    if pops_nothing:
        raise Malformed("pop_vlan needs a match of vlan_vid", _INCONSISTENT)


def check_groups(actions: Sequence[Action], groups: Collection[int]) -> None:
    """Refuse actions that name a group which does not exist."""
    for action in actions:
        if action[0] == "group" and action[1] not in groups:
            raise Malformed(f"no group {action[1]}", _BAD_GROUP)


def check_values(actions: Sequence[Action]) -> None:
    """Refuse to set a VLAN id that lacks the bit which says that there is a tag."""
    for action in actions:
        if action[:2] == ("set", oxm.VLAN_VID) and not int(action[2]) & VLAN_PRESENT:
            raise Malformed("setting vlan_vid needs the bit OFPVID_PRESENT", _BAD_VALUE)


def check_buckets(mod: GroupMod) -> None:
    """Refuse a group whose buckets do not fit its type."""
    if mod.kind == _INDIRECT and len(mod.buckets) != 1:
        raise Malformed("an indirect group needs exactly one bucket", _INVALID_GROUP)
    for bucket in mod.buckets:
        check_values(bucket.actions)
        if bucket.weight and mod.kind != _SELECT:
            raise Malformed("only the buckets of a select group have weights", _INVALID_GROUP)
        if mod.kind == _FAILOVER and bucket.watch_port == Port.ANY and not bucket.watches_group:
            raise Malformed("each bucket of a failover group must watch something", _INVALID_GROUP)


def _is_tagged(match: Match) -> bool:
    return any(index == oxm.VLAN_VID and value & VLAN_PRESENT for index, value, _ in match)


def _find_lacking(field: int, match: Match, is_tagged: bool) -> str:
    """Return the name of the prerequisite of a field that a match lacks, or an empty string."""
    if field == oxm.VLAN_PCP:
        return "" if is_tagged else "vlan_vid"
    if field not in _PREREQUISITES:
        return ""
    needed, values = _PREREQUISITES[field]
    has_it = any(index == needed and value in values for index, value, _ in match)
    return "" if has_it else oxm.FIELDS[needed].name
