"""Nodes that speak Maelstrom: the planted bugs of our node are found, and its careful form is clean."""

from __future__ import annotations

import json

import pytest

from demi.core.target import configure
from demi.fuzzer.plan import FuzzPlan
from demi.fuzzer.run import one_run
from demi.interpose.processes.launch import missing
from demi.interpose.processes.maelstrom import first_lines
from demi.scheduler.execute import Subject
from demi.targets.maelstrom import target


@pytest.mark.sweep_after(1)
@pytest.mark.slow
@pytest.mark.parametrize(
    ("workload", "finds"),
    [
        ("broadcast", "everybody_knows"),
        pytest.param("lin-kv", "Linearizability/register", marks=pytest.mark.slow),
    ],
)
def test_a_careless_node_is_found_and_a_careful_one_is_not(workload: str, finds: str) -> None:
    if missing()[0]:
        pytest.skip(missing()[0])
    for command in ("node.py", "node.py careful"):
        config = configure(target, "", {"workload": workload, "command": command})
        subject = Subject(target, config)
        try:
            profile = target.profile(config)
            plan = FuzzPlan(profile, "deviate", seed=1, steps=profile.steps)
            runs = 1 if "careful" in command else 25
            outcomes = (one_run(subject, plan, number) for number in range(runs))
            violation = next((run.violation for run in outcomes if run.violation), None)
        finally:
            subject.world.close()
        assert (violation.fingerprint if violation else "") == (
            "" if "careful" in command else finds
        )


def test_nodes_are_told_the_neighbours_that_maelstrom_gives_them() -> None:
    said = first_lines("n2", ["n1", "n2", "n3", "c1"], True).splitlines()
    init, topology = [json.loads(line)["body"] for line in said]
    assert (init["type"], init["node_ids"]) == ("init", ["n1", "n2", "n3"])
    assert topology["topology"] == {"n1": ["n3", "n2"], "n2": ["n1"], "n3": ["n1"]}
    assert len(first_lines("n2", ["n1", "n2"], False).splitlines()) == 1
    assert first_lines("c1", ["n1", "c1"], True) == b""
