"""Histories whose verdict depends on times, locks, final reads or failed writes, with correct twins."""

from __future__ import annotations

import json
import shlex

import pytest

from .conftest import Demi, Done


def check(demi: Demi, events: list[dict[str, object]], *options: str) -> Done:
    name = demi.write("h.jsonl", "\n".join(map(json.dumps, events)))
    return demi.here("check-history", name, *options)


def call(
    process: object, f: str, value: object = None, *times: object, **fields: object
) -> list[dict[str, object]]:
    """Return the two events of an operation. The `fields` are those of its completion."""
    argument = None if f == "read" else value
    events = [
        {"process": process, "type": "invoke", "f": f, "value": argument},
        {"process": process, "type": "ok", "f": f, "value": value, **fields},
    ]
    for event, time in zip(events, times, strict=False):
        event["time"] = time
    return events


def join_lines(done: Done) -> str:
    return " ".join(done.text.split())


STALE = call("b", "read", None, 30, 40) + call("a", "write", 1, 10, 20)
CORRECT = (
    call("a", "write", 1, 10, 20) + call("a", "write", 2, 50, 60) + call("b", "read", 1, 30, 40)
)


@pytest.mark.parametrize(("events", "codes"), [(STALE, [1, 0]), (CORRECT, [0, 1])])
def test_joined_logs_get_a_verdict_only_for_a_chosen_order(
    demi: Demi, events: list[dict[str, object]], codes: list[int]
) -> None:
    done = check(demi, events, "--initial", "null")
    assert done.code == 5
    assert all("--initial null" in command for command in done.next)
    assert [demi.here(*shlex.split(command)[1:]).code for command in done.next] == codes


def test_only_an_index_without_repetitions_settles_the_order(demi: Demi) -> None:
    done = check(demi, [{**event, "index": index} for index, event in enumerate(STALE)])
    assert done.code == 0
    assert "the time goes back at line 3" in done.out
    assert (
        check(demi, [{**event, "index": index % 2} for index, event in enumerate(STALE)]).code == 5
    )
    assert check(demi, [{**event, "index": event["time"]} for event in STALE]).code == 1


def test_no_verdict_on_times_is_silent_about_clocks(demi: Demi) -> None:
    write = call("a", "write", 1, 110, 120)
    read = call("b", "read", 2, 30, 40)
    for events in (write + read, read + write):
        assert "one clock" in join_lines(check(demi, events, "--initial", "null"))


def test_times_may_be_timestamps_or_missing_or_set_back(demi: Demi) -> None:
    stamped = [{**event, "time": f"2026-01-01T00:00:{event['time']}Z"} for event in STALE]
    assert check(demi, stamped, "--order", "time").code == 1
    read = call("b", "read", None, 30, 40)
    for times, code in (((10,), 0), ((10, 5), 1), ((10, 30), 0)):
        assert check(demi, read + call("a", "write", 1, *times), "--order", "time").code == code
    assert check(demi, call("a", "read"), "--order", "time").code == 2
    assert check(demi, STALE, "--order", "clock").code == 2


@pytest.mark.parametrize("level", ["serializable", "snapshot-isolation"])
def test_a_fractured_read_is_a_cycle(demi: Demi, level: str) -> None:
    writes = [event for n in (1, 2) for event in call(n, "txn", [["w", "x", n], ["w", "y", n]])]
    fractured = writes + call(3, "txn", [["r", "x", 1], ["r", "y", 2]])
    done = check(demi, fractured, "--level", level)
    assert done.code == 1
    assert "T1 < T2 T3 read T1's value of x, but T2's 2 in y, which both wrote." in join_lines(done)
    assert "lines 1, 3, 5" in join_lines(done)
    assert check(demi, fractured, "--level", "read-committed").code == 0
    assert (
        check(demi, writes + call(3, "txn", [["r", "x", 1], ["r", "y", 1]]), "--level", level).code
        == 0
    )


def test_read_uncommitted_allows_an_aborted_read_but_no_write_cycle(demi: Demi) -> None:
    aborted = call(1, "txn", [["w", "x", 1]], type="fail") + call(2, "txn", [["r", "x", 1]])
    assert check(demi, aborted, "--level", "read-uncommitted").code == 0
    assert check(demi, aborted, "--level", "read-committed").code == 1
    cycle = [
        event for n in (1, 2) for event in call(n, "txn", [["append", key, n] for key in "xy"])
    ]
    cycle += call(3, "txn", [["r", "x", [1, 2]], ["r", "y", [2, 1]]])
    assert check(demi, cycle, "--level", "read-uncommitted").code == 1


def test_a_read_of_a_failed_write_is_reported_at_its_lines(demi: Demi) -> None:
    text = """[{:process 0, :type :invoke, :f :write, :value 7} #_ {:process 9}
     {:process 0, :type :fail, :f :write, :value 7}
     {:process 1, :type :invoke, :f :read, :value nil}
     {:process 1, :type :ok, :f :read, :value 7}]"""
    done = demi.here("check-history", demi.write("h.edn", text))
    assert done.code == 1
    assert "line 4 reads the value of the write that failed in line 2" in join_lines(done)
    assert "0: write(7) failed" in done.out
    assert demi.here("check-history", demi.write("h.edn", text.replace(":fail", ":info"))).code == 0
    assert demi.here("check-history", demi.write("h.edn", text.replace("7", "0"))).code == 5


def test_a_lock_has_one_holder(demi: Demi) -> None:
    first = call(0, "acquire")
    done = check(demi, first + call(1, "acquire"))
    assert done.code == 1
    assert "the lock has two holders" in done.out
    for outcome, code in (("ok", 0), ("info", 0), ("fail", 1)):
        assert (
            check(demi, first + call(0, "release", type=outcome) + call(1, "acquire")).code == code
        )
    assert check(demi, [*first, call(1, "acquire")[0], call(1, "acquire", False)[1]]).code == 0
    assert check(demi, call(0, "acquire", "a") + call(1, "acquire", "b")).code == 2


SENT = call(0, "broadcast", "a")


@pytest.mark.parametrize(
    ("events", "code"),
    [
        (SENT + call(1, "read", []) + call(1, "read", ["a"], final=True), 0),
        (SENT + call(1, "read", []) + call(1, "read", ["a"]), 0),
        (SENT + call(1, "read", [], final=True) + call(2, "read", ["a"], final=True), 1),
        (SENT + call(1, "read", []) + call(2, "read", ["a"]), 5),
        (SENT + call(1, "read", ["a"]) + call(2, "read", []), 1),
        (SENT + call(1, "read", ["b"]) + call(1, "read", ["a"]), 1),
        (SENT + call(0, "broadcast", "b", type="fail") + call(1, "read", ["a", "b"]), 1),
        (SENT + call(0, "broadcast", "a", type="fail") + call(1, "read", ["a"]), 0),
        (SENT + call(0, "broadcast", "b", type="info") + call(1, "read", ["a"]), 0),
        (
            SENT
            + call(0, "broadcast", "b", type="info")
            + call(1, "read", ["a", "b"])
            + call(1, "read", ["a"]),
            1,
        ),
        (call(1, "read", []) + SENT, 5),
        (call(1, "read", [], final=True) + SENT, 5),
        (call(0, "broadcast", "a", type="fail") + call(1, "read", []), 5),
        (SENT + call(1, "read", 3), 2),
    ],
)
def test_the_final_reads_of_broadcasts_have_every_value(
    demi: Demi, events: list[dict[str, object]], code: int
) -> None:
    assert check(demi, events).code == code


def test_a_stale_set_is_offered_the_model_that_allows_it(demi: Demi) -> None:
    done = check(demi, call(0, "add", 1) + call(1, "read", []) + call(1, "read", [1]))
    assert done.code == 1
    assert demi.here(*shlex.split(done.next[0])[1:]).code == 0


@pytest.mark.parametrize(
    ("change", "code"),
    [
        ({}, 1),
        ({"Output": {"Value": "1"}}, 0),
        ({"Call": 20}, 0),
        ({"Output": {"Value": "", "Unknown": True}}, 5),
        ({"Output": {"Value": "", "Err": "timeout"}}, 2),
        ({"Input": {"Op": 0, "Key": "x"}}, 2),
        ({"Return": 5}, 2),
        ({"Error": "timeout"}, 2),
    ],
)
def test_porcupines_operations_are_ordered_by_their_times(
    demi: Demi, change: dict[str, object], code: int
) -> None:
    put = {"Input": {"Op": "put", "Key": "x", "Value": "1"}, "Call": 10, "Return": 20}
    get = {"Input": {"Op": "get", "Key": "x"}, "Call": 30, "Output": {"Value": ""}, "Return": 40}
    assert check(demi, [get | change, put]).code == code


WRITE_1 = "write", 1, {}


@pytest.mark.parametrize(
    ("calls", "code"),
    [
        ([WRITE_1, ("cas", [5, 2], False), ("read", None, 1)], 0),
        ([WRITE_1, ("cas", [5, 2], {"Value": False}), ("read", None, 2)], 1),
        ([WRITE_1, ("cas", [1, 2], False), ("read", None, 1)], 1),
        ([WRITE_1, ("write", 3, {"Unknown": True}), ("cas", [1, 2], False)], 0),
        ([WRITE_1, ("cas", [1, 2], {"Value": True}), ("read", None, 2)], 0),
        ([("acquire", None, True), ("acquire", None, False), ("release", None, {})], 0),
        ([("acquire", None, True), ("acquire", None, True)], 1),
        ([("acquire", None, True), ("release", None, False), ("acquire", None, True)], 1),
        ([WRITE_1, ("cas", [1, 2], 1)], 2),
        ([("write", 1, "timeout"), ("read", None, 1)], 2),
        ([("enqueue", 1, False), ("dequeue", None, 1)], 2),
        ([("put", "a", {"Value": ""}), ("get", None, "a")], 0),
    ],
)
def test_porcupines_results_are_applied_or_refused(demi: Demi, calls, code: int) -> None:
    operations = [
        {"Input": {"Op": name, "Value": value}, "Call": 2 * at, "Output": out, "Return": 2 * at + 1}
        for at, (name, value, out) in enumerate(calls)
    ]
    assert check(demi, operations).code == code


@pytest.mark.parametrize(("reads", "code"), [(1, 5), (2, 0)])
def test_a_bank_needs_two_reads_to_compare(demi: Demi, reads: int, code: int) -> None:
    transfer = {"process": 0, "f": "transfer", "value": {"from": 0, "to": 1, "amount": 5}}
    read = {"process": 0, "f": "read", "value": {"0": 45, "1": 55}}
    events = [
        one | {"type": kind} for one in (transfer, *[read] * reads) for kind in ("invoke", "ok")
    ]
    assert check(demi, events).code == code


def test_operations_without_a_process_must_not_overlap(demi: Demi) -> None:
    events = call(None, "write", 1) + call(None, "read", 1)
    assert check(demi, events).code == 0
    assert check(demi, events[::2] + events[1::2]).code == 2
