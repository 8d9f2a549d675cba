"""Fast failover for os-ken: each switch uses the first live port of a list, without the controller.

`--tables FILE` takes the output of `demi resilience --out FILE`, which has a list for each destination
address and ingress port. The variant `one-list` uses one list per address for all ingress ports.
"""

from __future__ import annotations

import json
from typing import Any

from os_ken import cfg
from os_ken.base import app_manager
from os_ken.controller import ofp_event
from os_ken.controller.handler import CONFIG_DISPATCHER, set_ev_cls
from os_ken.ofproto import ofproto_v1_3

cfg.CONF.register_cli_opts([cfg.StrOpt("variant", default=""), cfg.StrOpt("tables")])


class Groups(app_manager.OSKenApp):
    """An os-ken application that installs precomputed fast-failover groups.

    Attributes:
        rows: The datapath id, address, ingress port (0 for any other) and output ports of each group.
    """

    OFP_VERSIONS = (ofproto_v1_3.OFP_VERSION,)

    def __init__(self, *args: object, **kwargs: object) -> None:
        super().__init__(*args, **kwargs)
        with open(cfg.CONF.tables, encoding="utf-8") as file:
            self.rows = json.load(file)
        if cfg.CONF.variant == "one-list":
            self.rows = [row for row in self.rows if row["in_port"] == 0]

    @set_ev_cls(ofp_event.EventOFPSwitchFeatures, CONFIG_DISPATCHER)
    def greet(self, ev: Any) -> None:
        """Install all of its failover groups on a newly connected switch."""
        datapath = ev.msg.datapath
        mine = [row for row in self.rows if row["dpid"] == datapath.id]
        for number, row in enumerate(mine, 1):
            self.install(datapath, number, row)

    def install(self, datapath: Any, group: int, row: dict[str, Any]) -> None:
        """Install a fast-failover group and the flow entry that points to it."""
        ofproto, parser = datapath.ofproto, datapath.ofproto_parser
        came = row["in_port"]
        buckets = []
        for port in row["ports"]:
            out = parser.OFPActionOutput(ofproto.OFPP_IN_PORT if port == came else port)
            buckets.append(parser.OFPBucket(watch_port=port, actions=[out]))
        add, failover = ofproto.OFPGC_ADD, ofproto.OFPGT_FF
        datapath.send_msg(parser.OFPGroupMod(datapath, add, failover, group, buckets))
        match = {"eth_dst": row["to"], **({"in_port": came} if came else {})}
        todo = [
            parser.OFPInstructionActions(
                ofproto.OFPIT_APPLY_ACTIONS, [parser.OFPActionGroup(group)]
            )
        ]
        datapath.send_msg(
            parser.OFPFlowMod(
                datapath=datapath,
                priority=len(match),
                match=parser.OFPMatch(**match),
                instructions=todo,
            )
        )
