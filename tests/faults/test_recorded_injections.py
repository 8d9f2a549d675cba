"""The injections of a run, who leads in it, and the edits of its steps."""

from collections import Counter

import pytest

import demi
from demi.core.clusters.triggers import After, AtEvent
from demi.core.service_lines import OTHER_WORKER
from demi.faults.clusters.leader_changes import find_leaders
from demi.faults.clusters.point_remarks import OVER
from demi.faults.clusters.recorded_injections import read_injections
from demi.faults.clusters.roles import Message, Roles
from demi.history.clusters.reader import read_steps
from demi.history.clusters.steps import RoleStep, WaitStep
from demi.scheduler.clusters.roles import find_renamings
from demi.scheduler.clusters.variations import vary, with_other_faults
from demi.scheduler.strategies.long_faults import LongFault
from demi.trace.model import Entry, RunHeader, Trace

SERVERS = "n1", "n2", "n3"
NODES = *SERVERS, "client"


def tick(node, seconds, *lines):
    return Entry(f"{node}!clock#1", log=lines, extra={"time": seconds})


def write(server, hub, seconds):
    links = [f"{server}>{hub}"] if server != hub else []
    links += [link for one in SERVERS if one != hub for link in (f"{hub}>{one}", f"{one}>{hub}")]
    return [
        tick("client", seconds, f"{server} add(1) begins"),
        *(Entry(f"{link}:chunk#1") for link in links),
        Entry(f"{server}>client:chunk#1", log=(f"{server} add(1) ok",)),
    ]


def writes(hub, start):
    """Return a write through each server. Without a hub, each passes its own on."""
    return [entry for at, one in enumerate(SERVERS) for entry in write(one, hub or one, start + at)]


def leaders(entries):
    return [change.leader and change.leader.node for change in find_leaders(entries, NODES)]


def test_the_server_that_relays_the_writes_leads_whatever_else_is_sent():
    gossip = [Entry("n1>n3:gossip#1")] * 500
    crash = Entry("ext:crash(n2)#1"), Entry("ext:restart(n2)#1")
    assert leaders([*writes("n2", 1), *gossip, *crash, *writes("n3", 9)]) == ["n2", None, "n3"]


def test_the_server_that_answers_all_clients_is_aimed_at_before_the_elected_one():
    def answered_by(responder, start):
        return [
            Entry(f"{responder}>client:chunk#1", log=(f"{own} add(1) ok",), extra={"time": start})
            for own in SERVERS
        ]

    entries = [tick("n1", 0, "became leader"), *answered_by("n2", 1), Entry("ext:crash(n2)#1")]
    entries += [Entry("ext:restart(n2)#1"), *answered_by("n3", 9), *writes("", 20)]
    assert [change.used for change in find_leaders(entries, NODES)] == ["", "n2", "", "n3", ""]
    crash, _ = (one.injection for one in read_injections(entries, NODES).values())
    assert (crash.roles.rank()[:2], crash.leader) == (["n2", "n1"], "n2")
    seen = Roles("n3", Counter(), "n2")
    assert find_renamings([SERVERS], crash.roles, seen, {}) == [
        {"n1": "n2", "n2": "n3", "n3": "n1"}
    ]


def test_a_cluster_without_a_leader_gets_none():
    assert leaders([*writes("", 1), *writes("", 5)]) == []


def test_a_few_writes_with_one_hub_make_no_leader_among_equals():
    assert (
        leaders(
            [*writes("", 1), *writes("", 11), *writes("", 21), *writes("", 31), *writes("n2", 41)]
        )
        == []
    )


def test_the_server_between_the_ends_of_a_cut_does_not_replace_one_that_says_it_leads():
    healthy = [tick("n1", 0, "became leader at term 2"), *writes("n1", 1)]
    assert leaders([*healthy, Entry("ext:cut(n1,n2)#1"), *writes("n3", 9)]) == ["n1"]


def test_a_claim_that_the_writes_contradict_is_no_longer_believed():
    claim = "[INF] became metadata leader"
    assert leaders([tick("n1", 1, claim), *writes("n2", 2), tick("n3", 9, claim)]) == ["n1", "n2"]


def test_the_leader_decides_a_renaming_even_against_the_traffic():
    def led_by(leader):
        return Counter({Message(leader, other, "beat"): 10 for other in "abc" if other != leader})

    by_traffic = find_renamings(["abc"], Roles("", led_by("a")), Roles("", led_by("c")), {})
    assert [names["a"] for names in by_traffic] == ["c", "c"] and by_traffic[0]["b"] == "b"
    by_leader = find_renamings(["abc"], Roles("a", led_by("a")), Roles("b", led_by("c")), {})
    assert {names["a"] for names in by_leader} == {"b"}


@pytest.fixture
def steps():
    entries = [
        *writes("n2", 1),
        Entry("ext:crash(n2)#1", group="first"),
        tick("n1", 7, "term 5 has begun"),
        *(tick("n1", 7.5, "heartbeat 1") for _ in range(9)),
        tick("n1", 8),
        Entry("ext:restart(n2)#1", group="first"),
        tick("n1", 12),
        Entry("ext:cut(n1,n3)#1", group="second"),
        tick("n1", 13),
    ]
    return read_steps(Trace(RunHeader("store", {}, NODES), tuple(entries)))


def test_an_injection_knows_its_leader_and_the_rare_event_before_it(steps):
    crash, restart, cut = steps.injections
    assert (crash.leader, crash.guessed_trigger) == ("n2", AtEvent("chunk", ("n3", "client")))
    assert restart.guessed_trigger == AtEvent("term  has begun", (), After(1.0))
    assert (cut.seconds, cut.guessed_trigger) == (12.0, None)
    assert [step.roles is not None for step in steps.injections] == [True, False, True]


def test_a_list_that_ends_during_a_fault_gets_its_repair(steps):
    *own, repair = steps.with_repairs(18).injections
    assert own == steps.injections
    assert (repair.external.id, repair.seconds, repair.group) == ("ext:heal(n1,n3)#1", 18, "second")


def test_variations_differ_and_some_hold_a_fault_for_long(steps):
    variations = [vary(steps, number, Roles("", Counter())) for number in range(30)]
    assert len({*map(repr, variations)}) == 30
    outages = [one.injections[1].seconds - one.injections[0].seconds for one in variations]
    assert sum(seconds > 20 for seconds in outages) == 4 and 120 < max(outages) < 131
    lines = [
        step
        for variation in variations
        for step in variation.steps
        if isinstance(step, WaitStep) and step.event and not step.event.link
    ]
    assert 15 < len(lines) < 30


def test_the_cluster_recovers_before_a_fault_that_has_met_it_calm(steps):
    varied = vary(steps, 1, Roles("", Counter())).steps
    assert [step.awaits_recovery for step in varied if isinstance(step, RoleStep)] == [False, True]


def test_another_fault_takes_the_place_of_the_recorded_one(steps):
    crash = LongFault("crash", (demi.crash("n2"),), (demi.restart("n2"),))
    pause = LongFault("pause", (demi.pause("n2"),), (demi.resume("n2"),))
    ((name, other),) = with_other_faults(steps, {"n2": [crash, pause]})
    begin, end, cut = other.injections
    assert (name, begin.external.id, end.external.id) == (
        "pause",
        "ext:pause(n2)#1",
        "ext:resume(n2)#1",
    )
    assert (end.seconds - begin.seconds, cut.seconds - end.seconds) == (12, 4)


def test_a_power_loss_takes_the_place_of_a_crash_in_the_middle_of_a_list():
    events = "cut(n1,n3)", "heal(n1,n3)", "crash(n2)", "restart(n2)", "pause(n1)", "resume(n1)"
    entries = [*writes("n2", 1)]
    for index, event in enumerate(events):
        entries += tick("n3", 2 + index), Entry(f"ext:{event}#1", group=f"fault{index // 2}")
    steps = read_steps(Trace(RunHeader("store", {}, NODES), tuple(entries)))
    crash = LongFault("crash", (demi.crash("n2"),), (demi.restart("n2"),))
    loss = LongFault("power_loss", (demi.power_loss("n2"),), (demi.restart("n2"),))
    assert not [*with_other_faults(steps, {"n2": [crash]})]
    ((name, other),) = with_other_faults(steps, {"n2": [crash, loss]})
    assert (name, other.injections[2].external.id) == ("power_loss", "ext:power_loss(n2)#1")
    assert [step.seconds for step in other.steps] == [step.seconds for step in steps.steps]


def test_a_line_that_announces_an_election_is_not_awaited_after_it():
    entries = [*writes("n2", 1), tick("n2", 2, "became leader in term 1")]
    entries += Entry("ext:cut(n1,n2)#1", group="cut"), tick("n1", 4, "became leader in term 2")
    entries += Entry("ext:heal(n1,n2)#1", group="cut"), tick("n1", 5)
    steps = read_steps(Trace(RunHeader("store", {}, NODES), tuple(entries)))
    (wait,) = (step for step in steps.steps if isinstance(step, WaitStep) and step.seconds == 4)
    assert (wait.leader, wait.event) == ("n1", None)


def test_responses_that_arrive_after_a_crash_give_the_stopped_server_no_role():
    answer = [Entry("n2>client:chunk#1", log=(f"{own} add(1) ok",)) for own in SERVERS]
    entries = [*writes("n2", 1), tick("client", 5, *(f"{own} add(1) begins" for own in SERVERS))]
    entries += [Entry("n2>n1:chunk#1"), Entry("n2>n3:chunk#1"), Entry("ext:crash(n2)#1"), *answer]
    last = find_leaders(entries, NODES)[-1]
    assert (last.leader, last.used) == (None, "")
    assert leaders([*entries, Entry("ext:restart(n2)#1"), *writes("n2", 9)]) == ["n2", None, "n2"]


@pytest.mark.parametrize("remark", [f"{OTHER_WORKER}: process 7", f"{OVER}n1 serves again"])
def test_a_fault_waits_for_a_line_of_a_server_and_not_for_a_remark_of_demi(remark):
    entries = [Entry("ext:pause(n2)#1"), tick("n1", 1, "compacting"), tick("n1", 2, remark)]
    _, crash = read_injections([*entries, Entry("ext:crash(n1)#1")], NODES).values()
    assert crash.last_line.kind == "compacting"
