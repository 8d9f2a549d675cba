"""Divide the state of a switch into parts, so that an exploration can swap steps at one switch.

A packet only counts itself and marks entries as used at the present time, which commutes with other packets.
It reads the entries for its Ethernet type, so it also commutes with a flow-mod for another type. Each
function takes a switch that has just made the step, and returns the bit sets of the parts read and written.
"""

from __future__ import annotations

from itertools import combinations

from demi.targets.sdn.network.switch import Switch
from demi.targets.sdn.network.table import overlap
from demi.targets.sdn.openflow import messages, oxm
from demi.targets.sdn.openflow.wire import Type, unpack
from demi.targets.sdn.packets import ARP, IPV4, LLDP, Packet

_BY_TYPE = {ARP: 1, IPV4: 2, LLDP: 4}
_OTHER_TYPES = 8
_EVERY_TYPE = 15
_CAPACITY = 16
"""What flow-mods share whatever they match: the room in the tables, and the next timeout."""


def parts_of_frame(switch: Switch, packet: Packet) -> tuple[int, int]:
    """Return what a frame from a link has touched."""
    actions = (action for entry in switch.matched for action in entry.instructions.apply)
    if any(action[:2] == ("set", oxm.ETH_TYPE) for action in actions):
        return _EVERY_TYPE, 0
    return _BY_TYPE.get(packet.headers[oxm.ETH_TYPE], _OTHER_TYPES), 0


def parts_of_message(switch: Switch, data: bytes) -> tuple[int, int] | None:
    """Return what a controller's message has touched, or None for the whole switch."""
    _, buffered = messages.split_buffered(data)
    if switch.refusal is not None or buffered:
        return None
    if data[1] == Type.PACKET_OUT:
        return _EVERY_TYPE, 0
    if data[1] != Type.FLOW_MOD or _has_ties(switch):
        return None
    for field, value, mask in messages.decode_flow_mod(unpack(data)).match:
        if field == oxm.ETH_TYPE and mask == oxm.full_mask(field):
            return 0, _BY_TYPE.get(value, _OTHER_TYPES) | _CAPACITY
    return None


def _has_ties(switch: Switch) -> bool:
    """Return whether two entries of one priority overlap. Any other entry may change which of them wins."""
    return any(
        one.priority == other.priority and overlap(one.match, other.match)
        for table in switch.forwarding.tables
        for one, other in combinations(table, 2)
    )
