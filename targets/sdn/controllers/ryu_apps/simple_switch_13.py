"""A learning switch with the interface of Ryu's example, from which many applications inherit."""

from __future__ import annotations

from typing import Any

from os_ken.base.app_manager import OSKenApp
from os_ken.controller import ofp_event
from os_ken.controller.handler import CONFIG_DISPATCHER, MAIN_DISPATCHER, set_ev_cls
from os_ken.lib.packet import ether_types, ethernet
from os_ken.ofproto import ofproto_v1_3 as of
from os_ken.ofproto import ofproto_v1_3_parser as parser


class SimpleSwitch13(OSKenApp):  # type: ignore[misc]
    """Learns the port of each address, and never forgets it."""

    OFP_VERSIONS = (of.OFP_VERSION,)

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.mac_to_port: dict[int, dict[str, int]] = {}

    @set_ev_cls(ofp_event.EventOFPSwitchFeatures, CONFIG_DISPATCHER)  # type: ignore[untyped-decorator]
    def switch_features_handler(self, ev: Any) -> None:
        """Have a new switch send all unmatched packets to the controller."""
        ask = parser.OFPActionOutput(of.OFPP_CONTROLLER, of.OFPCML_NO_BUFFER)
        self.add_flow(ev.msg.datapath, 0, parser.OFPMatch(), [ask])

    def add_flow(
        self, datapath: Any, priority: int, match: Any, actions: Any, buffer_id: int | None = None
    ) -> None:
        """Add an entry that applies some actions."""
        todo = [parser.OFPInstructionActions(of.OFPIT_APPLY_ACTIONS, actions)]
        entry = parser.OFPFlowMod(datapath, priority=priority, match=match, instructions=todo)
        entry.buffer_id = buffer_id or of.OFP_NO_BUFFER
        datapath.send_msg(entry)

    @set_ev_cls(ofp_event.EventOFPPacketIn, MAIN_DISPATCHER)  # type: ignore[untyped-decorator]
    def _packet_in_handler(self, ev: Any) -> None:
        """Learn where a packet came from, and forward or flood it."""
        switch = ev.msg.datapath
        came = ev.msg.match["in_port"]
        frame = ethernet.ethernet.parser(ev.msg.data)[0]
        if frame.ethertype == ether_types.ETH_TYPE_LLDP:
            return
        ports = self.mac_to_port.setdefault(switch.id, {})
        ports[frame.src] = came
        actions = [parser.OFPActionOutput(ports.get(frame.dst, of.OFPP_FLOOD))]
        if frame.dst in ports:
            match = parser.OFPMatch(in_port=came, eth_dst=frame.dst, eth_src=frame.src)
            self.add_flow(switch, 1, match, actions)
        switch.send_msg(parser.OFPPacketOut(switch, of.OFP_NO_BUFFER, came, actions, ev.msg.data))
