"""Represent a switch's contents as the set of messages that would add them, for comparison and repair."""

from __future__ import annotations

from demi.targets.sdn.network.switch import Switch
from demi.targets.sdn.openflow import messages
from demi.targets.sdn.openflow.messages import (
    FlowMod,
    GroupMod,
    decode_flow_mod,
    decode_group_mod,
    encode_flow_mod,
    encode_group_mod,
)
from demi.targets.sdn.openflow.wire import Type, unpack

ADD_GROUP, MODIFY_GROUP, DELETE_GROUP = range(3)


def content(switch: Switch) -> frozenset[bytes]:
    """Return a switch's flow entries and groups, as the messages that add them."""
    forwarding = switch.forwarding
    found = [
        encode_flow_mod(
            entry.mod._replace(command=messages.ADD, table=number, cookie=0, cookie_mask=0, flags=0)
        )
        for number, table in enumerate(forwarding.tables)
        for entry in table
    ]
    groups = [encode_group_mod(group._replace(command=0)) for group in forwarding.groups.values()]
    return frozenset((*found, *groups))


def repair(has: frozenset[bytes], wanted: frozenset[bytes]) -> list[bytes]:
    """Return the flow-mods and group-mods that change a switch's contents from `has` to `wanted`."""
    old_flows, old_groups = _decode_content(has)
    new_flows, new_groups = _decode_content(wanted)
    changes = [
        encode_group_mod(group._replace(command=MODIFY_GROUP if key in old_groups else ADD_GROUP))
        for key, group in new_groups.items()
        if old_groups.get(key) != group
    ]
    changes += [encode_flow_mod(mod) for key, mod in new_flows.items() if old_flows.get(key) != mod]
    changes += [
        encode_flow_mod(mod._replace(command=messages.DELETE_STRICT))
        for key, mod in old_flows.items()
        if key not in new_flows
    ]
    changes += [
        encode_group_mod(group._replace(command=DELETE_GROUP, buckets=()))
        for key, group in old_groups.items()
        if key not in new_groups
    ]
    return changes


def _decode_content(
    state: frozenset[bytes],
) -> tuple[dict[object, FlowMod], dict[object, GroupMod]]:
    """Decode a switch's contents into its flow entries and its groups, each by key."""
    flows: dict[object, FlowMod] = {}
    groups: dict[object, GroupMod] = {}
    for data in sorted(state):
        message = unpack(data)
        if message.type == Type.FLOW_MOD:
            mod = decode_flow_mod(message)
            flows[mod.table, mod.priority, mod.match] = mod
        else:
            group = decode_group_mod(message)
            groups[group.group] = group
    return flows, groups
