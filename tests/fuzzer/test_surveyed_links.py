"""A search of real programs learns from its survey which links they use."""

import pytest

import demi
from demi.fuzzer import plan as plans
from demi.fuzzer.survey import prepare_run
from demi.fuzzer.traffic import ALL_LINKS_INTERVAL, is_link_fault
from demi.scheduler.execute import Subject

SENDS = "import socket, time\nwhile True:\n socket.socket(type=2).sendto(b'x', ('{b}', 7))\n time.sleep(1)"


@pytest.mark.slow
@pytest.mark.needs("ptrace")
def test_most_cuts_hit_a_used_link_without_any_further_run(monkeypatch):
    monkeypatch.setattr(plans, "links_of", lambda _: pytest.fail("scouts were sent"))
    nodes = {"a": ["python3", "-S", "-c", SENDS], "b": "sleep 1000", "c": "sleep 1000"}
    target = demi.processes("links", nodes, faults=["cut"], steps=60).target
    cut = {True: set(), False: set()}
    with Subject(target, dict(target.defaults)) as subject:
        plan = plans.make_plan(target, subject.config, (), "", 3, 0)
        for number in range(80):
            items = prepare_run(subject, plan, number)[0].program.items
            links = {frozenset(item.nodes) for item in items if is_link_fault(item)}
            cut[number % ALL_LINKS_INTERVAL == 0] |= links
    assert cut[False] == {frozenset("ab")} and len(cut[True]) > 1
