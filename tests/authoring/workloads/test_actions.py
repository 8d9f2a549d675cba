"""The declaration of actions, and what members, removals and a failover mean to the checkers."""

import pytest

import demi
from demi.authoring.workloads.kinds import KINDS
from demi.core.clusters.checks import list_workload_checks
from demi.core.clusters.guarantees import MAJORITY
from demi.core.invariant import FAILOVER
from demi.core.target import ASSUMES_FAILOVER
from demi.faults.in_force import faults_after, find_sole_victim
from demi.history.workloads.checker import Promises

FAULT = "fault"
WELL = [f"{one} {call}" for one in "abc" for call in ("add(1) ok", 'read() ok: "1"')]


def ledger(*lines, **promises):
    made = KINDS["set"].check(("a", "b", "c"), Promises(**promises))
    for line in lines:
        if line == FAULT:
            made.note_fault()
            continue
        call, has_call, status = line.partition(") ")
        if has_call and line.partition(" ")[0] not in made.pending and "begins" not in status:
            made.add_line(f"{call}) begins")
        made.add_line(line)
    return made


def change(**servers):
    return demi.Action("true", **servers)


@pytest.mark.parametrize(
    ("options", "cause"),
    [
        ({"admin": ["true"]}, "admin="),
        ({"admin": {"read": "true"}}, "cannot be called 'read'"),
        ({"admin": {"step down": "true"}}, "cannot be called"),
        ({"admin": {"go": lambda leader: None}}, "leader"),
        ({"admin": {"go": None}}, "go is None"),
        ({"admin": {"go": change(timeout=0)}}, "timeout=0"),
        ({"admin": {"go": change(removes="n9")}}, "'n9', which is not a server"),
        ({"admin": {"go": change(on=["client"])}}, "'client', which is not a server"),
        ({"admin": {"go": change(adds="n2")}}, "go can never be performed"),
        (
            {"admin": {"one": change(removes="n1"), "two": change(removes="n2")}},
            "one, then two would remove the last member",
        ),
        ({"spares": ["n3"]}, "'n3', which is not a server"),
        ({"spares": ["n2"]}, "no action adds the spare n2"),
        ({"spares": ["n1", "n2"]}, "every server"),
        ({"failover": "soon"}, "failover='soon'"),
    ],
)
def test_a_mistake_is_refused_with_its_cause(options, cause):
    with pytest.raises(demi.TargetError, match=cause):
        demi.replicated("store", {"n1": "cat", "n2": "cat"}, add="true", read="true", **options)


@pytest.mark.parametrize(
    ("options", "is_judged"),
    [
        ({}, True),
        ({"endpoints": ["n1", "n2"]}, False),
        ({"endpoints": ["n1", "n2"], "failover": 30}, True),
    ],
)
def test_a_cluster_with_a_coordinator_owes_a_failover_only_if_that_is_promised(options, is_judged):
    servers = dict.fromkeys(("n1", "n2", "n3"), "cat")
    target = demi.replicated("store", servers, add="true", read="true", **options).target
    checks = target.invariants({**target.defaults, ASSUMES_FAILOVER: "true"})
    assert (FAILOVER in {check.name for check in checks}) == is_judged
    rows = list_workload_checks(checks)[0].guarantees.rows
    (majority,) = (row for row in rows if row.name == MAJORITY)
    assert majority.obstacle == ("" if is_judged else "give failover=")


def test_a_target_that_lists_its_faults_gets_exactly_those():
    def names(**options):
        target = demi.replicated("store", {"n1": "cat"}, add="true", read="true", **options)
        return {choice.name for choice in target.target.profile({}).choices if choice.weight}

    assert names(faults=["crash"]) == {"crash"}
    assert "terminate" in names() and "empty_disk" not in names()


@pytest.mark.parametrize(
    ("standing", "owes"),
    [("is a spare", False), ("is being added", False), ("has been added", True)],
)
def test_a_spare_owes_service_once_it_has_been_added(standing, owes):
    made = ledger("c is a spare", *WELL[:4], f"c {standing}")
    assert made.find_unready() is None and bool([*made.list_unserved()]) == owes


def test_what_a_leaving_server_lacks_is_no_loss():
    lacking = *WELL, FAULT, 'c read() ok: ""'
    assert ledger(*lacking).find_loss()
    assert not ledger(*lacking, "c is being removed").find_loss()
    assert not ledger(*lacking, "c is being removed", 'c read() ok: ""').find_loss()


def refusals(seconds):
    """Return the lines of a round in which a and b leave the write to their leader."""
    return [
        line
        for server in "ab"
        for line in (
            f"{server} add(2) begins: {seconds}",
            f"{server} add(2) fails: Refused: not the leader",
            f'{server} read() ok: "1"',
        )
    ]


def led_by_c(*lines):
    start = "c add(1) ok", 'c read() ok: "1"', *refusals(0) * 3
    return ledger(*start, *lines)


def test_followers_are_not_blamed_while_their_leader_is_being_removed():
    changing = FAULT, "c is being removed", *refusals(1)
    assert led_by_c(*changing).find_outage().key == "change of members"
    assert "a does not serve add" in led_by_c(*changing, "c is a spare").find_outage().text


@pytest.mark.parametrize(
    ("standing", "victim", "is_late"),
    [
        ("is being removed", "spare", False),
        ("is being removed", "c", True),
        ("is a spare", "spare", True),
    ],
)
def test_a_leader_that_is_being_removed_may_serve_unless_it_is_away(standing, victim, is_late):
    made = led_by_c(f"c {standing}", FAULT, *refusals(1), *refusals(100))
    assert bool(made.find_late_failover(victim, 5)) == is_late


REMOVAL = "c is being removed", "c is a spare"


@pytest.mark.parametrize(
    ("changes", "is_owed"),
    [
        (REMOVAL, False),
        ((*REMOVAL, "c is being added", "c has been added", "c is a member"), True),
        (("c is a spare",), True),  # It has been a pair from the start.
    ],
)
def test_two_servers_that_a_removal_has_left_owe_no_failover(changes, is_owed):
    assert ledger(*WELL, *changes, FAULT).owes_failover("a") == is_owed


def test_the_final_reads_come_after_the_end_of_an_action():
    begun = *WELL, FAULT, "a! compact() begins", *WELL
    assert ledger(*begun).find_outage() and ledger(*begun, "a! compact() ok").find_outage()
    assert not ledger(*begun, "a! compact() ok", *WELL).find_outage()


@pytest.mark.parametrize(
    ("status", "values", "key"),
    [
        ("ok", "", None),
        ("ok", "1", "removed, then read"),
        ("unknown: timeout", "", None),
        ("unknown: timeout", "1", None),
        ("fails: Refused", "1", None),
        ("fails: Refused", "", "read, then lost"),
    ],
)
def test_what_a_removal_demands(status, values, key):
    reads = [f'{server} read() ok: "{values}"' for server in "abc"]
    loss = ledger(*WELL, f"a remove(1) {status}", FAULT, *reads).find_loss()
    assert (loss and loss.key) == key


@pytest.mark.parametrize("fresh_reads", [False, True])
def test_only_fresh_reads_must_see_a_removal_at_once(fresh_reads):
    made = ledger(*WELL, "a remove(1) ok", 'b read() ok: "1"', fresh_reads=fresh_reads)
    assert bool(made.anomaly) == fresh_reads and not made.find_loss()


def calls(server, status, *times):
    return [f"{server} add(2) {part}" for time in times for part in (f"begins: {time}", status)]


@pytest.mark.parametrize(
    ("lines", "is_late"),
    [
        (calls("b", "unknown", 10, 15.1), True),
        (calls("b", "unknown", 10, 14.9), False),
        (calls("a", "unknown", 10, 20), False),
        ([*calls("b", "unknown", 10), *calls("b", "ok", 12), *calls("b", "unknown", 20)], False),
        ([*calls("c", "unknown", 9), FAULT, *calls("b", "unknown", 10, 20)], False),
    ],
)
def test_a_failover_is_late_only_in_a_cluster_that_was_well(lines, is_late):
    assert bool(ledger(*WELL, FAULT, *lines).find_late_failover("a", 5)) == is_late


@pytest.mark.parametrize(
    ("events", "victim"),
    [
        ([demi.slow_disk("a")], "a"),
        ([demi.cut("a", "b"), demi.cut("b", "c", silent=True)], "b"),
        ([demi.cut("a", "b")], ""),
        ([demi.pause("a"), demi.crash("b")], ""),
        ([demi.admin("a", "compact")], ""),
        ([demi.slow_disk("a"), demi.terminate("a"), demi.restart("a")], ""),
    ],
)
def test_which_server_alone_has_a_fault(events, victim):
    faults = ()
    for event in events:
        faults = faults_after(faults, event, 0.0)
    assert find_sole_victim(faults, "abc") == victim
