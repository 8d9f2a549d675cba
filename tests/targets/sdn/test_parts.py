"""Steps at one switch are swapped only if that changes nothing."""

from __future__ import annotations

import random
from pathlib import Path

import pytest

from demi.core.events import External, Kind
from demi.core.world import Step
from demi.targets.sdn.network.topology import find_topology
from demi.targets.sdn.openflow import messages, oxm
from demi.targets.sdn.openflow.actions import Instructions
from demi.targets.sdn.openflow.messages import ADD, DELETE, FlowMod, PacketOut
from demi.targets.sdn.openflow.oxm import decode_match, make_match
from demi.targets.sdn.openflow.wire import Port
from demi.targets.sdn.packets import ARP, IPV4, parse
from demi.targets.sdn.world import NetworkWorld
from tests.dpor import ordered_programs as programs
from tests.targets.sdn.toy_controller import Toy

FLOOD, ASK = (("output", int(port), 0xFFFF) for port in (Port.FLOOD, Port.CONTROLLER))
ANSWERS_MAX = 4


class Erratic(Toy):
    """Answers each packet-in with messages that depend on the seed and on all earlier packet-ins."""

    def __init__(self, seed: int) -> None:
        super().__init__()
        self.seed = seed

    def start(self, seed: int) -> None:
        super().start(seed)
        self.heard: list[tuple[int, int]] = []

    def _packet_in(self, dpid: int, data: bytes) -> None:
        match, at = decode_match(data, 24)
        frame, port = data[at + 2 :], match[0][1]
        self.heard.append((port, parse(frame).headers[oxm.ETH_TYPE]))
        if len(self.heard) > ANSWERS_MAX:
            return
        draw = random.Random(f"{self.seed} {self.heard}")
        fields = draw.choice([{"eth_type": ARP}, {"eth_type": IPV4}] * 2 + [{}])
        fields |= draw.choice([{}, {"in_port": draw.choice([1, 2])}])
        actions = Instructions(draw.choice([(), (FLOOD,), (ASK,), (ASK, FLOOD)]))
        command = draw.choice([ADD, ADD, ADD, DELETE])
        mod = FlowMod(command, 0, draw.choice([1, 2]), make_match(**fields), actions)
        said = [
            messages.encode_flow_mod(mod._replace(idle=draw.choice([0, 0, 3]))),
            messages.encode_packet_out(PacketOut(port, (FLOOD,), frame)),
        ]
        for message in draw.sample(said, draw.choice([1, *[2] * 5])):
            self._say(dpid, message)


class WholeSwitches(NetworkWorld):
    def parts_touched(self, step: Step) -> None:
        return None


def network(
    seed: int, words: list[str], kind: type[NetworkWorld] = NetworkWorld, timers: str = "ordered"
) -> programs.Case:
    draw = random.Random(seed)
    ends = [(word, *draw.sample(["h1", "h2"], 2)) for word in words]
    inputs = [External(Kind.INJECT, (a,), word, {"to": b}) for word, a, b in ends]
    settle = draw.choice([0.0, 5.0])
    topology = find_topology("single:2")
    options = {"settle": settle, "timers": timers, "real_hosts": True}
    return lambda: kind(topology, [Erratic(seed)], **options), inputs


@pytest.mark.slow
def test_a_connection_reaches_the_outcomes_of_naive_enumeration(tmp_path: Path) -> None:
    compared, before, after = programs.compare(
        lambda seed, folder: network(seed, ["connect"]),
        range(16),
        tmp_path,
        300,
        ("classic", "optimal", "source"),
    )
    assert compared > 10 and after < before


@pytest.mark.slow
@pytest.mark.parametrize("timers", ["ordered", "free"])
def test_two_packets_reach_those_of_undivided_switches(timers: str) -> None:
    before = after = 0
    for seed in range(4):
        words = ["send", "arp"]
        whole = programs.outcomes(*network(seed, words, WholeSwitches, timers), "source", 400)
        if whole.executions:
            divided = programs.outcomes(*network(seed, words, timers=timers), "source")
            assert divided.outcomes == whole.outcomes, seed
            before, after = before + whole.executions, after + divided.executions
    assert after < before
