"""Learning switches for os-ken on a spanning tree of the discovered links, so the topology may have cycles.

Packets for unknown addresses are flooded along the tree and to edge ports. A port stays blocked until
probing has classified it, and all addresses are relearned when the tree changes.

The variant `eager` treats a port as an edge port until a probe crosses it, and never relearns.
"""

from __future__ import annotations

from typing import Any

from os_ken.controller import ofp_event
from os_ken.controller.handler import MAIN_DISPATCHER, set_ev_cls
from os_ken.lib.packet import ethernet, packet
from paths import LLDP, Paths, Place


class Tree(Paths):
    """A learning switch on a spanning tree.

    `tree` holds the tree's ports, and `given` the learned addresses.
    """

    def __init__(self, *args: object, **kwargs: object) -> None:
        super().__init__(*args, **kwargs)
        self.tree: set[Place] = set()

    @set_ev_cls(ofp_event.EventOFPPacketIn, MAIN_DISPATCHER)
    def packet_in(self, ev: Any) -> None:
        """Learn the sender's port, and forward the packet along the spanning tree."""
        msg, dpid = ev.msg, ev.msg.datapath.id
        number = msg.match["in_port"]
        frame = packet.Packet(msg.data).get_protocol(ethernet.ethernet)
        if frame is None or frame.ethertype == LLDP:
            super().packet_in(ev)
        elif self.open((dpid, number)) and dpid in self.given:
            self.learn(msg.datapath, frame.src, number)
            out = self.given[dpid].get(frame.dst)
            everywhere = [n for n in sorted(self.ports[dpid]) if self.open((dpid, n))]
            self.hand(dpid, [n for n in everywhere if n != number and out in (None, n)], msg.data)

    def open(self, location: Place) -> bool:
        """Return whether a port carries host traffic: it is an edge port or part of the tree."""
        if location in self.links:
            return location in self.tree
        return bool(self.edge(location) or (self.variant == "eager" and self.up(location)))

    def learn(self, datapath: Any, mac: str, number: int) -> None:
        """Record the port of a MAC address, and install a flow entry if it has changed."""
        given = self.given[datapath.id]
        if given.get(mac) != number:
            given[mac] = number
            parser = datapath.ofproto_parser
            out = [parser.OFPActionOutput(number)]
            self.change(datapath, datapath.ofproto.OFPFC_ADD, parser.OFPMatch(eth_dst=mac), out)

    def rewire(self) -> None:
        """Recompute the spanning tree, and reset all switches if it has changed."""
        tree = self.spanned()
        if tree == self.tree:
            return
        self.tree = tree
        for _, datapath in sorted(self.switches.items()) if self.variant != "eager" else ():
            self.begin(datapath)

    def spanned(self) -> set[Place]:
        """Return the ports of a breadth-first spanning tree of each connected component."""
        tree: set[Place] = set()
        seen: set[int] = set()
        for root in sorted(self.switches):
            todo = [root] if root not in seen else []
            seen.add(root)
            for dpid in todo:
                for near, far in sorted(e for e in self.links.items() if e[0][0] == dpid):
                    if far[0] not in seen:
                        seen.add(far[0])
                        todo.append(far[0])
                        tree |= {near, far}
        return tree
