"""Correct controllers pass at every size, and see the switches and inputs that a real network has."""

from __future__ import annotations

import json
from contextlib import contextmanager

import pytest

import demi
from demi.core.errors import DemiError
from demi.core.events import External, Kind
from demi.core.target import configure
from demi.scheduler.execute import Subject
from demi.scheduler.session import Session
from demi.targets.sdn import TARGET

pytest.importorskip("os_ken", reason="os-ken is an extra")
pytestmark = pytest.mark.slow

APP = """
from ryu.base import app_manager
from ryu.controller import ofp_event as events
from ryu.controller.handler import CONFIG_DISPATCHER, MAIN_DISPATCHER, set_ev_cls
from ryu.ofproto import ofproto_v1_0 as of, ofproto_v1_0_parser as make

FLOOD = [make.OFPActionOutput(of.OFPP_FLOOD)]

class App(app_manager.RyuApp):
    OFP_VERSIONS = [of.OFP_VERSION]
    connections = 0

    @set_ev_cls(events.EventOFPSwitchFeatures, CONFIG_DISPATCHER)
    def connected(self, event):
        switch = event.msg.datapath
        self.connections += 1
        CONNECTED

    @set_ev_cls(events.EventOFPPacketIn, MAIN_DISPATCHER)
    def asked(self, event):
        got, switch = event.msg, event.msg.datapath
        data = got.data if got.buffer_id == of.OFP_NO_BUFFER else None
        ASKED
        switch.send_msg(make.OFPPacketOut(switch, got.buffer_id, got.in_port, FLOOD, data))
"""
FLOODS = "switch.send_msg(make.OFPFlowMod(switch, make.OFPMatch(), 0, 0, actions=FLOOD))"
LEARNING = "from ryu.app.simple_switch_13 import SimpleSwitch13\nclass App(SimpleSwitch13): pass\n"
DISCOVERS = """
    from ryu.topology import event

    @set_ev_cls(event.EventLinkDelete)
    def link_is_gone(self, gone):
        raise AssertionError(f"{gone.link} has timed out")
"""


@pytest.fixture
def app(tmp_path):
    def write(connected="", asked="", source=APP):
        (tmp_path / "app.py").write_text(
            source.replace("CONNECTED", connected).replace("ASKED", asked)
        )
        return str(tmp_path / "app.py")

    return write


def fuzz(runs=1, **settings):
    return demi.fuzz("sdn", settings=settings, seed=1, runs=runs, minimize=False, workers=1)


def fingerprints(hunt):
    return [found.violation.fingerprint for found in hunt.violations]


@contextmanager
def scripted(**settings):
    """Yield a world, and a function that makes an input and lets the network settle."""
    with Subject(TARGET, configure(TARGET, "", settings)) as subject:
        session, world = Session(subject.world, subject.invariants, 1), subject.world
        session.start()

        def do(node=None, label="", **args):
            if node:
                session.take(*world.offer([External(Kind.INJECT, (node,), label, args or None)]))
            while world.enabled() and session.violation is None:
                session.take(world.enabled()[0])
            return session.violation

        assert do() is None
        yield world, do


def network(shape, size, folder):
    """Return a topology whose hosts are at its first, its middle and its last switch."""
    links = [[f"s{n // 2 if shape == 'tree' else n - 1}", f"s{n}"] for n in range(2, size + 1)]
    links += [[f"s{size}", "s1"]] * (shape == "ring")
    hosts = {f"h{number}": f"s{n}" for number, n in enumerate((1, size // 2 + 1, size), 1)}
    (folder / "net.json").write_text(json.dumps({"hosts": hosts, "links": links}))
    return str(folder / "net.json")


@pytest.mark.parametrize("size", [2, 9, 32])
@pytest.mark.parametrize("shape", ["line", "tree"])
@pytest.mark.parametrize("kind", ["hub", "learning"])
def test_a_hub_and_a_learning_switch_pass(kind, shape, size, app, tmp_path):
    file = app(FLOODS) if kind == "hub" else app(source=LEARNING)
    inputs = "send ping connect cut" + " migrate twice" * (kind == "hub")
    hunt = fuzz(
        app=file, topology=network(shape, size, tmp_path), inputs=inputs, count=10, policy="{}"
    )
    assert not hunt.violations and hunt.activity.as_data()["final_reads"]


@pytest.mark.parametrize(
    ("shape", "size"), [("line", 2), ("line", 32), ("tree", 32), ("ring", 3), ("ring", 32)]
)
def test_a_router_with_discovery_passes(shape, size, tmp_path):
    settings = {"announce": True, "settle": 5.0, "inputs": "send:3 cut:1", "count": 6}
    hunt = fuzz(app="paths", topology=network(shape, size, tmp_path), **settings)
    assert not hunt.violations and not hunt.activity.step_limit


@pytest.mark.parametrize("connected", [FLOODS, ""], ids=["by an entry", "by the controller"])
def test_a_storm_is_one_packet_that_multiplies(connected, app):
    with scripted(app=app(connected), topology="line:16") as (world, do):
        for _ in range(20):
            world.traffic.start(world.wiring.hosts["h1"], 1, "h16")
        assert do() is None and world.traffic.delivered
    with scripted(app=app(connected), topology="ring:3", after=9) as (_, do):
        assert do("h1", "ping", to="h2").invariant == "BroadcastStorm"


@pytest.mark.parametrize(("settings", "arrives"), [({}, 0), ({"buffers": True}, 1)])
def test_a_controller_that_omits_the_data_needs_buffers(settings, arrives, app):
    with scripted(app=app(asked="data = None"), topology="single:2", **settings) as (world, do):
        assert (do("h1", "ping", to="h2"), world.traffic.delivered) == (None, arrives)
        assert world.traffic.lacks_buffers == (not arrives)


def test_the_discovery_of_ryu_goes_on(app):
    file = app(FLOODS, source=APP + DISCOVERS)
    with scripted(app=file, topology="line:3") as (world, do):
        assert do("c1", "wait", seconds=30) is None and min(world.probed.values()) > 38


def test_a_switch_connects_again_after_the_controller_has_hung_up(app):
    file = app(asked="if self.connections == 1: return switch.close()")
    with scripted(app=file, topology="single:2") as (world, do):
        do("h1", "ping", to="h2")
        assert (world.traffic.delivered, len(world.open)) == (0, 1)
        do("h1", "ping", to="h2")
        assert world.traffic.delivered


def test_a_port_that_is_shut_takes_its_link_down(app):
    mod = "make.OFPPortMod(switch, 2, event.msg.ports[2].hw_addr, 1, 1, 0)"
    shut = f"if switch.id == 1: switch.send_msg({mod})"
    with scripted(app=app(shut), topology="line:2") as (world, _):
        assert world.switch("s2").forwarding.ports == {1: True, 2: False}


@pytest.mark.parametrize(("variant", "found"), [("forgetful", ["BlackHole/dead port"]), ("", [])])
def test_a_host_can_move_on_one_switch(variant, found):
    hunt = fuzz(3, app="learning", variant=variant, topology="single:3", inputs="send:6 migrate:1")
    assert fingerprints(hunt) == found


def test_a_port_can_stay_away():
    hunt = fuzz(5, variant="forgetful", inputs="send:9 unplug:1")
    assert fingerprints(hunt) == ["BlackHole/dead port"]


@pytest.mark.parametrize(("habit", "why"), [("if got.data[23] == 6: return", "TCP"), ("", None)])
def test_each_protocol_must_arrive_under_a_policy(habit, why, app):
    hunt = fuzz(
        app=app(asked=habit), topology="single:2", inputs="connect:3 ping", count=20, policy="{}"
    )
    gap = hunt.activity.inconclusive
    assert not hunt.violations and (why in gap.why if why else gap is None)


def test_a_map_that_does_not_exist_is_not_checked(app):
    hunt = fuzz(8, app=app(), topology="single:2", inputs="ping", count=1, maps=5.0)
    assert "ControllerMap had nothing to check" in hunt.activity.inconclusive.why


def test_a_reload_brings_the_next_configuration(tmp_path):
    pytest.importorskip("faucet")
    for name, vlan in ("together", "a"), ("apart", "b"):
        interfaces = f"{{1: {{native_vlan: a}}, 2: {{native_vlan: {vlan}}}, 3: {{native_vlan: b}}}}"
        switch = f"{{dp_id: 1, hardware: Open vSwitch, interfaces: {interfaces}}}"
        (tmp_path / f"{name}.yaml").write_text(
            f"vlans: {{a: {{vid: 10}}, b: {{vid: 20}}}}\ndps: {{s1: {switch}}}\n"
        )
    files = f"{tmp_path}/together.yaml {tmp_path}/apart.yaml"
    settings = {"app": "faucet", "topology": "single:3", "policy": '{"reach": []}', "settle": 5.0}
    with scripted(configs=files, **settings) as (world, do):
        heard = []
        for _ in range(3):
            assert do("h1", "send", to="h2") is None
            heard.append(world.wiring.hosts["h2"].heard)
            do("c1", "reload")
        assert heard == [1, 1, 2]


@pytest.mark.parametrize("at_import", [False, True])
def test_the_files_of_a_ryu_application_stay_in_memory(at_import, app, tmp_path):
    real, log = tmp_path / "real.txt", str(tmp_path / "app.log")
    real.touch(0o644)
    change = f"import os; os.chmod({str(real)!r}, 0o600); print(1, file=open({log!r}, 'a'))"
    file = app(source=f"{APP}\n{change}") if at_import else app(change)
    assert not fuzz(2, app=file, topology="single:2", count=2).violations
    assert (real.stat().st_mode & 0o777, [*tmp_path.glob("*.log")]) == (0o644, [])


def test_a_timeout_of_ryu_interrupts_its_thread(app):
    waits = f"""from ryu.lib import hub
        def wait(timeout_seconds, event_seconds):
            timeout = hub.Timeout(timeout_seconds)
            try:
                hub.Event().wait(event_seconds)
            except hub.Timeout as error:
                assert error is timeout and timeout_seconds < event_seconds
                {FLOODS}
            finally:
                timeout.cancel()
        hub.spawn(lambda: (wait(2, 1), wait(3, 60)))"""
    with scripted(app=app(waits), topology="single:2") as (world, _):
        (entry,) = world.switch("s1").forwarding.tables[0]
        assert round(entry.created) == 4


TIDIES = """import os
        assert os.system("rm -rf results") == os.system("clear") == 0
        os.mkdir("results")
        assert os.system("mkdir -p results/a/b") == os.system("touch results/a/log") == 0
        assert os.listdir("results") == ["a"] and os.system("rm results/none") == 256"""


@pytest.mark.parametrize("has_results", [False, True])
def test_commands_that_tidy_files_change_only_the_disk_in_memory(
    has_results, app, tmp_path, monkeypatch
):
    monkeypatch.chdir(tmp_path)
    if has_results:
        (tmp_path / "results").mkdir()
        (tmp_path / "results/kept").touch()
    assert not fuzz(app=app(TIDIES), topology="line:2", count=1).violations
    assert [path.name for path in tmp_path.glob("results/*")] == ["kept"] * has_results


def test_any_other_command_is_refused(app):
    with pytest.raises(DemiError, match=r"os\.system"):
        fuzz(app=app("import os; os.system('true')"), topology="line:2", count=1)


def test_an_application_may_pickle_the_objects_of_its_framework(app):
    asked = "import pickle; assert pickle.dumps(FLOOD)"
    hunt = fuzz(app=app(asked=asked), topology="line:2", count=1)
    assert not hunt.violations and hunt.activity.packets["delivered"]


@pytest.mark.parametrize(
    ("imports", "call"),
    [
        ("from ryu.topology.api import get_switch", "get_switch(self)"),
        ("from ryu.app.ofctl import api", "api.get_datapath(self, switch.id)"),
    ],
)
def test_importing_an_api_starts_its_service(imports, call, app):
    file = app(asked=f"assert {call}", source=f"{imports}{APP}")
    hunt = fuzz(2, app=file, topology="line:2", count=1)
    assert not hunt.violations and hunt.activity.packets["delivered"]


def test_a_broadcast_must_not_return(app):
    back = "[*FLOOD, make.OFPActionOutput(of.OFPP_IN_PORT)]"
    echoes = APP.replace("got.in_port, FLOOD", f"got.in_port, {back}")
    settings = {"topology": "single:3", "inputs": "ping", "count": 3}
    for is_chosen, severity in (False, "possible"), (True, "failure"):
        hunt = fuzz(app=app(source=echoes), echoes=is_chosen, **settings)
        (found,) = (*hunt.violations, *hunt.advisories)
        violation = found.violation
        assert (violation.fingerprint, violation.severity) == ("BroadcastEcho", severity)
    # Hosts move here while their broadcasts spread.
    assert not fuzz(5, app=app(), echoes=True, inputs="arp migrate", spacing=3).violations


def test_a_possible_echo_hides_no_failed_ping(app):
    back = "[*FLOOD, make.OFPActionOutput(of.OFPP_IN_PORT)]"
    echoes = APP.replace("got.in_port, FLOOD", f"got.in_port, {back}")
    file = app(asked="if got.data[5] == 3 and got.data[11] == 2: return", source=echoes)
    hunt = fuzz(app=file, topology="single:3", inputs="ping", count=3, policy="{}")
    assert fingerprints(hunt) == ["Ping/never"]


def test_a_cable_from_a_switch_to_itself_is_a_loop(app, tmp_path):
    hosts = {"h1": "s1", "h2": "s1"}
    (tmp_path / "net.json").write_text(json.dumps({"hosts": hosts, "links": [["s1", "s1"]]}))
    settings = {"topology": str(tmp_path / "net.json"), "count": 5}
    assert fingerprints(fuzz(app=app(FLOODS), **settings)) == ["ForwardingLoop"]
    assert fingerprints(fuzz(app=app(), **settings)) == ["BroadcastStorm"]
    blocks = "if got.in_port in (3, 4): return"
    hunt = fuzz(app=app(asked=blocks), **settings)
    assert not (hunt.violations or hunt.advisories)


@pytest.mark.parametrize(
    ("port", "found"), [("2", ["Ping/never"]), ("min(self.up[switch.id])", [])]
)
def test_parallel_links_fail_one_by_one(port, found, app, tmp_path):
    links = [["s1", "s2"], ["s2", "s1"]]
    (tmp_path / "net.json").write_text(
        json.dumps({"hosts": {"h1": "s1", "h2": "s2"}, "links": links})
    )
    source = (
        APP
        + """
    up = {}

    @set_ev_cls(events.EventOFPPortStatus, MAIN_DISPATCHER)
    def changed(self, event):
        ports, port = self.up[event.msg.datapath.id], event.msg.desc
        (ports.discard if port.state & 1 else ports.add)(port.port_no)
"""
    )
    asked = f"FLOOD = [make.OFPActionOutput({port} if got.in_port == 1 else 1)]"
    file = app("self.up[switch.id] = {2, 3, 9}", asked, source)
    topology = str(tmp_path / "net.json")
    hunt = fuzz(6, app=file, topology=topology, inputs="sever", count=1, policy="{}")
    assert fingerprints(hunt) == found
