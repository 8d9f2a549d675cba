"""Tables that survive failures: the table of the theory, certificates, and the walk through real groups."""

from __future__ import annotations

import json
import random
from itertools import combinations
from pathlib import Path

import networkx as nx
import pytest

from demi.core.errors import TargetError
from demi.targets.sdn.check.fates import Fates
from demi.targets.sdn.check.policy import Policy
from demi.targets.sdn.network.topology import find_topology
from demi.targets.sdn.network.wiring import Wiring, pair
from demi.targets.sdn.resilience.graph import Graph, question
from demi.targets.sdn.resilience.groups import Row, confirm, messages, rows
from demi.targets.sdn.resilience.real_tables import smallest
from demi.targets.sdn.resilience.synthesis import Answer, Groups, Synthesis, Tables

pytest.importorskip("pysat", reason="python-sat is an extra")
K5, K33 = nx.complete_graph(5), nx.complete_bipartite_graph(3, 3)
DIAMOND = nx.Graph([(0, 1), (0, 2), (1, 3), (2, 3), (1, 2)])
HOUSE = nx.Graph([(0, 1), (1, 2), (2, 3), (3, 0), (2, 4), (3, 4)])
ALL = 99


def less(graph: nx.Graph, *link: int) -> nx.Graph:
    """The graph without a link."""
    left = graph.copy()
    left.remove_edge(*link)
    return left


def graph_of(given: nx.Graph, to: int) -> Graph:
    """Every node but the destination sends."""
    names = tuple(f"s{node}" for node in sorted(given))
    links = tuple([(min(link), max(link)) for link in given.edges])
    return Graph(names, links, to, tuple(node for node in sorted(given) if node != to))


def decided(graph: Graph, rules: type[Groups] | type[Tables], most: int) -> Answer:
    return Synthesis(graph, rules(graph)).decide(list(graph.failures(most)))


@pytest.mark.slow_after(2)
@pytest.mark.parametrize(
    ("given", "to", "most", "possible"),
    [
        (nx.complete_graph(3), 0, ALL, True),
        (DIAMOND, 0, ALL, True),
        (nx.complete_graph(4), 0, ALL, True),
        (HOUSE, 4, ALL, True),
        (nx.wheel_graph(5), 0, ALL, True),
        (less(K5, 0, 1), 0, ALL, False),  # the destination is where the link is missing
        (less(K5, 0, 1), 2, ALL, True),
        (less(K33, 0, 3), 0, ALL, False),
        (less(K33, 0, 3), 1, ALL, True),
        (K33, 0, ALL, False),
        (K33, 0, 2, True),
        (K33, 0, 3, False),
        (K5, 0, ALL, False),
        (K5, 0, 3, True),
    ],
)
def test_which_graphs_any_tables_survive(
    given: nx.Graph, to: int, most: int, possible: bool
) -> None:
    assert decided(graph_of(given, to), Tables, most).possible is possible


@pytest.mark.slow
@pytest.mark.parametrize(("name", "cases"), [("ring:6", 119), ("grid:3", 13_831), ("cube:3", 0)])
def test_what_groups_of_openflow_survive(name: str, cases: int) -> None:
    graph, most = question(find_topology(name), "h1", None)
    answer = decided(graph, Groups, most)
    assert answer.possible is (cases > 0)
    assert answer.cases == cases


@pytest.mark.slow
def test_each_case_of_a_certificate_is_needed() -> None:
    graph, most = question(find_topology("cube:3"), "h1", None)
    synthesis = Synthesis(graph, Groups(graph))
    certificate = synthesis.shrink(synthesis.decide(list(graph.failures(most))).certificate)
    fresh = Synthesis(graph, Groups(graph))
    assert fresh.decide(certificate).possible is False
    for one in certificate:
        assert fresh.decide([other for other in certificate if other != one]).possible is True


class Tired:
    """A solver whose budget is used up."""

    def conf_budget(self, conflicts: int) -> None:
        assert conflicts > 0

    def solve_limited(self, assumptions: list[int]) -> None:
        assert assumptions == []


def test_a_solver_that_gives_up_says_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("demi.targets.sdn.resilience.synthesis._solver", Tired)
    assert decided(graph_of(K5, 0), Groups, 1).possible is None


@pytest.mark.parametrize(
    ("name", "host", "said"),
    [
        ("ring:4", "h9", "has no host 'h9'"),
        ("fattree:8", "h1", "more ways than demi can check"),
    ],
)
def test_what_cannot_be_asked(name: str, host: str, said: str) -> None:
    with pytest.raises(TargetError, match=said):
        question(find_topology(name), host, None)


# ---- real tables


def test_one_list_for_all_ports_of_entry_is_not_enough() -> None:
    """The same groups, but for what comes back from the next switch."""
    topology = find_topology("grid:3")
    graph, most = question(topology, "h1", 2)
    groups = Groups(graph)
    table = rows(
        topology, graph, groups, Synthesis(graph, groups).decide([*graph.failures(2)]).true
    )
    assert confirm(topology, "h1", table, most) is None
    lost = confirm(topology, "h1", [row for row in table if row.port == 0], most)
    assert lost is not None
    assert len(lost.cut) == 1


@pytest.mark.parametrize("seed", range(8))
def test_the_smallest_cut_is_that_of_all_cuts(seed: int) -> None:
    """Some lists of ports in another order; every set of links is cut in the wiring itself."""
    draw = random.Random(seed)
    topology = find_topology("mesh:4")
    graph, _ = question(topology, "h1", None)
    table = []
    for row in rows(topology, graph, Groups(graph), frozenset()):
        tries = list(row.tries)
        if draw.random() < 0.3:
            draw.shuffle(tries)
        table.append(Row(row.switch, row.port, tuple(tries), "", ""))
    found = confirm(topology, "h1", table, 3)
    assert (len(found.cut) if found else None) == by_cutting(topology.name, table, 3)


def by_cutting(name: str, table: list[Row], most: int) -> int | None:
    """The least number of links whose failure loses a packet to h1, by the plain definition."""
    topology = find_topology(name)
    policy = Policy(reach=frozenset((host, "h1") for host in topology.hosts))
    links = [pair(a, b) for a, _, b, _ in topology.links]
    for size in range(most + 1):
        for cut in combinations(links, size):
            wiring = Wiring(topology)
            for switch, message in messages(topology, "h1", table):
                wiring.switches[switch].message(message, 0, 0.0)
            wiring.cut.update(cut)
            list(wiring.update())
            fates = Fates(policy, {})
            fates.update(wiring)
            for one, fate in fates.known():
                if one.dst.name == "h1" and one.connected and not fate.reaches("h1"):
                    return size
    return None


def test_what_no_link_connects_is_not_lost() -> None:
    wiring = Wiring(find_topology("line:2 without s1-s2"))
    fates = Fates(Policy(), {})
    fates.update(wiring)
    assert smallest(wiring, [pair for pair, _ in fates.known()], Policy(), 1) is None


@pytest.mark.slow
def test_the_groups_work_under_a_controller(tmp_path: Path) -> None:
    """os-ken installs what `demi resilience --out` wrote; `failures` walks its real groups."""
    pytest.importorskip("os_ken", reason="os-ken is an extra")
    from demi.core.target import configure
    from demi.scheduler.execute import Subject
    from demi.targets.sdn import TARGET
    from demi.targets.sdn.resilience.groups import written

    topology = find_topology("ring:4")
    graph, most = question(topology, "h1", None)
    groups = Groups(graph)
    answer = Synthesis(graph, groups).decide(list(graph.failures(most)))
    file = tmp_path / "groups.json"
    file.write_text(json.dumps(written(topology, "h1", rows(topology, graph, groups, answer.true))))
    reach = [[host, "h1"] for host in topology.hosts if host != "h1"]
    given = {
        "app": "groups",
        "options": f"--tables {file}",
        "topology": "ring:4",
        "failures": 4,
        "policy": json.dumps({"reach": reach}),
    }
    found = {}
    for variant in ("", "one-list"):
        subject = Subject(TARGET, configure(TARGET, "", {**given, "variant": variant}))
        subject.world.reset(1)
        view = subject.world.observe()
        details = [one.check(view, one.start())[1] for one in subject.invariants]
        found[variant] = [detail.text for detail in details if detail is not None]
        subject.world.close()
    assert found[""] == []
    assert len(found["one-list"]) == 1
    assert found["one-list"][0].startswith("with s1-s2 down, packets h2 > h1 do not arrive")
