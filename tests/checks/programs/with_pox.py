"""The controller of `ring_controller.py` for POX. It packs its messages, so that a stub can run it too."""

import struct

from pox.core import core
from ring_controller import Forwarding

PACKET_OUT, FLOW_MOD, NO_BUFFER = 13, 14, 2**32 - 1
ALL_WILDCARDS, ANY_IN_PORT = 0x3FFFFF, 1


def send(connection, kind, body):
    connection.send(struct.pack("!BBHI", 1, kind, 8 + len(body), 0) + body)


def encode_actions(ports):
    return b"".join(struct.pack("!HHHH", 0, 8, port, 0) for port in ports)


class Controller(Forwarding):
    def connected(self, event):
        self.add_switch(event.dpid, event.connection)

    def packet_in(self, event):
        self.forward(event.dpid, event.port, event.data)

    def install(self, switch, ports, in_port=0):
        wildcards, priority = (ALL_WILDCARDS - ANY_IN_PORT, 2) if in_port else (ALL_WILDCARDS, 1)
        add = struct.pack("!IH34x14xHIHH", wildcards, in_port, priority, NO_BUFFER, 0xFFFF, 0)
        send(switch, FLOW_MOD, add + encode_actions(ports))

    def send_packet(self, switch, port, ports, frame):
        actions = encode_actions(ports)
        send(
            switch, PACKET_OUT, struct.pack("!IHH", NO_BUFFER, port, len(actions)) + actions + frame
        )


def launch():
    controller = Controller()
    controller.prepare()
    core.register("controller", controller)
    core.openflow.addListenerByName("ConnectionUp", controller.connected)
    core.openflow.addListenerByName("PacketIn", controller.packet_in)
