"""The checkers of the workloads, on histories that are written as the client logs them."""

import json
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from demi.authoring.workloads.client.results import CommandOutput, to_values
from demi.authoring.workloads.kinds import KINDS
from demi.core.clusters.client_lines import format_ranges, from_ranges
from demi.history.workloads.checker import Promises
from demi.targets.maelstrom.ledgers import KeyValue

FAULT = "fault"


def ledger(kind, *steps, **promises):
    """Return the ledger after some steps. `a add(1) ok` stands for the beginning and the end of a call."""
    made = KINDS[kind].check(("a", "b"), Promises(**promises))
    for step in steps:
        if step == FAULT:
            made.last_fault = made.position
            continue
        call = step[: step.index(") ") + 1]
        if step.partition(" ")[0] not in made.pending and not step.endswith("begins"):
            made.add_line(f"{call} begins")
        made.add_line(step)
    return made


def read(server, values):
    return f'{server} read() ok: "{values}"'


@pytest.mark.parametrize(
    ("steps", "key"),
    [
        (["a add(1) ok", read("a", "1"), FAULT, read("a", ""), read("b", "")], "read, then lost"),
        (["a add(1) ok", FAULT, read("a", ""), read("b", "")], "never read"),
        (["a add(1) ok", FAULT, read("a", "1"), read("b", "")], "missing on a server"),
        (["a add(1) ok", read("b", ""), read("b", "")], "never read"),
        (["a add(1) ok", read("b", "")], None),
        (["a add(1) unknown: timeout", FAULT, read("a", ""), read("b", "")], None),
        (["a add(1) fails: refused", FAULT, read("a", "")], None),
        ([FAULT, "b read() begins", "a add(1) ok", FAULT, read("b", "")], None),
        (["a add(1) ok", FAULT, read("b", ""), read("b", "1")], None),
    ],
)
def test_the_class_of_a_loss(steps, key):
    checked = ledger("set", *steps)
    assert (getattr(checked.find_loss(), "key", None), checked.anomaly) == (key, None)


APPEND = 'a transact([["append", "k1", 1]]) ok: [["append", "k1", 1]]'
READ_NOTHING = 'b transact([["r", "k1", null]]) ok: [["r", "k1", []]]'


@pytest.mark.parametrize(
    ("kind", "steps", "promises", "key"),
    [
        ("set", [read("a", "7")], {}, "never written"),
        ("set", ["a add(1) fails: refused", read("a", "1")], {}, "refused, then read"),
        ("set", ["a add(1) unknown: timeout", read("a", ""), read("a", "1")], {}, None),
        ("set", ["a add(1) ok", read("b", "")], {"fresh_reads": True}, "stale read"),
        ("set", ["b read() begins", "a add(1) ok", read("b", "")], {"fresh_reads": True}, None),
        ("log", ["a append(1) ok", read("a", "1 1")], {"exactly_once": True}, "duplicate"),
        ("log", ["a append(1) ok", read("a", "1 1")], {}, None),
        (
            "log",
            ["a append(1) ok", "b append(2) ok", read("a", "1-2"), read("b", "2 1")],
            {},
            "order",
        ),
        ("log", ["a append(1) ok", "b append(2) ok", read("a", "1-2"), read("b", "2")], {}, None),
        (
            "queue",
            ["a enqueue(1) ok", *["a dequeue() ok: 1"] * 2],
            {"exactly_once": True},
            "duplicate",
        ),
        ("queue", ["a enqueue(1) ok", *["a dequeue() ok: 1"] * 2], {}, None),
        ("queue", ["a dequeue() ok: 5"], {}, "never written"),
        ("register", ['a write("k1", 1) ok', 'b read("k1") ok: null'], {}, "register"),
        ("register", ['a write("k1", 1) ok', 'b read("k2") ok: null'], {}, None),
        (
            "register",
            ['a write("k1", 1) unknown: x', 'a write("k1", 2) ok', 'b read("k1") ok: 1'],
            {},
            None,
        ),
        ("lock", ["a acquire() ok: true", "b acquire() ok: true"], {}, "two holders"),
        ("lock", ["a acquire() ok: true", "a release() begins", "b acquire() ok: true"], {}, None),
        ("lock", ["a acquire() unknown: timeout", "b acquire() ok: true"], {}, None),
        (
            "transactions",
            [APPEND, READ_NOTHING],
            {"level": "strict-serializable"},
            "G-single-realtime",
        ),
        ("transactions", [APPEND, READ_NOTHING], {}, None),
    ],
)
def test_an_anomaly(kind, steps, promises, key):
    assert getattr(ledger(kind, *steps, **promises).anomaly, "key", None) == key


def test_an_append_that_no_transaction_sees_is_a_loss():
    assert ledger("transactions", APPEND, FAULT, READ_NOTHING).find_loss().key == "never read"


def test_each_dequeue_with_an_unknown_outcome_excuses_one_missing_value():
    lost, empty = "a dequeue() unknown: timeout", "b dequeue() ok: null"
    assert ledger("queue", "a enqueue(1) ok", lost, empty).find_loss() is None
    doubt = ledger("queue", "a enqueue(1) ok", "a dequeue() begins", empty).find_loss()
    assert not doubt.nodes, "no server is blamed while that dequeue is in flight"
    assert ledger("queue", "a enqueue(1) ok", "a enqueue(2) ok", lost, empty).find_loss().nodes


def test_a_loss_is_not_named_after_the_value_that_a_failed_dequeue_has_probably_taken():
    lost, empty = "a dequeue() unknown: timeout", "b dequeue() ok: null"
    loss = on_three_servers("queue", "a enqueue(1) ok", lost, "a enqueue(2) ok", empty).find_loss()
    assert loss.text.startswith("2 was acknowledged")
    assert loss.rows[-1] == ("missing", "2 values", "failed dequeues may have taken any 1")


def test_a_value_that_a_failed_dequeue_may_have_taken_is_named_for_the_native_export():
    taken, empty = ["a enqueue(1) ok", "a dequeue() unknown: timeout"], ["a dequeue() ok: null"] * 2
    assert on_three_servers("queue", *taken, *empty).find_excused_loss().startswith("1 was never")
    assert not on_three_servers("queue", *taken, "a dequeue() ok: 1", *empty).find_excused_loss()


def test_every_server_must_serve_an_operation_that_began_after_the_last_fault():
    served = ["a add(1) ok", read("a", "1"), "b add(2) ok", read("b", "1-2")]
    assert ledger("set", *served).find_outage() is None
    late = [
        *served,
        "b read() begins",
        FAULT,
        "a add(3) ok",
        read("a", ""),
        read("b", ""),
        "b add(4) ok",
    ]
    assert ledger("set", *late).find_outage().nodes == ("b",)
    assert ledger("set", *late, read("b", "")).find_outage() is None


def test_a_lock_that_stays_taken_is_an_outage():
    refused = "a acquire() ok: false", "b acquire() ok: false"
    assert ledger("lock", "a acquire() ok: true", FAULT, *refused).find_outage().key == "stuck"


@given(st.lists(st.integers(-5, 20)))
def test_ranges_keep_the_values_and_their_order(values):
    assert from_ranges(format_ranges(to_values(values))) == values


@pytest.mark.parametrize("result", [[b"1", b"2"], {"2", "1"}, CommandOutput("1\n2"), ("1", 2)])
def test_values_may_come_back_as_text(result):
    assert format_ranges(to_values(result)) == "1-2"


@pytest.mark.parametrize("result", [None, "12", {"values": []}, ["ok"], True])
def test_other_results_are_malformed(result):
    with pytest.raises((TypeError, ValueError)):
        format_ranges(to_values(result))


def follower_start(reason):
    """Return a start in which only `a` takes writes, and `b` fails them for this reason."""
    refusals = [f"b add({value}) unknown: {reason}" for value in (2, 3, 4)]
    return ["a add(1) ok", *refusals, read("a", "1"), read("b", "1")]


@pytest.mark.parametrize(
    ("reason", "is_ready"),
    [
        ("Refused: no", True),
        ("OSError: not the leader", True),
        ("ConnectionRefusedError: no", False),
    ],
)
def test_a_store_is_ready_if_its_followers_leave_writes_to_the_leader(reason, is_ready):
    assert (ledger("set", *follower_start(reason)).find_unready() is None) == is_ready


@pytest.mark.parametrize(
    ("on_a", "on_b", "has_recovered"),
    [
        ("fails: Refused: no", "ok", True),
        ("fails: Refused: no", "fails: Refused: no", False),
        ("unknown: no response within 3 s", "ok", False),
    ],
)
def test_after_a_fault_some_leader_must_serve_and_the_others_answer(on_a, on_b, has_recovered):
    after = f"a add(5) {on_a}", f"b add(6) {on_b}", read("a", "1"), read("b", "1")
    made = ledger("set", *follower_start("Refused: no"), FAULT, *after)
    assert (made.find_outage() is None) == has_recovered


def test_a_server_that_has_taken_writes_at_the_start_must_take_them_again():
    start = *follower_start("Refused: starting"), "b add(5) ok"
    after = "a add(6) ok", "b add(7) fails: Refused: no", read("a", "1"), read("b", "1")
    assert ledger("set", *start, FAULT, *after).find_outage().nodes == ("b",)


def on_three_servers(kind, *steps):
    made = KINDS[kind].check(("a", "b", "c"), Promises())
    for step in steps:
        made.add_line(f"{step[: step.index(') ') + 1]} begins")
        made.add_line(step)
    return made


@pytest.mark.parametrize(
    ("reason", "is_follower"),
    [
        ("Refused: no", True),
        ("OSError: node is not the leader", True),
        ("NotPrimaryError: n2:27017", True),
        ("ReadOnlyError: You can't write against a read only replica.", True),
        ("ReadOnlySqlTransaction: cannot execute INSERT in a read-only transaction", True),
        ("RuntimeError: [Errno 30] Read-only file system: '/data/wal'", False),
        ("IntegrityError: duplicate value for the primary key", False),
        ("OSError: cannot connect to the leader", False),
        ("OSError: no leader (follower.py:3)", False),
    ],
)
def test_only_a_refusal_that_says_so_makes_a_follower(reason, is_follower):
    made = on_three_servers("set", *follower_start(reason), read("c", "1"), "c add(9) ok")
    assert made.find_followers() == [("b", "add")] * is_follower
    assert (made.find_unready() is None) == is_follower


@pytest.mark.parametrize(("value", "is_stale"), [(1, True), (2, False), (150, False)])
def test_a_register_is_still_checked_after_a_long_outage(value, is_stale):
    outage = [f'a write("k1", {number}) unknown: timeout' for number in range(100, 200)]
    writes = 'a write("k1", 1) ok', *outage, 'b write("k1", 2) ok'
    made = on_three_servers("register", *writes, f'c read("k1") ok: {value}')
    assert bool(made.anomaly) == is_stale


def test_zones_find_an_anomaly_at_the_same_line_as_the_search():
    verdicts = set()
    for seed in range(150):
        random, pending, values = Random(seed), {}, [None]
        zones, search = on_three_servers("register"), KeyValue("abc", Promises())
        while len(values) < 7 and not search.anomaly:
            client = random.choice("abc")
            if client in pending:
                call, status = pending.pop(client), random.choice(["ok"] * 6 + ["fails", "unknown"])
                is_read = "read" in call and status == "ok"
                line = f"{call} {status}: {json.dumps(random.choice(values[-2:]) if is_read else None)}"
            else:
                is_write = random.random() < 0.5
                values += [len(values)] * is_write
                operation = f'write("k1", {values[-1]})' if is_write else 'read("k1")'
                pending[client] = f"{client} {operation}"
                line = f"{pending[client]} begins"
            zones.add_line(line)
            search.add_line(line)
            assert bool(zones.anomaly) == bool(search.anomaly), seed
        verdicts.add(bool(search.anomaly))
    assert verdicts == {False, True}
