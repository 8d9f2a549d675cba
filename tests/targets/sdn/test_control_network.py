"""The control network: links cut, delayed or losing messages by themselves; datagrams."""

from __future__ import annotations

from pathlib import Path

import pytest

from demi.core.errors import TargetError
from demi.core.events import External, Kind, number
from demi.core.target import configure
from demi.core.world import World
from demi.targets.sdn import TARGET
from demi.targets.sdn.network.topology import find_topology
from demi.targets.sdn.world import NetworkWorld
from tests.targets.sdn.toy_controller import Toy

BEATS = '''
import socket

from os_ken import cfg
from os_ken.base import app_manager
from os_ken.controller import ofp_event
from os_ken.controller.handler import MAIN_DISPATCHER, set_ev_cls
from os_ken.lib import hub

cfg.CONF.register_cli_opts([cfg.StrOpt("other")])


class Beats(app_manager.OSKenApp):
    """Two controllers that tell each other every second that they live."""

    def __init__(self, *args, **kwargs):
        super().__init__(*args, **kwargs)
        self.heard = []
        self.box = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.box.bind(("0.0.0.0", 7000))
        hub.spawn(self.listen)
        hub.spawn(self.speak)

    @set_ev_cls(ofp_event.EventOFPPortStatus, MAIN_DISPATCHER)
    def port_status(self, event):
        pass

    def listen(self):
        while True:
            data, where = self.box.recvfrom(100)
            self.heard.append((data.decode(), where[0]))

    def speak(self):
        for beat in range(1, 100):
            self.box.sendto(f"beat {beat}".encode(), (cfg.CONF.other, 7000))
            hub.sleep(1.0)
'''


def link(word: str, *ends: str) -> External:
    return External(Kind.INJECT, ends, word)


def toys() -> NetworkWorld:
    world = NetworkWorld(find_topology("line:2"), [Toy("c1"), Toy("c2")])
    world.reset(1)
    return world


def test_a_link_that_is_cut_ends_one_connection_only() -> None:
    world = toys()
    part, again, join = world.offer(
        number([link("part", "c1", "s2"), link("reconnect", "s2"), link("join", "c1", "s2")])
    )
    assert join not in world.enabled()
    assert world.step(part).enabled
    assert sorted(world.open) == [(0, 2), (1, 2), (1, 3)]
    assert again not in world.enabled()
    assert world.step(join).enabled
    assert sorted(world.open) == [(0, 2), (0, 3), (1, 2), (1, 3)]


def test_the_messages_of_one_link_wait() -> None:
    world = toys()
    block, cut, unblock = world.offer(
        number(
            [
                link("block", "c1", "s1"),
                External(Kind.CUT, ("s1", "s2")),
                link("unblock", "c1", "s1"),
            ]
        )
    )
    world.step(block)
    world.step(cut)
    assert [event[:3] for event in world.enabled() if event[0] == 0] == [
        (0, 0, 3),
        (0, 1, 2),
        (0, 1, 3),
    ]
    world.step(unblock)
    assert (0, 0, 2) in [event[:3] for event in world.enabled()]


def test_a_controller_reaches_the_switches_of_its_domain() -> None:
    domains = [["s1"], ["s2", "s3"]]
    world = NetworkWorld(find_topology("line:3"), [Toy("c1"), Toy("c2")], domains=domains)
    world.reset(1)
    assert sorted(world.open) == [(0, 2), (1, 3), (1, 4)]
    words = ("part", "join")
    never = world.offer(number([link(word, "c1", "s2") for word in words]))
    part, join = world.offer(number([link(word, "c1", "s1") for word in words]))
    assert [event for event in world.enabled() if event in (*never, part, join)] == [part]
    world.step(part)
    assert [event for event in world.enabled() if event in (*never, part, join)] == [join]
    world.step(join)
    assert sorted(world.open) == [(0, 2), (1, 3), (1, 4)]


def test_in_band_a_control_link_is_whole_while_cables_are() -> None:
    domains = [["s1"], ["s2", "s3"]]
    controllers = [Toy("c1"), Toy("c2")]
    world = NetworkWorld(find_topology("line:3"), controllers, domains=domains, in_band=True)
    world.reset(1)
    whole = {(0, 3), (0, 4), (1, 2)}  # where a domain ends
    assert world.parted == whole
    seen = []
    inputs = [External(Kind.CUT, ("s1", "s2")), External(Kind.CUT, ("s2", "s3"))]
    inputs += [External(Kind.HEAL, ("s2", "s3")), External(Kind.CRASH, ("s2",))]
    inputs += [External(Kind.RESTART, ("s2",)), External(Kind.HEAL, ("s1", "s2"))]
    for event in world.offer(number(inputs)):
        assert world.step(event).enabled
        seen.append((sorted(world.parted - whole), sorted(world.open)))
    assert seen == [
        ([(0, 1)], [(0, 2), (1, 3), (1, 4)]),
        ([(0, 1), (1, 4)], [(0, 2), (1, 3)]),
        ([(0, 1)], [(0, 2), (1, 3), (1, 4)]),
        ([(0, 1), (1, 3), (1, 4)], [(0, 2)]),
        ([(0, 1)], [(0, 2), (1, 3), (1, 4)]),
        ([], [(0, 2), (1, 3), (1, 4)]),
    ]
    assert world.offer([link("part", "c1", "c2")])[0] not in world.enabled()


def test_in_band_a_network_may_begin_in_two_pieces() -> None:
    world = NetworkWorld(find_topology("line:3"), [Toy("c1")], in_band=True)
    world = world.smaller(find_topology("line:3 without s1-s2"))
    world.reset(1)
    assert sorted(world.open) == [(0, 1)]


def test_a_host_has_the_address_of_its_place() -> None:
    world = NetworkWorld(find_topology("line:2"), [Toy("c1")], places=True)
    world.reset(1)
    host = world.wiring.hosts["h1"]
    assert (host.at, host.ip) == (("s1", 1), 0x0A000101)
    world.step(world.offer([External(Kind.INJECT, ("h1",), "migrate", {"to": "s2"})])[0])
    assert (host.at, host.ip) == (("s2", 3), 0x0A000203)


@pytest.mark.parametrize(
    ("external", "said"),
    [
        (link("part", "s1", "s2"), "part is for a controller and a switch or two controllers"),
        (link("part", "c1"), "part is for a controller and a switch or two controllers"),
        (link("lapse", "c1", "c2"), "lapse is for a switch or a controller and a switch"),
        (link("part", "c1", "s9"), "no node called 's9'"),
    ],
)
def test_what_is_no_link_of_the_control_network(external: External, said: str) -> None:
    with pytest.raises(TargetError, match=said):
        toys().offer([external])


def beating(folder: Path) -> NetworkWorld:
    pytest.importorskip("os_ken", reason="os-ken is an extra")
    (folder / "beats.py").write_text(BEATS, "utf-8")
    settings = {
        "app": str(folder / "beats.py"),
        "topology": "line:2",
        "controllers": 2,
        "options": "--other {others}",
        "hosts": "plain",
    }
    world = TARGET.make(configure(TARGET, "", settings))
    assert isinstance(world, NetworkWorld)
    world.reset(1)
    return world


def rest(world: World) -> None:
    """Everything that is in flight arrives."""
    while enabled := world.enabled():
        world.step(enabled[0])


def heard(world: NetworkWorld) -> list[list[tuple[str, str]]]:
    return [controller.apps()["Beats"].heard for controller in world.controllers]


@pytest.mark.slow
def test_unmodified_controllers_send_each_other_datagrams(tmp_path: Path) -> None:
    world = beating(tmp_path)
    wait = External(Kind.INJECT, ("c1",), "wait", {"seconds": 1})
    for one in number([wait, link("part", "c1", "c2"), wait, link("join", "c1", "c2"), wait]):
        world.step(world.offer([one])[0])
        while not world.in_flight(1, 0) and world.enabled():
            world.step(world.enabled()[0])
        if one.id == "ext:wait(c1)#1":
            (event,) = world.in_flight(1, 0)
            assert world.label(event) == "datagram"
            assert world.payload(event) == {"to": 7000, "says": "beat 2"}
            world.step(world.offer([External(Kind.DROP, ("c1", "c2"))])[0])
        rest(world)
    first, second = heard(world)
    assert first == [("beat 1", "c2"), ("beat 2", "c2"), ("beat 4", "c2")]
    assert second == [("beat 1", "c1"), ("beat 4", "c1")]
    world.close()
