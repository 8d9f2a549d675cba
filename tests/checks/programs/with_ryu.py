"""The controller of `forwarding.py` for Ryu, under OpenFlow 1.0."""

from forwarding import IS_HUB, PORTS
from ryu.base.app_manager import RyuApp
from ryu.controller import handler, ofp_event
from ryu.ofproto import ofproto_v1_0 as of
from ryu.ofproto import ofproto_v1_0_parser as parser


class Controller(RyuApp):
    OFP_VERSIONS = (of.OFP_VERSION,)

    @handler.set_ev_cls(ofp_event.EventOFPSwitchFeatures, handler.CONFIG_DISPATCHER)
    def connected(self, event):
        if not IS_HUB:
            switch = event.msg.datapath
            actions = [parser.OFPActionOutput(port) for port in PORTS[event.msg.datapath_id]]
            switch.send_msg(parser.OFPFlowMod(switch, parser.OFPMatch(), 0, 0, actions=actions))

    @handler.set_ev_cls(ofp_event.EventOFPPacketIn, handler.MAIN_DISPATCHER)
    def packet_in(self, event):
        got, switch = event.msg, event.msg.datapath
        actions = [parser.OFPActionOutput(port) for port in PORTS[switch.id]]
        switch.send_msg(parser.OFPPacketOut(switch, got.buffer_id, got.in_port, actions, got.data))
