"""The checks cover each class of packets that entries tell apart, and each packet that arrives."""

from __future__ import annotations

import json
import random
from itertools import product

import pytest

import demi
from demi.render.headline import state_violation
from demi.targets.sdn.check.fates import Fates
from demi.targets.sdn.check.invariants import QUESTIONS
from demi.targets.sdn.check.policy import Policy
from demi.targets.sdn.check.routes import describe_duration, find_route
from demi.targets.sdn.check.transport import COMBINATIONS_MAX, Conditions, Rewrite
from demi.targets.sdn.network.table import Entry
from demi.targets.sdn.network.topology import find_topology
from demi.targets.sdn.network.wiring import Wiring
from demi.targets.sdn.openflow import oxm
from demi.targets.sdn.openflow.actions import Instructions
from demi.targets.sdn.openflow.messages import ADD, FlowMod
from demi.targets.sdn.openflow.wire import Port
from demi.targets.sdn.packets import ARP_REQUEST, arp_frame, parse
from demi.targets.sdn.world import NetworkWorld
from tests.targets.sdn.toy_controller import Toy

FLOOD = int(Port.FLOOD)
ONE_WAY = Policy(isolate=frozenset({("h1", "h3")}))
BOTH_WAYS = Policy(isolate=frozenset({("h1", "h3"), ("h3", "h1")}))
H1_H3 = {"eth_src": 1, "eth_dst": 3}


def add(wiring, priority, port=None, at="s1", idle=0, hard=0, **match):
    todo = Instructions((("output", port, 0),) if port else ())
    mod = FlowMod(ADD, 0, priority, oxm.make_match(**match), todo)._replace(idle=idle, hard=hard)
    forwarding = wiring.switches[at].forwarding
    forwarding.table(0).add(Entry(mod, 0.0))
    forwarding.changed()


def hub(topology="single:3"):
    wiring = Wiring(find_topology(topology))
    for name in wiring.switches:
        add(wiring, 1, FLOOD, name)
    return wiring


def checked(wiring, policy=None):
    fates = Fates(policy or Policy(), QUESTIONS)
    fates.update(wiring, by_class=True)
    return fates


def broken(wiring, policy=None):
    fates = checked(wiring, policy)
    return {name: found.text for name in QUESTIONS if (found := fates.first(name))}


@pytest.mark.parametrize(
    ("hole", "name"),
    [
        ({"ip_proto": 6, "tcp_dst": 22}, "TCP port 22"),
        ({"ip_proto": 17, "udp_dst": (0x1000, 0xF000)}, "UDP port 4096"),
        ({"ip_proto": 1}, "ICMP echo request"),
        ({"ip_proto": 132}, "IP protocol 132"),
        ({"ip_dscp": 46}, "UDP port 7, DSCP 46"),
    ],
)
def test_a_hole_in_a_wall_is_named(hole, name):
    wiring = hub()
    add(wiring, 2, **H1_H3)
    fates = checked(wiring, ONE_WAY)
    assert fates.first("Isolation") is None
    add(wiring, 3, 3, **H1_H3, **hole)
    fates.update(wiring, by_class=True)
    assert f"does with {name} (" in fates.first("Isolation").text


def test_a_further_entry_of_a_known_shape_makes_a_further_class():
    wiring = hub()
    add(wiring, 2, ip_proto=6, tcp_dst=22)
    fates = checked(wiring)
    add(wiring, 2, 9, ip_proto=6, tcp_dst=23)
    fates.update(wiring, by_class=True)
    assert "(TCP port 23) vanish" in fates.first("BlackHole").text


@pytest.mark.parametrize(
    "reply",
    [
        {"ip_proto": 6, "tcp_src": 80},
        {"ip_proto": 6, "tcp_dst": 40000},
        {"ip_proto": 1, "icmpv4_type": 0},
    ],
)
def test_replies_pass_only_to_a_host_that_may_ask(reply):
    wiring = hub()
    add(wiring, 2, **H1_H3)
    add(wiring, 3, 3, **H1_H3, **reply)
    assert not broken(wiring, ONE_WAY)
    add(wiring, 2, eth_src=3, eth_dst=1)
    assert [*broken(wiring, BOTH_WAYS)] == ["Isolation"]


@pytest.mark.parametrize(
    ("hole", "is_service"),
    [
        ({"ip_proto": 6, "tcp_dst": 8080}, True),
        ({"ip_proto": 6, "tcp_dst": 50051}, True),
        ({"ip_proto": 17, "udp_dst": 51820}, True),
        ({"ip_proto": 6, "tcp_dst": (50048, 0xFFFC)}, True),
        ({"ip_proto": 6, "tcp_dst": (32768, 0x8000)}, False),
        ({"ip_proto": 6, "tcp_src": 80, "tcp_dst": 50051}, False),
    ],
)
def test_a_hole_at_a_high_port_is_a_hole(hole, is_service):
    wiring = hub()
    add(wiring, 2, **H1_H3)
    add(wiring, 3, 3, **H1_H3, **hole)
    assert [*broken(wiring, ONE_WAY)] == ["Isolation"] * is_service


@pytest.mark.parametrize("closed", [{"ip_proto": 6, "tcp_dst": 23}, {"ip_proto": 1}])
def test_a_closed_port_is_no_violation_but_a_dead_one_is(closed):
    wiring = hub()
    add(wiring, 2, **closed)
    assert not broken(wiring)
    add(wiring, 2, 9, **closed)
    assert [*broken(wiring)] == ["BlackHole"]


def test_a_loop_and_a_bypass_of_one_port_are_found():
    wiring = Wiring(find_topology("ring:3"))
    toward = {(near[0], far[0]): near[1] for near, far in wiring.cables.items()}
    policy = Policy(waypoint={("h1", "h3"): "s2"}, reach=frozenset({("h1", "h3")}))
    add(wiring, 1, toward["s1", "s2"], "s1", **H1_H3)
    add(wiring, 1, toward["s2", "s3"], "s2", **H1_H3)
    add(wiring, 1, wiring.hosts["h3"].at[1], "s3", **H1_H3)
    assert not broken(wiring, policy)
    add(wiring, 2, toward["s1", "s3"], "s1", **H1_H3, ip_proto=6, tcp_dst=443)
    add(wiring, 2, toward["s3", "s1"], "s3", **H1_H3, ip_proto=17, udp_dst=53)
    found = broken(wiring, policy)
    assert "(TCP port 443) do not pass s2" in found["Waypoint"]
    assert "(UDP port 53) loop" in found["ForwardingLoop"]


@pytest.mark.parametrize("seed", range(20))
def test_the_examples_meet_every_set_of_conditions_that_a_packet_can(seed):
    draw = random.Random(seed)
    fields = (oxm.IP_DSCP, oxm.ICMPV4_TYPE, oxm.ICMPV4_CODE)
    matches = []
    for _ in range(6):
        masks = {field: draw.choice((1, 2, 3, oxm.full_mask(field))) for field in fields}
        named = sorted(draw.sample(fields, draw.randint(1, 2)))
        matches.append(tuple((f, draw.randrange(4) & masks[f], masks[f]) for f in named))

    def met(values):
        return tuple(all(values[f] & mask == value for f, value, mask in m) for m in matches)

    hosts = Wiring(find_topology("single:2")).hosts.values()
    classes = Conditions(matches, frozenset()).divide(*hosts).classes
    possible = {met(dict(zip(fields, v, strict=True))) for v in product(range(8), repeat=3)}
    assert {met(dict(kind.values)) for kind in classes if kind.protocol == 1} == possible


def test_hosts_that_no_entry_tells_apart_have_only_their_datagram():
    wiring = hub()
    add(wiring, 2, **H1_H3, ip_proto=6, tcp_dst=22)
    further = [pair for pair in checked(wiring).pairs if not pair.is_datagram]
    assert {(pair.src.name, pair.dst.name) for pair in further} == {("h1", "h3")}


def test_a_rewrite_adds_classes_only_for_the_hosts_that_it_can_concern():
    h1, h2, h3 = Wiring(find_topology("single:3")).hosts.values()

    def exactly(field, value):
        return field, value, oxm.full_mask(field)

    def to(address):
        return (exactly(oxm.IPV4_DST, address),)

    def has_class(src, dst, rewrites):
        web = (exactly(oxm.IP_PROTO, 6), *to(8), exactly(oxm.TCP_DST, 8080))
        classes = Conditions([web], rewrites).divide(src, dst).classes
        return "TCP port 8080" in [kind.describe() for kind in classes]

    twice = [Rewrite(to(h2.ends[1]), oxm.IPV4_DST, 7), Rewrite(to(7), oxm.IPV4_DST, 8)]
    assert has_class(h1, h2, twice)
    assert not has_class(h1, h3, twice)
    assert not has_class(h1, h2, twice[:1])
    assert has_class(h1, h3, [Rewrite((), oxm.IPV4_DST, 8)])


@pytest.mark.slow
def test_the_work_for_10000_entries_grows_as_their_classes():
    hops = []
    for size in (1000, 10_000):
        wiring = hub("single:2")
        for port in range(size):
            add(wiring, 2, 9 if port == size - 1 else None, ip_proto=6, tcp_dst=100 + port)
        fates = checked(wiring)
        assert f"TCP port {99 + size}" in fates.first("BlackHole").text and fates.is_complete
        hops.append(fates.walker.hops)
    assert hops[1] - hops[0] == 2 * 9000


def test_combinations_beyond_the_limit_are_admitted():
    wiring = hub("single:2")
    for port in range(100, 140):
        add(wiring, 2, ip_proto=6, tcp_dst=port)
        add(wiring, 3, ip_proto=6, tcp_src=port)
    fates = checked(wiring)
    assert not fates.is_complete and len(fates.pairs) < 2 * (COMBINATIONS_MAX + 100)


@pytest.mark.parametrize(
    ("first", "last", "duration"),
    [
        ({}, {}, "for good"),
        ({}, {"idle": 5}, "until the entry has been idle for 5 s"),
        ({}, {"idle": 5, "hard": 30}, "until the entry has been idle for 5 s or is 30 s old"),
        ({"idle": 5}, {}, ""),
    ],
)
def test_a_black_hole_lasts_as_long_as_its_entry(first, last, duration):
    wiring = Wiring(find_topology("line:2"))
    add(wiring, 1, FLOOD, "s1", **first)
    add(wiring, 1, 9, "s2", **last)
    fates = checked(wiring)
    assert describe_duration(wiring, find_route(fates.walker, fates.pairs[0], "lost")) == duration


# ---- whole controllers

APP = """
from os_ken.base import app_manager
from os_ken.controller import ofp_event as events
from os_ken.controller.handler import CONFIG_DISPATCHER, MAIN_DISPATCHER, set_ev_cls
from os_ken.lib.packet import ethernet, ipv4, packet
from os_ken.ofproto import ofproto_v1_3 as of, ofproto_v1_3_parser as make

def add(switch, priority, port, idle=0, **match):
    todo = [make.OFPInstructionActions(4, [make.OFPActionOutput(port, 0xFFFF)])] if port else []
    switch.send_msg(make.OFPFlowMod(
        switch, priority=priority, idle_timeout=idle, match=make.OFPMatch(**match), instructions=todo))

class App(app_manager.OSKenApp):
    OFP_VERSIONS = [4]
    ports = {}

    @set_ev_cls(events.EventOFPSwitchFeatures, CONFIG_DISPATCHER)
    def connected(self, event):
        switch = event.msg.datapath
        add(switch, 0, of.OFPP_CONTROLLER)
        CONNECTED

    @set_ev_cls(events.EventOFPPortStatus, MAIN_DISPATCHER)
    def port_changed(self, event):
        switch = event.msg.datapath
        self.ports.clear()
        CHANGED

    @set_ev_cls(events.EventOFPPacketIn, MAIN_DISPATCHER)
    def packet_in(self, event):
        switch, source, parsed = event.msg.datapath, event.msg.match["in_port"], packet.Packet(event.msg.data)
        frame, ip = parsed.get_protocol(ethernet.ethernet), parsed.get_protocol(ipv4.ipv4)
        port = of.OFPP_FLOOD
        ASKED
        switch.send_msg(make.OFPPacketOut(
            switch, of.OFP_NO_BUFFER, source, [make.OFPActionOutput(port)], event.msg.data))
"""
WALL = """add(switch, 1, of.OFPP_FLOOD)
        add(switch, 2, None, eth_type=0x800, ipv4_src="10.0.0.1", ipv4_dst="10.0.0.3", {})"""
FILTER = "if ip and (ip.src, ip.dst) == ('10.0.0.1', '10.0.0.3') and {}: return"
LEARNS = """self.ports[frame.src] = source
        port = self.ports.get(frame.dst, port)
        if ip and port != of.OFPP_FLOOD:
            add(switch, 1, port, 5, eth_src=frame.src, eth_dst=frame.dst,
                eth_type=0x800, ip_proto=ip.proto)"""
FORGETS = """switch.send_msg(make.OFPFlowMod(switch, command=of.OFPFC_DELETE, out_group=of.OFPG_ANY,
            out_port=event.msg.desc.port_no))"""
ISOLATED = {"topology": "single:3", "policy": '{"isolate": [["h1", "h3"]]}'}


@pytest.fixture
def fuzz(tmp_path, monkeypatch):
    pytest.importorskip("os_ken", reason="os-ken is an extra")
    monkeypatch.chdir(tmp_path)

    def run(connected="", changed="", asked="", **settings):
        source = APP.replace("CONNECTED", connected).replace("CHANGED", changed)
        (tmp_path / "app.py").write_text(source.replace("ASKED", asked))
        settings = {"app": "app.py", "inputs": "ping:2 connect:2 send:1", "count": 12, **settings}
        hunt = demi.fuzz("sdn", settings=settings, seed=1, runs=5, minimize=False, workers=1)
        assert hunt.violations or hunt.activity.inconclusive is None
        return hunt.violations

    return run


@pytest.mark.slow
def test_a_firewall_for_udp_only_does_not_isolate(fuzz):
    (found,) = fuzz(WALL.format("ip_proto=17"), **ISOLATED)
    assert found.violation.fingerprint == "Isolation"
    assert "ICMP echo request" in found.violation.detail.text
    assert not fuzz(WALL.format(""), **ISOLATED)


@pytest.mark.slow
def test_what_the_controller_forwards_itself_is_judged(fuzz):
    (found,) = fuzz(asked=FILTER.format("ip.proto != 6"), **ISOLATED)
    assert found.violation.fingerprint == "Isolation"
    assert "has arrived (TCP port 80)" in found.violation.detail.text
    assert not fuzz(asked=FILTER.format("True"), **ISOLATED)


@pytest.mark.slow
def test_what_the_controller_forwards_itself_must_pass_its_waypoint(fuzz):
    def through(switch, src, dst):
        return json.dumps({"waypoint": [[src, dst, switch]]})

    assert not fuzz(policy=through("s2", "h1", "h3"))
    (found,) = fuzz(policy=through("s3", "h1", "h2"), inputs="ping", count=1, spacing=0)
    assert "has arrived without passing s3" in found.violation.detail.text


@pytest.mark.slow
def test_a_black_hole_that_expires_is_not_said_to_last(fuzz):
    settings = {"topology": "single:3", "inputs": "send:3 migrate:1", "count": 10, "settle": 1.0}
    (found,) = fuzz(asked=LEARNS, **settings)
    headline = state_violation(found.run.trace, found.violation)
    assert "(UDP port 7) are lost at s1 until the entry has been idle for 5 s: " in headline
    assert not fuzz(asked=LEARNS, changed=FORGETS, **settings)


def test_only_a_frame_that_a_host_has_sent_is_its_echo():
    world = NetworkWorld(find_topology("single:2"), [Toy()])
    world.reset(1)
    host = world.wiring.hosts["h1"]
    request = arp_frame(ARP_REQUEST, host.ends, (0, host.ip))
    world.host_sends(host, request)
    world.traffic.hear(host, parse(request[:12] + b"\x89\x42" + bytes(46)))
    assert not world.traffic.echoed
    world.traffic.hear(host, parse(request[:12] + b"\x81\x00\x00\x07" + request[12:]))
    assert world.traffic.echoed == "h1"
