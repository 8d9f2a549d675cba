"""The controller of `forwarding.py` for the stub of POX in `tests/targets/sdn/test_pox.py`."""

import struct

from forwarding import IS_HUB, PORTS
from pox.boot import send
from pox.core import core

PACKET_OUT, FLOW_MOD = 13, 14
ADD_FOR_ALL_PACKETS = struct.pack("!I36x14xHIHH", 0x3FFFFF, 1, 2**32 - 1, 0xFFFF, 0)
switches = {}


def encode_actions(peer):
    return b"".join(struct.pack("!HHHH", 0, 8, port, 0) for port in PORTS[switches[peer]])


def connected(peer, message):
    switches[peer] = int.from_bytes(message[8:16])
    if not IS_HUB:
        send(peer, FLOW_MOD, ADD_FOR_ALL_PACKETS + encode_actions(peer))


def packet_in(peer, message):
    buffer, _, port = struct.unpack_from("!IHH", message, 8)
    actions = encode_actions(peer)
    send(peer, PACKET_OUT, struct.pack("!IHH", buffer, port, len(actions)) + actions + message[18:])


def launch():
    core.connected.append(connected)
    core.handlers.append(packet_in)
