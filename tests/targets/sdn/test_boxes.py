"""Boxes: what the decision says of each scenario, and that a run says the same."""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from itertools import combinations_with_replacement
from pathlib import Path
from typing import Any

import pytest
from work import lines_of

from demi.cli.commands.decide import confirm_proposal
from demi.core.errors import TargetError
from demi.core.events import External, Kind, Program, number
from demi.core.target import Decision, Proposal, configure, restrict_invariants
from demi.dpor.explore import explore
from demi.scheduler.execute import Subject
from demi.targets.sdn.boxes import TARGET, orders
from demi.targets.sdn.boxes.plan import find_plan, read_plan
from demi.targets.sdn.boxes.saturation import Saturation
from demi.targets.sdn.boxes.scenarios import SCENARIOS, library, scenario
from demi.targets.sdn.boxes.world import BoxWorld


def decided(**given: Any) -> tuple[Decision, Subject]:
    subject = Subject(TARGET, configure(TARGET, "", given))
    assert TARGET.decide is not None
    return TARGET.decide(subject.config, subject.world), subject


def without_z3(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "z3", None)


@pytest.mark.parametrize("name", sorted(SCENARIOS.keys() - {"hotel"}))
def test_a_scenario_without_defect_keeps_its_policy(name: str) -> None:
    decision, _ = decided(topology=name)
    assert decision.proposals == ()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("topology", "defect", "failures", "invariant", "inputs"),
    [
        ("office", "deleted-rule", 0, "FlowIsolation", ["ext:send(h1)#1"]),
        ("office", "backup-rule", 1, "FlowIsolation", ["ext:cut(edge,core)#1", "ext:send(h1)#1"]),
        ("library", "open-cache", 0, "DataIsolation", ["ext:send(h1)#1", "ext:send(h2)#1"]),
        ("lab", "way-round", 0, "Traversal", ["ext:send(h1)#1"]),
        ("home", "bridged", 0, "FlowIsolation", ["ext:send(h2)#1"]),
        ("shop", "wrong-server", 0, "DataIsolation", ["ext:send(h2)#1"]),
        ("chain:23", "deleted-rule", 0, "FlowIsolation", ["ext:send(a)#1"]),
    ],
)
def test_a_defect_is_proposed_and_confirmed(
    topology: str, defect: str, failures: int, invariant: str, inputs: list[str]
) -> None:
    decision, subject = decided(topology=topology, defect=defect, failures=failures)
    (proposal,) = decision.proposals
    assert proposal.invariant == invariant
    assert [external.id for external in proposal.inputs] == inputs
    target = restrict_invariants(TARGET, subject.config, [invariant])
    trace = confirm_proposal(Subject(target, subject.config), proposal)
    assert trace is not None
    assert trace.externals == len(inputs)


def test_the_second_firewall_matters_only_after_the_failure() -> None:
    decision, _ = decided(topology="office", defect="backup-rule")
    assert decision.proposals == ()


@pytest.mark.slow
def test_without_a_solver_the_proposal_stays_and_the_missing_package_is_named(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The firewall remembers one flow; the question that the balancer hands on needs two."""
    without_z3(monkeypatch)
    decision, subject = decided(topology="shop", defect="full-table")
    (proposal,) = decision.proposals
    assert confirm_proposal(subject, proposal) is None
    assert "pip install 'demi-debugger[solver]'" in decision.about["note"]


@pytest.mark.slow
def test_a_solver_that_gives_up_leaves_the_proposal(monkeypatch: pytest.MonkeyPatch) -> None:
    pytest.importorskip("z3", reason="z3 is an extra")
    monkeypatch.setattr(orders, "EVENTS_MAX", 0)
    decision, _ = decided(topology="hotel")
    assert [proposal.invariant for proposal in decision.proposals] == ["DataIsolation"]
    assert "gave up on trap > guests" in decision.about["note"]


@pytest.mark.slow
def test_a_lost_flow_is_renewed_by_asking_again() -> None:
    pytest.importorskip("z3", reason="z3 is an extra")
    decision, subject = decided(topology="shop", defect="full-table")
    (proposal,) = decision.proposals
    first, second = (external.id for external in proposal.inputs)
    assert second == first.replace("#1", "#2")
    trace = confirm_proposal(subject, proposal)
    assert trace is not None and trace.externals == 2


@pytest.mark.slow
@pytest.mark.parametrize(
    ("size", "fewest"), [(0, 0), (1, 1), (3, 2), pytest.param(4, 2, marks=pytest.mark.slow)]
)
def test_the_solver_agrees_with_every_order_of_few_questions(
    size: int, fewest: int, tmp_path: Path
) -> None:
    """fewest: questions that break the rule in some order, found by trying all orders of up to two."""
    pytest.importorskip("z3", reason="z3 is an extra")
    file = scenario("hotel:4", "")
    file["boxes"]["fw"]["size"] = size
    path = tmp_path / "hotel.json"
    path.write_text(json.dumps(file))
    decision, subject = decided(topology=str(path))
    assert [len(proposal.inputs) for proposal in decision.proposals] == [fewest] * (size > 0)
    if decision.proposals:
        assert confirm_proposal(subject, decision.proposals[0]) is not None
    asked = [
        External(Kind.INJECT, (src,), "send", {"to": dst})
        for src, dst in (("h1", "trap"), ("h3", "trap"), ("trap", "h1"))
    ]
    breaks = [
        count
        for count in (1, 2)
        for some in combinations_with_replacement(asked, count)
        if explore(subject, Program(number(some)), algorithm="stateful", verify=False).violations
    ]
    assert min(breaks, default=0) == fewest


@pytest.mark.slow
def test_a_question_after_a_ban_does_not_arrive(tmp_path: Path) -> None:
    file = scenario("hotel:4", "")
    file["policy"] = {"reach": [["guests", "servers"]]}
    path = tmp_path / "hotel.json"
    path.write_text(json.dumps(file))
    decision, subject = decided(topology=str(path))
    (proposal,) = decision.proposals
    assert [external.args for external in proposal.inputs] == [{"to": "trap"}, {"to": "h2"}]
    assert confirm_proposal(subject, proposal) is not None


@pytest.mark.slow
def test_a_cache_answers_in_place_of_the_server() -> None:
    """So the question of a second member is served, though it never reaches the server."""
    asked = [External(Kind.INJECT, (host,), "send", {"to": "db"}) for host in ("h1", "h3")]
    _, subject = decided(topology="library")
    assert confirm_proposal(subject, Proposal("Reachability", tuple(asked), "")) is None


def test_a_cache_before_the_firewall_leaks_and_one_behind_it_does_not(tmp_path: Path) -> None:
    def broken(order: list[str]) -> bool:
        file = library(4, "open-cache")
        for box, link in zip(order, (["s1", "s2"], ["s2", "s3"]), strict=True):
            file["boxes"][box]["on"] = link
        path = tmp_path / "library.json"
        path.write_text(json.dumps(file))
        return bool(decided(topology=str(path))[0].proposals)

    assert broken(["cache", "fw"])
    assert not broken(["fw", "cache"])


def test_a_question_may_come_before_the_cache_knows_the_answer(tmp_path: Path) -> None:
    """`near` is closer to the cache, which then answers `far`; if `far` asks first, db is asked."""
    between = [[f"s{at}", f"s{at + 1}"] for at in range(1, 6)]
    boxes = {f"fw{at}": {"kind": "firewall", "on": link} for at, link in enumerate(between[:4])}
    file = {
        "hosts": {"near": "s5", "far": "s1", "db": "s6"},
        "links": between,
        "boxes": {**boxes, "cache": {"kind": "cache", "on": ["s5", "s6"]}},
        "policy": {"flow-isolate": [["far", "db"]]},
    }
    path = tmp_path / "net.json"
    path.write_text(json.dumps(file))
    (proposal,) = decided(topology=str(path))[0].proposals
    assert [external.id for external in proposal.inputs] == ["ext:send(far)#1"]


@pytest.mark.slow_after(1)
@pytest.mark.parametrize(
    "given", [("office", "deleted-rule"), ("library", "open-cache"), ("shop", "full-table")]
)
def test_whatever_a_run_shows_was_decided_to_be_possible(given: tuple[str, str]) -> None:
    """Random runs, in random orders: no packet arrives anywhere that saturation did not foresee."""
    from demi.fuzzer.plan import FuzzPlan
    from demi.fuzzer.run import one_run

    settings = {"topology": given[0], "defect": given[1], "inputs": "send:1", "count": 12}
    config = configure(TARGET, "", settings)
    subject = Subject(replace(TARGET, invariants=lambda config: []), config)
    world = subject.world
    assert isinstance(world, BoxWorld)
    world.reset(0)
    every = Saturation(world.plan, world.wiring)
    every.run(world.plan.topology.hosts)
    foreseen = {(host, packet) for _, host, packet in every.arrivals()}
    seen = set()
    for seed in range(20):
        one_run(subject, FuzzPlan(TARGET.profile(config), "random"), seed)
        seen |= set(world.arrived)
    assert len(seen) > 20
    assert seen <= foreseen


@pytest.mark.slow
def test_the_slice_does_not_grow_with_the_hosts_and_the_work_only_as_they_do() -> None:
    slices, work = set(), {}

    def decide(count: int) -> None:
        decision, _ = decided(topology=f"office:{count}")
        hosts, _, total = decision.about["slice"].partition(" stand for all ")
        assert total == f"{count} hosts"
        slices.add(hosts)

    for count in (10, 100, 200):
        work[count] = lines_of(partial(decide, count))
    assert slices == {"h1, h2, h3, h4, h5, h6, h7, h8"}
    assert work[200] < 2.1 * work[100]


@pytest.mark.slow
def test_the_work_for_a_thousand_hosts_grows_little_faster_than_they_do() -> None:
    def decide(count: int) -> None:
        decision, _ = decided(topology=f"office:{count}", defect="deleted-rule")
        assert len(decision.proposals) == 1

    assert lines_of(partial(decide, 1000)) < 15 * lines_of(partial(decide, 100))


@pytest.mark.slow
def test_another_controller_makes_the_tables() -> None:
    """Entries of os-ken's shortest paths, which look at destinations only, too."""
    pytest.importorskip("os_ken", reason="os-ken is an extra")
    given = {"app": "paths", "announce": True, "settle": 5.0}
    decision, subject = decided(topology="office", defect="deleted-rule", **given)
    assert [proposal.invariant for proposal in decision.proposals] == ["FlowIsolation"]
    subject.world.close()


def changed(change: dict[str, Any]) -> dict[str, Any]:
    """The file of the scenario `office` with other boxes or rules."""
    file = scenario("office:4", "")
    for word, value in change.items():
        file[word] = {**file[word], **value}
    return file


@pytest.mark.parametrize(
    ("change", "said"),
    [
        ({"boxes": {"x": {"kind": "fierwall"}}}, "did you mean 'firewall'"),
        ({"boxes": {"x": {"kind": "firewall", "on": ["edge", "core"]}}}, "on the same link"),
        ({"boxes": {"x": {"kind": "firewall", "on": ["core", "far"]}}}, "which is not a link"),
        ({"boxes": {"h1": {"kind": "firewall", "on": ["edge", "core"]}}}, "is used twice"),
        ({"boxes": {"x": {"kind": "nat", "on": ["edge", "spare"]}}}, "lacks the field address"),
        ({"boxes": {"x": {"kind": "cache", "on": [], "size": -1}}}, "the size of x"),
        (
            {"boxes": {"x": {"kind": "balancer", "on": ["h2", "core"], "servers": ["h2", "h3"]}}},
            "x forwards requests for h2 back to h2",
        ),
        ({"groups": {"h1": []}}, "has the name of a host"),
        ({"policy": {"isolated": []}}, "did you mean 'isolate'"),
        ({"policy": {"isolate": [["outside", "publik"]]}}, "did you mean 'public'"),
        ({"policy": {"isolate": [["outside", "public"]]}}, "must reach h2 .* and must not"),
        ({"policy": {"flow-isolate": [["outside", "public"]]}}, "must not .flow-isolate outside"),
        ({"policy": {"reach": [["*", "*"]], "isolate": [["*", "*"]]}}, "h1 must reach h2"),
        ({"policy": {"traverse": [["outside", "public", "fw9"]]}}, "unknown box 'fw9'"),
    ],
)
def test_what_is_wrong_with_a_file_is_named(
    change: dict[str, Any], said: str, tmp_path: Path
) -> None:
    path = tmp_path / "net.json"
    path.write_text(json.dumps(changed(change)))
    with pytest.raises(TargetError) as raised:
        find_plan(str(path))
    assert re.search(said, str(raised.value)), str(raised.value)


def replaced(file: Any, value: Any) -> Iterator[Any]:
    """The file with that value in the place of each part of it."""
    yield value
    for at in (
        file if isinstance(file, dict) else range(len(file)) if isinstance(file, list) else ()
    ):
        for part in replaced(file[at], value):
            whole = file.copy()
            whole[at] = part
            yield whole


@pytest.mark.parametrize("value", [None, -1, "h1", [], [[]], {"a": 1}], ids=repr)
def test_whatever_is_in_a_file_is_read_or_named(value: object) -> None:
    refused = 0
    for name in ("lab", "shop"):
        for file in replaced(json.loads(json.dumps(scenario(name, ""))), value):
            try:
                read_plan("net.json", file)
            except TargetError:
                refused += 1
    assert refused > 50


def decision_error(tmp_path: Path, text: str) -> str:
    path = tmp_path / "net.json"
    path.write_text(text)
    with pytest.raises(TargetError) as raised:
        decided(topology=str(path))
    return raised.value.what


def test_a_name_that_is_there_twice_is_refused(tmp_path: Path) -> None:
    """A reader of JSON would keep the last one and say nothing."""
    text = '{"hosts": {"h1": "s1", "h1": "s2"}, "links": [["s1", "s2"]]}'
    assert decision_error(tmp_path, text) == "'h1' is listed twice"


def test_a_network_without_a_policy_is_not_called_safe(tmp_path: Path) -> None:
    text = '{"hosts": {"h1": "s1", "h2": "s2"}, "links": [["s1", "s2"]]}'
    assert (
        decision_error(tmp_path, text) == "the network has no policy, so there is nothing to decide"
    )


def test_balancers_that_hand_questions_to_each_other_are_named(tmp_path: Path) -> None:
    file = {
        "hosts": {"a": "s1", "w1": "s1", "w2": "s2"},
        "links": [["s1", "s2"]],
        "boxes": {
            "b1": {"kind": "balancer", "on": ["w1", "s1"], "servers": ["w2"]},
            "b2": {"kind": "balancer", "on": ["w2", "s2"], "servers": ["w1"]},
        },
        "policy": {"isolate": [["a", "w1"]]},
    }
    said = decision_error(tmp_path, json.dumps(file))
    assert said == "middleboxes forward packets in a loop: b1, b2"


def test_the_target_sdn_does_not_pass_over_boxes(tmp_path: Path) -> None:
    from demi.targets.sdn.network.topology import find_topology

    path = tmp_path / "net.json"
    path.write_text(json.dumps(scenario("office:4", "")))
    with pytest.raises(TargetError, match="the target `boxes`"):
        find_topology(str(path))
