"""Proactive routing for os-ken: a shortest path for each pair of hosts.

`--cabling` gives the topology, and port status shows which links are up. `--order` breaks ties between
shortest paths: `sorted` uses the switch numbers, so the same links always give the same entries, and
`heard` uses the order in which this controller saw the links come up.
"""

from __future__ import annotations

import json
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
from os_ken.ofproto import ofproto_v1_3

cfg.CONF.register_cli_opts(
    [
        cfg.StrOpt("cabling", default='{"hosts": {}, "links": []}'),
        cfg.StrOpt("order", default="sorted", choices=["sorted", "heard"]),
    ]
)
Place = tuple[int, int]
Entries = dict[tuple[str, str], int]


class Pairs(app_manager.OSKenApp):
    """An os-ken application that installs a shortest path for each pair of hosts.

    Attributes:
        up: The ports that have a link.
        links: The working links in both directions, in the order in which they came up.
        given: For each datapath id, the output port installed for each (source, destination).
    """

    OFP_VERSIONS = (ofproto_v1_3.OFP_VERSION,)

    def __init__(self, *args: object, **kwargs: object) -> None:
        super().__init__(*args, **kwargs)
        cabling = json.loads(cfg.CONF.cabling)
        self.hosts: dict[str, Place] = {
            mac: (location[0], location[1]) for mac, location in cabling["hosts"].items()
        }
        self.cables: dict[Place, Place] = {}
        for a, p, b, q in cabling["links"]:
            self.cables[a, p], self.cables[b, q] = (b, q), (a, p)
        self.switches: dict[int, Any] = {}
        self.up: set[Place] = set()
        self.links: dict[Place, Place] = {}
        self.given: dict[int, Entries] = {}

    # ---- what switches say

    @set_ev_cls(ofp_event.EventOFPPortDescStatsReply, [CONFIG_DISPATCHER, MAIN_DISPATCHER])
    def described(self, ev: Any) -> None:
        """Register a switch and the state of its ports, then recompute the routes."""
        datapath = ev.msg.datapath
        ofproto, parser = datapath.ofproto, datapath.ofproto_parser
        self.switches[datapath.id], self.given[datapath.id] = datapath, {}
        self.change(datapath, ofproto.OFPFC_DELETE, parser.OFPMatch(), 0)
        for port in ev.msg.body:
            self.port(datapath.id, port.port_no, not port.state & ofproto.OFPPS_LINK_DOWN)
        self.rewire()

    @set_ev_cls(ofp_event.EventOFPStateChange, DEAD_DISPATCHER)
    def gone(self, ev: Any) -> None:
        """Forget a disconnected switch and its links, then recompute the routes."""
        dpid = ev.datapath.id
        if self.switches.get(dpid) is ev.datapath:
            del self.switches[dpid], self.given[dpid]
            for place in sorted(place for place in self.up if place[0] == dpid):
                self.port(*place, False)
            self.rewire()

    @set_ev_cls(ofp_event.EventOFPPortStatus, MAIN_DISPATCHER)
    def port_status(self, ev: Any) -> None:
        """Record a port change, and recompute the routes."""
        msg = ev.msg
        ofproto = msg.datapath.ofproto
        up = msg.reason != ofproto.OFPPR_DELETE and not msg.desc.state & ofproto.OFPPS_LINK_DOWN
        self.port(msg.datapath.id, msg.desc.port_no, up)
        self.rewire()

    def port(self, dpid: int, number: int, up: bool) -> None:
        """Record whether a port is up. A link works while both of its ports are up."""
        near = (dpid, number)
        far = self.cables.get(near)
        (self.up.add if up else self.up.discard)(near)
        if up and far in self.up:
            self.links.setdefault(near, far)
            self.links.setdefault(far, near)
        elif not up and far is not None:
            self.links.pop(near, None)
            self.links.pop(far, None)

    # ---- entries

    def rewire(self) -> None:
        """Recompute all paths, and send each switch the flow entries that have changed."""
        wanted: dict[int, Entries] = {dpid: {} for dpid in self.switches}
        for src, (start, _) in sorted(self.hosts.items()):
            before = self.ways(start)
            for dst, end in sorted(self.hosts.items()):
                location = end
                while src != dst and end in self.up and location[0] in before:
                    if location[0] in wanted:
                        wanted[location[0]][src, dst] = location[1]
                    location = before[location[0]]
        for dpid, entries in sorted(wanted.items()):
            datapath, given = self.switches[dpid], self.given[dpid]
            ofproto, parser = datapath.ofproto, datapath.ofproto_parser
            for pair in sorted(given.keys() | entries.keys()):
                match = parser.OFPMatch(eth_src=pair[0], eth_dst=pair[1])
                if pair not in entries:
                    self.change(datapath, ofproto.OFPFC_DELETE_STRICT, match, 0)
                elif given.get(pair) != entries[pair]:
                    self.change(datapath, ofproto.OFPFC_ADD, match, entries[pair])
            self.given[dpid] = entries

    def ways(self, start: int) -> dict[int, Place]:
        """Search breadth-first from `start`, and return each switch's predecessor port ((0, 0) for
        `start`).
        """
        before: dict[int, Place] = {start: (0, 0)}
        links = sorted(self.links.items()) if cfg.CONF.order == "sorted" else [*self.links.items()]
        todo = [start]
        for dpid in todo:
            for near, far in links:
                if near[0] == dpid and far[0] not in before:
                    before[far[0]] = near
                    todo.append(far[0])
        return before

    def change(self, datapath: Any, command: int, match: object, port: int) -> None:
        """Send a flow-mod that adds an entry with output `port`, or deletes the matching entries."""
        ofproto, parser = datapath.ofproto, datapath.ofproto_parser
        out = [parser.OFPActionOutput(port)] if port else []
        todo = [parser.OFPInstructionActions(ofproto.OFPIT_APPLY_ACTIONS, out)] if out else []
        datapath.send_msg(
            parser.OFPFlowMod(
                datapath=datapath,
                command=command,
                priority=1,
                match=match,
                instructions=todo,
                out_port=ofproto.OFPP_ANY,
                out_group=ofproto.OFPG_ANY,
            )
        )
