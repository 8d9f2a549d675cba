"""Under ordered timers, each runtime's reduction reaches exactly the outcomes of naive enumeration."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from demi.core.events import External, Kind
from demi.targets.sdn.openflow.actions import Instructions
from demi.targets.sdn.openflow.messages import ADD, FlowMod, encode_flow_mod
from demi.targets.sdn.openflow.oxm import make_match

from . import ordered_programs as programs

ALL = "classic", "optimal", "source"
FAN_OUT: programs.Rules = {
    "n1": {"start": [["send", "n2", "a"], ["send", "n3", "a"]]},
    "n2": {"a": [["send", "n1", "c"]]},
    "n3": {"a": [["send", "n1", "d"]]},
}
WORLDS = [
    programs.threads_world,
    pytest.param(programs.processes_world, marks=pytest.mark.needs("ptrace")),
]


@pytest.fixture(autouse=True)
def _without_numpy(monkeypatch: pytest.MonkeyPatch) -> None:
    """Another test may have imported numpy, whose generator threads would then share."""
    monkeypatch.delitem(sys.modules, "numpy.random", raising=False)
    monkeypatch.delitem(sys.modules, "numpy", raising=False)


@pytest.mark.slow
@pytest.mark.parametrize("first", range(0, 3000, 100))
@pytest.mark.soak_after(2)
def test_random_actors(first: int, tmp_path: Path) -> None:
    seeds = range(first, first + 100)
    compared, before, after = programs.compare(programs.actors_case, seeds, tmp_path, 300, ALL)
    assert compared > 50 and after < before


@pytest.mark.slow
@pytest.mark.parametrize("first", range(0, 100, 4))
@pytest.mark.soak_after(1)
def test_random_threads(first: int, tmp_path: Path) -> None:
    seeds = range(first, first + 4)
    assert programs.compare(programs.threads_case, seeds, tmp_path, 200, ALL[1:])[0] > 1


@pytest.mark.slow
@pytest.mark.needs("ptrace")
@pytest.mark.parametrize("first", range(0, 40, 8))
@pytest.mark.soak_after(1)
def test_random_processes(first: int, tmp_path: Path) -> None:
    seeds = range(first, first + 8)
    assert programs.compare(programs.processes_case, seeds, tmp_path, 20, ["source"])[0] > 2


@pytest.mark.slow
def test_a_network(tmp_path: Path) -> None:
    def case(seed: int, folder: Path) -> programs.Case:
        return programs.network_world("line:2"), [
            External(Kind.INJECT, ("h1",), "arp", {"to": "h2"}),
            cut,
        ]

    cut = External(Kind.CUT, ("s1", "s2"))
    compared, before, after = programs.compare(case, range(1), tmp_path, 5000, ALL[1:])
    assert compared and after < before


@pytest.mark.slow
@pytest.mark.parametrize("world", WORLDS)
def test_deliveries_to_different_nodes_commute(world, tmp_path: Path) -> None:
    reduced = programs.outcomes(world(tmp_path, FAN_OUT), [], "source")
    assert len(reduced.outcomes) == reduced.executions == 2


@pytest.mark.slow
@pytest.mark.parametrize("world", WORLDS)
@pytest.mark.parametrize("action", [["look"], ["arm", 1]])
def test_steps_that_use_the_clock_do_not(world, action: list[object], tmp_path: Path) -> None:
    node = {"a": [action], "timer": [["send", "n1", "c"]]}
    other = {"a": [action], "timer": [["send", "n1", "d"]]}
    rules = {**FAN_OUT, "n2": node, "n3": other}
    assert len(programs.outcomes(world(tmp_path, rules), [], "source").outcomes) == 2


@pytest.mark.slow
@pytest.mark.needs("ptrace")
def test_nor_do_steps_that_share_a_file(tmp_path: Path) -> None:
    rules = {**FAN_OUT, "n2": {"a": [["write"]]}, "n3": {"a": [["read"]]}}
    reduced = programs.outcomes(programs.processes_world(tmp_path, rules), [], "source")
    assert len(reduced.outcomes) == 2


def test_a_controller_that_hangs_up_races_with_what_it_has_sent() -> None:
    from demi.targets.sdn.network.topology import find_topology
    from demi.targets.sdn.world import NetworkWorld
    from tests.targets.sdn.toy_controller import Toy

    class Rude(Toy):
        """Closes the connection to s2 when s1 reports a packet from h2, whose answer s2 may await."""

        def closed(self) -> list[int]:
            return [2] if 2 in self.macs.get(1, ()) and 2 in self.macs else []

        def _packet_in(self, dpid: int, data: bytes) -> None:
            super()._packet_in(dpid, data)
            if dpid == 2:
                self._say(
                    2, encode_flow_mod(FlowMod(ADD, 0, 9, make_match(in_port=9), Instructions()))
                )

    def make() -> NetworkWorld:
        return NetworkWorld(find_topology("line:2"), [Rude()], timers="ordered")

    inputs = [External(Kind.INJECT, ("h2",), "send", {"to": "h1"})]
    truth = programs.outcomes(make, inputs, "naive")
    assert len(truth.outcomes) == 2  # s2 has the last entry, or that was lost with the connection.
    assert programs.outcomes(make, inputs, "source").outcomes == truth.outcomes
