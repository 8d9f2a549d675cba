"""A switch carries out each message of OpenFlow 1.0 in one step, so nothing can happen within it."""

import pytest
from starter import run_python

import demi
from demi.trace.codec import load

pytest.importorskip("os_ken", reason="os-ken is an extra")

pytestmark = pytest.mark.slow

HEAD = """
from os_ken.base.app_manager import OSKenApp
from os_ken.controller import ofp_event
from os_ken.controller.handler import MAIN_DISPATCHER, set_ev_cls
from os_ken.lib import hub
from os_ken.ofproto import ofproto_v1_0 as of

LLDP = bytes.fromhex("0180c200000e 020000000001 88cc 0000")

class App(OSKenApp):
    OFP_VERSIONS = [of.OFP_VERSION]
"""
SENDER = """
    @set_ev_cls(ofp_event.EventOFPPacketIn, MAIN_DISPATCHER)
    def packet_in(self, event):
        switch = event.msg.datapath
        make = switch.ofproto_parser
        flood = [make.OFPActionOutput(of.OFPP_FLOOD)]
        switch.send_msg(make.OFPBarrierRequest(switch))
        switch.send_msg({message})
        switch.send_msg(make.OFPBarrierRequest(switch))
"""
FLOW_MOD = "make.OFPFlowMod(switch, make.OFPMatch(), 0, of.OFPFC_ADD, actions=flood{})"


@pytest.mark.parametrize(
    ("message", "label", "has_packet"),
    [
        ("make.OFPFeaturesRequest(switch)", "features_request", False),
        (FLOW_MOD.format(", buffer_id=event.msg.buffer_id"), "flow_mod", True),
        (FLOW_MOD.format(""), "flow_mod", False),
    ],
    ids=["features", "buffer", "no buffer"],
)
def test_one_message_is_one_step(tmp_path, message, label, has_packet):
    (tmp_path / "app.py").write_text(HEAD + SENDER.format(message=message))
    words = "run", "sdn", "--app", "app.py", "--buffers", "--topology", "single:2", "--count", 1
    run_python(["-m", "demi", *words, "--seed", 1], tmp_path)
    (path,) = tmp_path.glob("traces/*")
    arrivals = [entry for entry in load(path) if entry.id.startswith("c1>s1:")]
    labels = [entry.name.label for entry in arrivals]
    first = labels.index("barrier_request")
    assert labels[first : first + 3] == ["barrier_request", label, "barrier_request"]
    assert ("packet" in (arrivals[first + 1].msg or {})) == has_packet
    assert any(sent.startswith("s1>h") for sent in arrivals[first + 1].out) == has_packet


PROBER = """
    @set_ev_cls(ofp_event.EventOFPStateChange, MAIN_DISPATCHER)
    def connected(self, event):
        hub.spawn(self.probe, event.datapath)

    def probe(self, switch):
        first_ports = sorted(switch.ports)
        while switch.is_active:
            hub.sleep(2)
            for port in {ports}:
                self.output(switch, port, LLDP)

    def output(self, switch, port, packet, source=of.OFPP_NONE):
        actions = [switch.ofproto_parser.OFPActionOutput(port)]
        switch.send_packet_out(of.OFP_NO_BUFFER, source, actions, packet)

    @set_ev_cls(ofp_event.EventOFPPacketIn, MAIN_DISPATCHER)
    def packet_in(self, event):
        if event.msg.data[12:14] != LLDP[12:14]:
            self.output(event.msg.datapath, of.OFPP_FLOOD, event.msg.data, event.msg.in_port)
"""


@pytest.mark.parametrize(
    ("ports", "is_wrong"), [("sorted(switch.ports)", False), ("first_ports", True)]
)
def test_a_port_that_changes_during_the_handshake_blames_only_a_stale_list(
    tmp_path, ports, is_wrong
):
    (app := tmp_path / "prober.py").write_text(HEAD + PROBER.format(ports=ports))
    settings = {"app": str(app), "topology": "line:2", "handshake": False, "inputs": "port:1"}
    settings |= {"count": 3, "spacing": 6, "settle": 6.0, "probes": 5.0}
    found = demi.fuzz("sdn", settings=settings, runs=60, seed=1, minimize=False).violations
    assert [one.violation.invariant for one in found] == ["Discovery"] * is_wrong


@pytest.mark.slow
@pytest.mark.parametrize(("ports", "is_wrong"), [("sorted(switch.ports)", False), ("[1]", True)])
@pytest.mark.parametrize(("inputs", "settle"), [("unplug:1", 6.0), ("crash:1 wait:2", 1.0)])
def test_a_link_needs_probes_only_while_it_works(tmp_path, ports, is_wrong, inputs, settle):
    (app := tmp_path / "prober.py").write_text(HEAD + PROBER.format(ports=ports))
    settings = {"app": str(app), "topology": "line:3", "inputs": inputs, "settle": settle}
    settings |= {"count": 6, "probes": 5.0}
    found = demi.fuzz("sdn", settings=settings, runs=10, seed=1, minimize=False).violations
    assert [one.violation.invariant for one in found] == ["Discovery"] * is_wrong
