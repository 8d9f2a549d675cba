"""A relay's kill becomes a step that names the two changes between which it has come."""

from dataclasses import replace

from demi.engine.clusters import scenarios
from demi.export.scenario import write_scenario
from demi.faults.clusters.points import PAIR_SEPARATOR, AtDiskCall
from tests.minimizer.test_shrink import make_list, make_trace


def test_a_kill_that_has_come_is_printed_with_its_pair_and_another_is_left_out(monkeypatch):
    came, idle = (replace(AtDiskCall("*").at(node), nth=1, group=node) for node in ("n1", "n2"))
    steps = make_list([came, idle])
    steps = replace(steps, steps=tuple(replace(one, group=one.external.id) for one in steps.steps))
    pairs = {came.id: f"create log.new{PAIR_SEPARATOR}write log.new", idle.id: ""}
    monkeypatch.setattr(scenarios, "list_relay_points", lambda entries: pairs)
    source = write_scenario(scenarios._with_aimed_kills(steps, make_trace(["n1> "])), 1.0)
    (kill,) = (line for line in source.splitlines() if "kill_between" in line)
    assert kill.endswith('"create log.new", "write log.new")')
