"""Shortest-path routing for os-ken with primary and backup controllers that share one file.

The leader writes its state and a heartbeat to the file (`--store`). When the heartbeat is 3 seconds
old, another controller (named by `--member`) takes over: it becomes master of every switch, queries
their ports and reinstalls their entries.

The variant `trusting` relies on the file and does not query the switches.
"""

from __future__ import annotations

import json
import os
import time
from typing import Any

from os_ken import cfg
from os_ken.controller import ofp_event
from os_ken.controller.handler import CONFIG_DISPATCHER, MAIN_DISPATCHER, set_ev_cls
from paths import EDGE, Paths

cfg.CONF.register_cli_opts([cfg.StrOpt("store"), cfg.StrOpt("member")])
SILENT = 3.0  # seconds after which a leader is gone


class Failover(Paths):
    """Shortest-path routing with leader failover. `term` counts the leaders so far."""

    leads = False
    term = 0

    def __init__(self, *args: object, **kwargs: object) -> None:
        self.store, self.member = cfg.CONF.store, cfg.CONF.member
        super().__init__(*args, **kwargs)

    @set_ev_cls(ofp_event.EventOFPSwitchFeatures, CONFIG_DISPATCHER)
    def greet(self, ev: Any) -> None:
        """Tell a newly connected switch whether this controller is its master."""
        self.role(ev.msg.datapath)
        super().greet(ev)

    @set_ev_cls(ofp_event.EventOFPPortStatus, MAIN_DISPATCHER)
    def port_status(self, ev: object) -> None:
        """Handle a port change, if this controller is the leader."""
        if self.leads:
            super().port_status(ev)

    def role(self, datapath: Any) -> None:
        """Send a role request to a switch: master if this controller leads, otherwise slave."""
        ofproto = datapath.ofproto
        role = ofproto.OFPCR_ROLE_MASTER if self.leads else ofproto.OFPCR_ROLE_SLAVE
        datapath.send_msg(datapath.ofproto_parser.OFPRoleRequest(datapath, role, self.term))

    def beat(self) -> None:
        """Write the leader's heartbeat or, as a backup, take over if that heartbeat has expired."""
        known = self.load()
        if self.leads and known["term"] == self.term:
            self.save()
        elif self.leads:
            self.leads, self.term = False, known["term"]
            for _, datapath in sorted(self.switches.items()):
                self.role(datapath)
        elif not known or known["leader"] == self.member or known["beat"] < time.time() - SILENT:
            self.take_over(known)
        else:
            self.term = known["term"]
        super().beat()

    def take_over(self, known: dict[str, Any]) -> None:
        """Become the leader, starting from the state that the previous leader saved."""
        self.leads, self.term = True, known.get("term", 0) + 1
        self.links = {(a, p): (b, q) for a, p, b, q in known.get("links", ())}
        self.hosts = {mac: (dpid, number) for mac, dpid, number in known.get("hosts", ())}
        self.given = {int(dpid): given for dpid, given in known.get("given", {}).items()}
        for dpid, datapath in sorted(self.switches.items()):
            places = self.hosts.values()
            self.ports[dpid] = {n: EDGE * ((dpid, n) in places) for n in self.ports[dpid]}
            self.role(datapath)
            if self.variant != "trusting":
                self.begin(datapath)
                datapath.send_msg(datapath.ofproto_parser.OFPPortDescStatsRequest(datapath, 0))
        self.save()

    def rewire(self) -> None:
        """Update the flow entries, and save the new state for the backups."""
        super().rewire()
        if self.leads:
            self.save()

    def load(self) -> dict[str, Any]:
        """Read the state that the last leader saved, or return {} if there is none."""
        try:
            with open(self.store, encoding="utf-8") as file:
                found: dict[str, object] = json.load(file)
        except FileNotFoundError:
            return {}
        return found

    def save(self) -> None:
        """Atomically write the leader's state and heartbeat to the shared file."""
        known = {
            "leader": self.member,
            "term": self.term,
            "beat": time.time(),
            "given": self.given,
            "links": [[*near, *far] for near, far in sorted(self.links.items())],
            "hosts": [[mac, *location] for mac, location in sorted(self.hosts.items())],
        }
        with open(self.store + ".new", "w", encoding="utf-8") as file:
            json.dump(known, file)
        os.replace(self.store + ".new", self.store)
