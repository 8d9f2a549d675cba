"""A user's own controller among real hosts: Ryu's names, OpenFlow 1.0, final pings and empty searches."""

from __future__ import annotations

import json
import subprocess
import sys

import pytest

from demi.targets.sdn.packets import ECHO_REQUEST, SYN, brief_frame, ping_frame, tcp_frame

pytest.importorskip("os_ken", reason="os-ken is an extra")

HUB = """
from ryu.base import app_manager
from ryu.controller import ofp_event
from ryu.controller.handler import MAIN_DISPATCHER, set_ev_cls
from ryu.lib.packet import arp, ipv4, packet
from ryu.ofproto import ofproto_v1_0 as of, ofproto_v1_0_parser as make

class Hub(app_manager.RyuApp):
    OFP_VERSIONS = [of.OFP_VERSION]
    is_broken = False

    @set_ev_cls(ofp_event.EventOFPPortStatus, MAIN_DISPATCHER)
    def changed(self, event):
        self.is_broken = True

    @set_ev_cls(ofp_event.EventOFPPacketIn, MAIN_DISPATCHER)
    def asked(self, event):
        got, port = event.msg, of.OFPP_FLOOD
        ip = packet.Packet(got.data).get_protocol(ipv4.ipv4)
        HABIT
        actions = [make.OFPActionOutput(port)]
        got.datapath.send_msg(
            make.OFPPacketOut(got.datapath, of.OFP_NO_BUFFER, got.in_port, actions, got.data))
"""
FIREWALL = HUB.replace("HABIT", "if ip and ip.src == '10.0.0.3': return")
HEIR = """
from ryu.app import simple_switch_13
from ryu.app.wsgi import WSGIApplication
from ryu.controller.handler import MAIN_DISPATCHER, set_ev_cls
from ryu.topology import event

class Heir(simple_switch_13.SimpleSwitch13):
    _CONTEXTS = {"wsgi": WSGIApplication}

    @set_ev_cls(event.EventLinkAdd)
    def found(self, ev):
        self.logger.warning("a link was found")
"""


@pytest.fixture
def fuzz(tmp_path):
    def run(source, *options):
        (tmp_path / "app.py").write_text(source)
        command = [sys.executable, "-m", "demi", "--json", "fuzz", "sdn", "--app", "app.py"]
        command += ["--seed", "1", "-j", "1", "-n", "2", "--count", "10", "--no-minimize", *options]
        done = subprocess.run(
            command, cwd=tmp_path, capture_output=True, text=True, timeout=600, check=False
        )
        print(done.stdout, done.stderr)
        return done.returncode, done.stdout + done.stderr

    return run


def activity(output):
    return next(json.loads(line) for line in output.splitlines() if '"activity"' in line)[
        "activity"
    ]


def test_pings_and_syns_are_what_an_independent_encoder_makes_of_them():
    from os_ken.lib.packet.packet import Packet

    ends = (1, 0x0A000001), (2, 0x0A000002)
    for frame in (ping_frame(*ends, ECHO_REQUEST), tcp_frame(*ends, (40000, 80), SYN)):
        again = Packet(frame)
        again[1].csum = again[2].csum = 0
        again.serialize()
        assert bytes(again.data).startswith(frame)


@pytest.mark.slow
def test_a_ryu_application_discovers_links_and_forwards_without_errors_of_demi(fuzz):
    code, output = fuzz(HEIR, "--topology", "line:2", "--inputs", "ping connect send twice")
    seen = activity(output)
    assert code == 0 and seen["final_reads"]
    assert seen["packets"]["sent"] >= seen["packets"]["delivered"] > 10
    assert "a link was found" in str(seen["logged"]) and "ERROR" not in str(seen["logged"])


@pytest.mark.slow
def test_a_controller_that_forwards_nothing_does_not_pass(fuzz):
    code, output = fuzz(HUB.replace("HABIT", "return"))
    assert code == 5 and activity(output)["packets"]["delivered"] == 0


@pytest.mark.slow
def test_a_firewall_is_a_violation_only_of_a_policy(fuzz):
    code, output = fuzz(FIREWALL, "-n", "4")  # A pass needs a run in which a link fails.
    assert code == 0 and "answer to the ping h1 > h3" in activity(output)["never"]
    code, output = fuzz(FIREWALL, "--policy", "{}")
    assert code == 1 and "Ping/never" in output


@pytest.mark.slow
def test_a_failed_ping_leads_to_the_entry_that_has_lost_it(fuzz, tmp_path):
    """The entry matches pings only, so that the tables alone do not show the way of all packets."""
    habit = """if ip and self.is_broken:
            match = make.OFPMatch(dl_type=0x800, nw_proto=1)
            return got.datapath.send_msg(make.OFPFlowMod(
                got.datapath, match, idle_timeout=3, actions=[make.OFPActionOutput(9)]))"""
    inputs = "--inputs", "ping:8 cut:1", "--topology", "line:2", "--count", "30"
    code, output = fuzz(HUB.replace("HABIT", habit), *inputs, "--expect", "Ping")
    found = next(json.loads(line) for line in output.splitlines() if '"deciding"' in line)
    deciding = found["cause"]["deciding"]
    assert code == 1 and deciding["line"]["function"] == "Hub.asked"
    assert "`output 9`" in deciding["what"] and "(idle timeout 3 s)" in deciding["what"]


@pytest.mark.slow
def test_an_exception_does_not_hide_a_ping_that_fails_later(fuzz):
    source = HUB.replace("HABIT", "if self.is_broken: raise KeyError(1)")
    inputs = "--inputs", "ping:8 cut:1", "--topology", "line:2", "--count", "30"
    code, output = fuzz(source, *inputs)
    assert code == 1 and output.index("crash/KeyError") < output.index("Ping/no longer")
    code, output = fuzz(source, *inputs, "--exceptions", "fail")
    assert code == 1 and "crash/KeyError" in output and "Ping/no longer" not in output


@pytest.mark.slow
@pytest.mark.parametrize(
    ("old", "new", "code", "word"),
    [
        ("v1_0", "v1_2", 2, "speaks OpenFlow 1.2"),
        ("v1_0", "v1_4", 2, "other versions"),
        ("HABIT", "print 'hello'", 2, "Python 2"),
        ("HABIT", "xrange(2)", 2, "Python 2"),
        ("from ryu.base", "import Queue\nfrom ryu.base", 2, "Python 2"),
        ("HABIT", "got.data = None", 5, "rely on packet buffers: pass --buffers"),
        ("HABIT", "port = of.OFPP_NORMAL", 2, "NORMAL"),
        ("HABIT", "port = 0xFF01", 5, "refused a message: output to port 0xff01"),
    ],
)
def test_an_obstacle_is_named(fuzz, old, new, code, word):
    found, output = fuzz(HUB.replace(old, new).replace("HABIT", "pass"), "--exceptions", "log")
    assert found == code and word in output


@pytest.mark.slow
@pytest.mark.parametrize("name", ["raft", "sdn"])
def test_the_plain_example_suggests_a_bug(tmp_path, name):
    command = [sys.executable, "-m", "demi", "--json", "fuzz", name, "-n", "2", "--seed", "1"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, timeout=600, check=False)
    assert f"demi fuzz {name} --bug" in str(activity(done.stdout.decode())["left_out"])


def test_an_address_without_a_host_is_not_named_like_one():
    frame = ping_frame((1, 0x0A000001), (0x102, 0x0A000002), ECHO_REQUEST)
    assert brief_frame(frame, {1: "ser"}) == "ping ser>00:00:00:00:01:02"
    assert brief_frame(frame) == "ping h1>h258"
