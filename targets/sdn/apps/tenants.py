"""Tenant isolation for os-ken, on a network with one controller for each half.

A host's IP address depends on its location (10.SWITCH.SWITCH.PORT), and the host announces it when it
is plugged in. Its controller passes that on to the others (`--others`) by datagram, immediately and
then every second. Packets are filtered at ingress, by the sender's port and the receiver's address.

`--apart` lists the comma-separated `MAC-MAC` pairs that must not reach each other. `--unknown` says
whether to `drop` or `forward` packets for an address with no known owner. With `--label`, filtering
uses the MAC addresses in the packet instead.
"""

from __future__ import annotations

import json
import socket
import time
from typing import Any

from os_ken import cfg
from os_ken.base import app_manager
from os_ken.controller import ofp_event
from os_ken.controller.handler import CONFIG_DISPATCHER, MAIN_DISPATCHER, set_ev_cls
from os_ken.lib import hub
from os_ken.lib.packet import arp, packet
from os_ken.ofproto import ofproto_v1_3

cfg.CONF.register_cli_opts(
    [
        cfg.StrOpt("cabling", default='{"hosts": {}, "links": []}'),
        cfg.StrOpt("others", default=""),
        cfg.StrOpt("apart", default=""),
        cfg.StrOpt("unknown", default="forward", choices=["drop", "forward"]),
        cfg.BoolOpt("label", default=False),
    ]
)
ARP, IP = 0x0806, 0x0800
PORT, BEAT = 7100, 1.0
Fields = tuple[tuple[str, Any], ...]
Place = tuple[str, int, int]


class Tenants(app_manager.OSKenApp):
    """An os-ken application that isolates tenants and shares host locations with other controllers.

    Attributes:
        here: The (IP address, datapath id, port) of each local host, by MAC address.
        told: The same for remote hosts, with the time of their controller's announcement.
        given: The flow entries installed on each switch.
    """

    OFP_VERSIONS = (ofproto_v1_3.OFP_VERSION,)

    def __init__(self, *args: object, **kwargs: object) -> None:
        super().__init__(*args, **kwargs)
        self.links: dict[tuple[int, int], int] = {}
        for a, p, b, q in json.loads(cfg.CONF.cabling)["links"]:
            self.links[a, p], self.links[b, q] = b, a
        pairs = [pair.split("-") for pair in cfg.CONF.apart.split(",") if pair]
        self.apart = {(a, b) for a, b in pairs} | {(b, a) for a, b in pairs}
        self.switches: dict[int, Any] = {}
        self.down: set[tuple[int, int]] = set()
        self.here: dict[str, Place] = {}
        self.told: dict[str, tuple[float, Place]] = {}
        self.given: dict[int, dict[tuple[int, Fields], int]] = {}
        self.box = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.box.bind(("0.0.0.0", PORT))
        hub.spawn(self.listen)
        hub.spawn(self.speak)

    # ---- who is where

    @set_ev_cls(ofp_event.EventOFPSwitchFeatures, CONFIG_DISPATCHER)
    def greet(self, ev: Any) -> None:
        """Clear the stale entries of a newly connected switch, and install the current ones."""
        datapath = ev.msg.datapath
        self.switches[datapath.id], self.given[datapath.id] = datapath, {}
        self.change(datapath, datapath.ofproto.OFPFC_DELETE, 0, (), 0)
        self.rewire()

    @set_ev_cls(ofp_event.EventOFPPacketIn, MAIN_DISPATCHER)
    def packet_in(self, ev: Any) -> None:
        """Learn a host's address and port from its ARP announcement, and tell the other controllers."""
        said = packet.Packet(ev.msg.data).get_protocol(arp.arp)
        location = (ev.msg.datapath.id, ev.msg.match["in_port"])
        if said is not None and location not in self.links:
            self.here[said.src_mac] = (said.src_ip, *location)
            self.rewire()
            self.tell()

    @set_ev_cls(ofp_event.EventOFPPortStatus, MAIN_DISPATCHER)
    def port_status(self, ev: Any) -> None:
        """Record a port change, forget any host at a failed port, and recompute the entries."""
        location = (ev.msg.datapath.id, ev.msg.desc.port_no)
        failed = ev.msg.desc.state & ev.msg.datapath.ofproto.OFPPS_LINK_DOWN
        (self.down.add if failed else self.down.discard)(location)
        if failed:
            self.here = {mac: place for mac, place in self.here.items() if place[1:] != location}
        self.rewire()

    def listen(self) -> None:
        """Receive host locations from the other controllers, forever."""
        while True:
            now, hosts = json.loads(self.box.recvfrom(65536)[0])
            for mac, (address, dpid, port) in hosts.items():
                if now >= self.told.get(mac, (0.0,))[0]:
                    self.told[mac] = (now, (address, dpid, port))
            self.rewire()

    def speak(self) -> None:
        """Announce the local hosts periodically, forever."""
        while True:
            self.tell()
            hub.sleep(BEAT)

    def tell(self) -> None:
        """Send the locations of the local hosts to the other controllers."""
        said = json.dumps([time.time(), self.here], sort_keys=True).encode()
        for other in filter(None, cfg.CONF.others.split(",") if self.here else ()):
            self.box.sendto(said, (other, PORT))

    def where(self) -> list[tuple[str, Place]]:
        """Return all known host locations. Local observations override remote announcements."""
        return sorted(({mac: place for mac, (_, place) in self.told.items()} | self.here).items())

    # ---- entries

    def wanted(self, dpid: int) -> dict[tuple[int, Fields], int]:
        """Compute the flow entries of one switch, as a map from (priority, match) to port; port 0 drops."""
        found: dict[tuple[int, Fields], int] = {(50, (("eth_type", ARP),)): -1}
        for far, port in self.ways(dpid).items():
            net = (f"10.{far >> 8}.{far & 255}.0", "255.255.255.0")
            found[5, (("eth_type", IP), ("ipv4_dst", net))] = port
        for a, b in sorted(self.apart) if cfg.CONF.label else ():
            found[40, (("eth_src", a), ("eth_dst", b))] = 0
        for mac, (address, host_switch, port) in self.where():
            if host_switch == dpid:
                found[10, (("eth_type", IP), ("ipv4_dst", address))] = port
                if not cfg.CONF.label:
                    found |= self.filtered(dpid, mac, port)
        return found

    def filtered(self, dpid: int, mac: str, port: int) -> dict[tuple[int, Fields], int]:
        """Return the ingress filter entries for one host, based on the known host locations."""
        enters: Fields = (("in_port", port), ("eth_type", IP))
        found = {(20, enters): 0} if cfg.CONF.unknown == "drop" else {}
        ways = self.ways(dpid)
        for other, (address, host_switch, out) in self.where():
            if (mac, other) in self.apart:
                found[30, (*enters, ("ipv4_dst", address))] = 0
            elif other != mac and cfg.CONF.unknown == "drop":
                found[30, (*enters, ("ipv4_dst", address))] = (
                    out if host_switch == dpid else ways.get(host_switch, 0)
                )
        return found

    def ways(self, start: int) -> dict[int, int]:
        """Search breadth-first, and return the port of `start` that leads to each other switch."""
        first: dict[int, int] = {}
        todo = [start]
        for dpid in todo:
            for (near, port), far in sorted(self.links.items()):
                whole = (near, port) not in self.down
                if near == dpid and whole and far != start and far not in first:
                    first[far] = port if dpid == start else first[dpid]
                    todo.append(far)
        return first

    def rewire(self) -> None:
        """Send each of this controller's switches the flow entries that have changed."""
        for dpid, datapath in sorted(self.switches.items()):
            ofproto, given, wanted = datapath.ofproto, self.given[dpid], self.wanted(dpid)
            for key in sorted(given.keys() - wanted.keys(), key=repr):
                self.change(datapath, ofproto.OFPFC_DELETE_STRICT, *key, 0)
            for key, port in wanted.items():
                if given.get(key) != port:
                    self.change(datapath, ofproto.OFPFC_ADD, *key, port)
            self.given[dpid] = wanted

    def change(self, datapath: Any, command: int, priority: int, fields: Fields, port: int) -> None:
        """Send a flow-mod that adds or deletes an entry. Port -1 means the controller."""
        ofproto, parser = datapath.ofproto, datapath.ofproto_parser
        to = parser.OFPActionOutput(ofproto.OFPP_CONTROLLER if port < 0 else port)
        todo = [parser.OFPInstructionActions(ofproto.OFPIT_APPLY_ACTIONS, [to])] if port else []
        datapath.send_msg(
            parser.OFPFlowMod(
                datapath=datapath,
                command=command,
                priority=priority,
                instructions=todo,
                match=parser.OFPMatch(**dict(fields)),
                out_port=ofproto.OFPP_ANY,
                out_group=ofproto.OFPG_ANY,
            )
        )
