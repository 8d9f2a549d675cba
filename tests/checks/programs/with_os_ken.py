"""The controller of `ring_controller.py` for os-ken, under OpenFlow 1.3."""

from os_ken.base.app_manager import OSKenApp
from os_ken.controller import handler, ofp_event
from os_ken.ofproto import ofproto_v1_3 as of
from os_ken.ofproto import ofproto_v1_3_parser as parser
from ring_controller import HABITS, Forwarding


def encode_actions(ports):
    return [parser.OFPActionOutput(port, of.OFPCML_NO_BUFFER) for port in ports]


class Controller(OSKenApp, Forwarding):
    OFP_VERSIONS = (of.OFP_VERSION,)

    def __init__(self, *args, **kwargs):
        super().__init__(*args, **kwargs)
        self.prepare()

    @handler.set_ev_cls(ofp_event.EventOFPSwitchFeatures, handler.CONFIG_DISPATCHER)
    def connected(self, event):
        if "hub" in HABITS:
            self.install(event.msg.datapath, [of.OFPP_CONTROLLER])
        self.add_switch(event.msg.datapath_id, event.msg.datapath)

    @handler.set_ev_cls(ofp_event.EventOFPPacketIn, handler.MAIN_DISPATCHER)
    def packet_in(self, event):
        self.forward(event.msg.datapath.id, event.msg.match["in_port"], event.msg.data)

    def install(self, switch, ports, in_port=None):
        apply = parser.OFPInstructionActions(of.OFPIT_APPLY_ACTIONS, encode_actions(ports))
        only = {"match": parser.OFPMatch(in_port=in_port), "priority": 40_000} if in_port else {}
        switch.send_msg(parser.OFPFlowMod(switch, instructions=[apply], **only))

    def send_packet(self, switch, port, ports, frame):
        switch.send_msg(
            parser.OFPPacketOut(switch, of.OFP_NO_BUFFER, port, encode_actions(ports), frame)
        )
