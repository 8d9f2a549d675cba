"""A learning switch for os-ken, which flushes what it has learned whenever a port changes.

Each variant has one bug:

    forgetful  never flushes, like ryu's simple_switch_13 and POX's l2_learning
    alias      shares one address table among all switches
    premature  registers a switch only after its description, although packets may arrive earlier
    leak       keeps every packet that it has seen
    race       counts entries in threads that read, sleep and then write
    lease      renews 10-second entries by timer, but stops renewing one that was reported expired
"""

from __future__ import annotations

from typing import Any

from os_ken import cfg
from os_ken.base import app_manager
from os_ken.controller import ofp_event
from os_ken.controller.handler import (
    CONFIG_DISPATCHER,
    DEAD_DISPATCHER,
    MAIN_DISPATCHER,
    set_ev_cls,
)
from os_ken.lib import hub
from os_ken.lib.packet import ethernet, packet
from os_ken.ofproto import ofproto_v1_3

cfg.CONF.register_cli_opts([cfg.StrOpt("variant", default="")])
LLDP = 0x88CC
LEASE = 10  # seconds


class Learning(app_manager.OSKenApp):
    """An os-ken application that learns MAC addresses and installs flow entries for them.

    Attributes:
        macs: For each datapath id, the port of each address.
        entries: The entries installed on each switch, excluding the table-miss entry.
    """

    OFP_VERSIONS = (ofproto_v1_3.OFP_VERSION,)

    def __init__(self, *args: object, **kwargs: object) -> None:
        super().__init__(*args, **kwargs)
        self.variant = cfg.CONF.variant
        self.shared: dict[str, int] = {}
        self.macs: dict[int, dict[str, int]] = {}
        self.switches: dict[int, Any] = {}
        self.entries: dict[int, set[tuple[int, str, str]]] = {}
        self.counted: dict[int, int] = {}
        self.seen: list[object] = []
        self.leases: dict[tuple[int, str, str, int], Any] = {}
        if self.variant == "lease":
            hub.spawn(self.renew)

    def believes(self) -> dict[int, int]:
        """Return how many flow entries the application assumes per datapath id, excluding the table-miss
        entry.
        """
        if self.variant == "lease":
            return {d: sum(1 for lease in self.leases if lease[0] == d) for d in self.switches}
        if self.variant == "race":
            return dict(self.counted)
        return {dpid: len(given) for dpid, given in self.entries.items()}

    @set_ev_cls(ofp_event.EventOFPSwitchFeatures, CONFIG_DISPATCHER)
    def greet(self, ev: Any) -> None:
        """Register a newly connected switch, and install its table-miss entry."""
        datapath = ev.msg.datapath
        if self.variant != "premature":
            self.know(datapath)
        self.ask_for_everything(datapath)
        if self.variant == "premature":
            datapath.send_msg(datapath.ofproto_parser.OFPDescStatsRequest(datapath, 0))

    @set_ev_cls(ofp_event.EventOFPDescStatsReply, MAIN_DISPATCHER)
    def described(self, ev: Any) -> None:
        """Register a switch once its description has arrived (variant `premature`)."""
        self.know(ev.msg.datapath)

    def know(self, datapath: Any) -> None:
        """Register a switch with an empty address table."""
        self.switches[datapath.id] = datapath
        self.macs[datapath.id] = self.shared if self.variant == "alias" else {}
        self.entries[datapath.id] = set()
        self.counted[datapath.id] = 0

    @set_ev_cls(ofp_event.EventOFPStateChange, DEAD_DISPATCHER)
    def gone(self, ev: Any) -> None:
        """Forget a switch that has disconnected."""
        dpid = ev.datapath.id
        if self.switches.get(dpid) is not ev.datapath:
            return
        for known in (self.switches, self.entries, self.counted):
            known.pop(dpid, None)

    def ask_for_everything(self, datapath: Any) -> None:
        """Install the table-miss entry, which sends unmatched packets to the controller."""
        ofproto, parser = datapath.ofproto, datapath.ofproto_parser
        send = parser.OFPActionOutput(ofproto.OFPP_CONTROLLER, ofproto.OFPCML_NO_BUFFER)
        self.install(datapath, 0, parser.OFPMatch(), [send])

    def install(
        self,
        datapath: Any,
        priority: int,
        match: object,
        actions: list[Any],
        hard: int = 0,
        told: bool = False,
    ) -> None:
        """Install one flow entry.

        Args:
            hard: Its hard timeout in seconds, or 0 for none.
            told: Whether the switch reports its removal.
        """
        ofproto, parser = datapath.ofproto, datapath.ofproto_parser
        todo = [parser.OFPInstructionActions(ofproto.OFPIT_APPLY_ACTIONS, actions)]
        datapath.send_msg(
            parser.OFPFlowMod(
                datapath=datapath,
                priority=priority,
                match=match,
                instructions=todo,
                hard_timeout=hard,
                flags=ofproto.OFPFF_SEND_FLOW_REM if told else 0,
            )
        )

    @set_ev_cls(ofp_event.EventOFPPacketIn, MAIN_DISPATCHER)
    def packet_in(self, ev: Any) -> None:
        """Learn the sender's port, and forward or flood the packet."""
        msg, datapath = ev.msg, ev.msg.datapath
        ofproto, parser = datapath.ofproto, datapath.ofproto_parser
        port = msg.match["in_port"]
        frame = packet.Packet(msg.data).get_protocol(ethernet.ethernet)
        if frame is None or frame.ethertype == LLDP:
            return
        if self.variant == "leak":
            self.seen.append(ev)
        macs = self.macs[datapath.id]
        if self.variant == "race" and frame.src not in macs:
            here = [parser.OFPActionOutput(port)]
            self.install(datapath, 1, parser.OFPMatch(eth_dst=frame.src), here)
            hub.spawn(self.count_in_the_background, datapath.id)
        macs[frame.src] = port
        out = macs.get(frame.dst, ofproto.OFPP_FLOOD)
        if out != ofproto.OFPP_FLOOD and self.variant != "race":
            self.learned(datapath, port, frame, out)
        datapath.send_msg(
            parser.OFPPacketOut(
                datapath=datapath,
                buffer_id=ofproto.OFP_NO_BUFFER,
                in_port=port,
                actions=[parser.OFPActionOutput(out)],
                data=msg.data,
            )
        )

    def learned(self, datapath: Any, port: int, frame: Any, out: int) -> None:
        """Install a flow entry for a frame whose source and destination ports are both known."""
        parser = datapath.ofproto_parser
        match = parser.OFPMatch(in_port=port, eth_dst=frame.dst, eth_src=frame.src)
        actions = [parser.OFPActionOutput(out)]
        if self.variant == "lease":
            self.leases[datapath.id, frame.src, frame.dst, port] = (datapath, match, actions)
            self.install(datapath, 1, match, actions, hard=LEASE, told=True)
            return
        self.install(datapath, 1, match, actions)
        self.entries[datapath.id].add((port, frame.src, frame.dst))

    def count_in_the_background(self, dpid: int) -> None:
        """Increment a switch's entry count without a lock. The sleep stands for a database call."""
        count = self.counted[dpid]
        hub.sleep(0.001)
        self.counted[dpid] = count + 1

    def renew(self) -> None:
        """Reinstall all leased entries periodically, as they expire."""
        while True:
            hub.sleep(LEASE)
            for datapath, match, actions in list(self.leases.values()):
                self.install(datapath, 1, match, actions, hard=LEASE, told=True)

    @set_ev_cls(ofp_event.EventOFPFlowRemoved, MAIN_DISPATCHER)
    def flow_removed(self, ev: Any) -> None:
        """Stop renewing an entry that the switch reports as expired."""
        match, dpid = ev.msg.match, ev.msg.datapath.id
        self.leases.pop((dpid, match["eth_src"], match["eth_dst"], match["in_port"]), None)

    @set_ev_cls(ofp_event.EventOFPPortStatus, MAIN_DISPATCHER)
    def port_status(self, ev: Any) -> None:
        """Flush all learned addresses and flow entries after a port change."""
        if self.variant == "forgetful":
            return
        self.shared.clear()
        self.leases.clear()
        for dpid, datapath in sorted(self.switches.items()):
            ofproto, parser = datapath.ofproto, datapath.ofproto_parser
            self.macs[dpid].clear()
            self.entries[dpid], self.counted[dpid] = set(), 0
            datapath.send_msg(
                parser.OFPFlowMod(
                    datapath=datapath,
                    command=ofproto.OFPFC_DELETE,
                    out_port=ofproto.OFPP_ANY,
                    out_group=ofproto.OFPG_ANY,
                    match=parser.OFPMatch(),
                )
            )
            self.ask_for_everything(datapath)
