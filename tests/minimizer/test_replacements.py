"""Long faults take the place of storms, and a list of faults repeats its run up to its first edit."""

from dataclasses import replace

from demi.core.clusters.triggers import After
from demi.faults import kinds
from demi.faults.clusters.run_recorder import Injection
from demi.minimizer.clusters.replacements import has_replacement, list_replacements
from demi.minimizer.clusters.shrink import roll
from demi.minimizer.clusters.source import Source
from demi.scheduler.clusters.instructions import Inject
from demi.scheduler.strategies.long_faults import LongFault
from tests.minimizer.test_shrink import make_list

PAUSES = {
    node: [LongFault("pause", (kinds.PAUSE.at(node),), (kinds.RESUME.at(node),))]
    for node in ("n1", "n2")
}


def crash(node, group):
    return [kinds.CRASH.at(node, group=group), kinds.RESTART.at(node, group=group)]


def isolate(group):
    links = ("n1", "n2"), ("n1", "n3")
    return [kind.at(*link, group=group) for kind in (kinds.CUT, kinds.HEAL) for link in links]


def describe(run):
    return [(step.external.stem.removeprefix("ext:"), step.seconds) for step in run.injections]


def list_edited(run, declared=PAUSES):
    return [describe(edit.steps) for edit in list_replacements(run, declared, 0.0)]


def test_a_stretch_of_faults_becomes_one_that_lasts_as_long():
    run = make_list([*isolate("first"), *crash("n2", "second")])
    held = [("pause(n1)", 1), ("resume(n1)", 4), ("crash(n2)", 5), ("restart(n2)", 6)]
    assert held in list_edited(run)


def test_a_whole_storm_becomes_one_fault_on_the_leader_or_two_on_any_servers():
    edited = list_edited(make_list([*isolate("first"), *isolate("second")]))
    first = [("pause(n1)", 1), ("resume(n1)", 9)]
    assert first in edited
    for node in PAUSES:
        assert [*first, (f"pause({node})", 11), (f"resume({node})", 19)] in edited


def test_repeats_of_a_fault_are_joined_into_one():
    run = make_list([*crash("n1", "first"), *crash("n1", "second")])
    (edit,) = list_replacements(run, {}, 0.0)
    assert describe(edit.steps) == [("crash(n1)", 1), ("restart(n1)", 4)]
    assert {step.external.group for step in edit.steps.injections} == {"first"}
    assert not has_replacement(edit.steps)


def test_no_fault_is_replaced_by_one_that_is_no_smaller():
    assert not list_edited(make_list(crash("n1", "only")))


def test_a_list_of_faults_repeats_its_run_exactly_up_to_its_first_edit():
    faults = [*crash("n1", "first"), *crash("n2", "second"), *crash("n3", "third")]
    run = replace(make_list(faults), has_steady_clients=True)
    injections = {
        step.position: Injection(step.external, After(step.seconds, 7)) for step in run.injections
    }
    source = Source(None, run, After(1, 7), injections)

    def split(steps):
        orders, rest = source.split(steps)
        exact = [order.external for order in orders if isinstance(order, Inject)]
        return exact, [step.external for step in rest.injections]

    assert split(run) == (faults, [])
    assert split(run.without(["second"])) == (faults[:2], faults[4:])
    assert split(roll(run, 1)) == ([], faults)
    assert split(replace(run, has_steady_clients=False)) == ([], faults)
