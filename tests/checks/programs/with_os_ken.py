"""The controller of `forwarding.py` for os-ken, under OpenFlow 1.3."""

from forwarding import IS_HUB, PORTS
from os_ken.base.app_manager import OSKenApp
from os_ken.controller import handler, ofp_event
from os_ken.ofproto import ofproto_v1_3 as of
from os_ken.ofproto import ofproto_v1_3_parser as parser


class Controller(OSKenApp):
    OFP_VERSIONS = (of.OFP_VERSION,)

    @handler.set_ev_cls(ofp_event.EventOFPSwitchFeatures, handler.CONFIG_DISPATCHER)
    def connected(self, event):
        switch = event.msg.datapath
        ports = [of.OFPP_CONTROLLER] if IS_HUB else PORTS[event.msg.datapath_id]
        actions = [parser.OFPActionOutput(port, of.OFPCML_NO_BUFFER) for port in ports]
        apply = parser.OFPInstructionActions(of.OFPIT_APPLY_ACTIONS, actions)
        switch.send_msg(parser.OFPFlowMod(switch, instructions=[apply]))

    @handler.set_ev_cls(ofp_event.EventOFPPacketIn, handler.MAIN_DISPATCHER)
    def packet_in(self, event):
        got, switch = event.msg, event.msg.datapath
        actions = [parser.OFPActionOutput(port) for port in PORTS[switch.id]]
        switch.send_msg(
            parser.OFPPacketOut(switch, got.buffer_id, got.match["in_port"], actions, got.data)
        )
