"""The controller of `ring_controller.py` for Ryu, under OpenFlow 1.0."""

from ring_controller import Forwarding
from ryu.base.app_manager import RyuApp
from ryu.controller import handler, ofp_event
from ryu.ofproto import ofproto_v1_0 as of
from ryu.ofproto import ofproto_v1_0_parser as parser


def encode_actions(ports):
    return [parser.OFPActionOutput(port) for port in ports]


class Controller(RyuApp, Forwarding):
    OFP_VERSIONS = (of.OFP_VERSION,)

    def __init__(self, *args, **kwargs):
        super().__init__(*args, **kwargs)
        self.prepare()

    @handler.set_ev_cls(ofp_event.EventOFPSwitchFeatures, handler.CONFIG_DISPATCHER)
    def connected(self, event):
        self.add_switch(event.msg.datapath_id, event.msg.datapath)

    @handler.set_ev_cls(ofp_event.EventOFPPacketIn, handler.MAIN_DISPATCHER)
    def packet_in(self, event):
        self.forward(event.msg.datapath.id, event.msg.in_port, event.msg.data)

    def install(self, switch, ports, in_port=None):
        match, priority = parser.OFPMatch(in_port=in_port), 40_000 if in_port else 32_768
        actions = encode_actions(ports)
        switch.send_msg(parser.OFPFlowMod(switch, match, 0, 0, priority=priority, actions=actions))

    def send_packet(self, switch, port, ports, frame):
        switch.send_msg(
            parser.OFPPacketOut(switch, of.OFP_NO_BUFFER, port, encode_actions(ports), frame)
        )
