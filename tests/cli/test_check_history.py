"""`demi check-history` as its users meet it, and histories as an invariant of a target."""

from __future__ import annotations

import json
import random
from pathlib import Path
from types import SimpleNamespace

import pytest

from demi.cli.commands.check_history import check_history
from demi.console.session import plain_session
from demi.core.errors import DemiError

from .conftest import ROOT, Demi

GOOD = "0 :invoke :write 1\n1 :invoke :read nil\n1 :ok :read 1\n0 :ok :write 1\n"
STALE = GOOD + "1 :invoke :read nil\n1 :ok :read nil\n"


def test_what_holds_ends_with_0(demi: Demi) -> None:
    done = demi("check-history", demi.write("h.txt", GOOD))
    assert (done.code, done.out) == (
        0,
        "history   2 operations of h.txt, model register\n"
        "result    linearizable: 2 operations on 1 key\n",
    )


@pytest.mark.slow
def test_what_does_not_ends_with_1_and_the_smallest_failing_prefix(demi: Demi) -> None:
    done = demi("check-history", demi.write("h.txt", STALE + "1 :invoke :read nil\n"))
    assert done.code == 1
    assert done.out.splitlines()[1:] == [
        "VIOLATED  1: read() -> nothing; no order explains it: before it the value is 1",
        "prefix    the smallest failing part of the history ends at line 6: 3 of 4",
        "          operations",
        "               1-4       0: write(1) -> 1",
        "               2-3       1: read() -> 1",
        "               5-6       1: read() -> nothing",
        "result    not linearizable",
    ]
    done = demi("--json", "check-history", "h.txt")
    assert done.last("finding")["line"] == 6
    assert done.last("summary") == {
        "type": "summary",
        "schema": 1,
        "verdict": "violated",
        "outcome": "violated",
        "exit": 1,
        "operations": 4,
        "keys": 1,
        "next": [],
    }


def test_what_nobody_could_tell_ends_with_5(demi: Demi) -> None:
    lines = [f"{i} :invoke :write {i % 8}" for i in range(9)] + [
        "r :invoke :read nil",
        "r :ok :read 77",
    ]
    lines += [f"{i} :ok :write {i % 8}" for i in range(9)]
    done = demi("check-history", demi.write("h.txt", "\n".join(lines)), "--max-time", "0.001s")
    assert done.code == 5
    assert "unknown: the budget ran out" in done.out
    assert "within 0.001 s" in " ".join(done.out.split())
    assert done.next == ["demi check-history h.txt --max-time 0.01s"]


@pytest.mark.slow
def test_a_cycle_of_transactions_is_named(demi: Demi) -> None:
    lines = [
        '{"process": 1, "type": "invoke", "f": "txn", "value": [["r", "x", null], ["append", "y", 1]]}',
        '{"process": 2, "type": "invoke", "f": "txn", "value": [["r", "y", null], ["append", "x", 1]]}',
        '{"process": 1, "type": "ok", "f": "txn", "value": [["r", "x", []], ["append", "y", 1]]}',
        '{"process": 2, "type": "ok", "f": "txn", "value": [["r", "y", []], ["append", "x", 1]]}',
        '{"process": 3, "type": "invoke", "f": "txn", "value": [["r", "x", null], ["r", "y", null]]}',
        '{"process": 3, "type": "ok", "f": "txn", "value": [["r", "x", [1]], ["r", "y", [1]]]}',
    ]
    name = demi.write("t.jsonl", "\n".join(lines))
    done = demi("check-history", name)
    assert done.code == 1
    assert "VIOLATED  Write skew: each transaction misses a write of another (G2)" in done.out
    assert "T1 < T2   T1 read x without T2's 1." in done.out
    assert "G2: T1 -> T2 -> T1 (rw, rw)" in demi("--json", "check-history", name).out
    assert demi("check-history", name, "--level", "snapshot-isolation").code == 0


@pytest.mark.parametrize("level", ["snapshot-isolation", "serializable", "strict-serializable"])
def test_a_long_fork_has_one_name_at_every_level(demi: Demi, level: str) -> None:
    steps = [[["append", key, 1]] for key in "xy"]
    steps += [[["r", "x", x], ["r", "y", y]] for x, y in (([1], []), ([], [1]))]
    events = [
        {"process": process, "type": kind, "f": "txn", "value": value}
        for kind in ("invoke", "ok")
        for process, value in enumerate(steps)
    ]
    name = demi.write("fork.jsonl", "\n".join(map(json.dumps, events)))
    assert "(G-nonadjacent)" in demi("check-history", name, "--level", level).out


def test_registers_of_transactions_are_recognized(demi: Demi) -> None:
    lines = [
        "{:process 0 :type :invoke :f :txn :value [[:w 1 1] [:r 2 nil]]}",
        "{:process 0 :type :ok :f :txn :value [[:w 1 1] [:r 2 nil]]}",
        "{:process 1 :type :invoke :f :txn :value [[:r 1 nil]]}",
        "{:process 1 :type :ok :f :txn :value [[:r 1 nil]]}",
    ]
    name = demi.write("rw.edn", "\n".join(lines))
    done = demi.here("check-history", name)
    assert (done.code, done.out) == (
        1,
        "history   2 operations of rw.edn, model rw-register\n"
        "VIOLATED  Stale read: a transaction misses what was committed before it began\n"
        "          (G-single-realtime)\n"
        "T1        0: write 1 to key 1 (+1 on other keys)\n"
        "T2        1: read key 1 = nothing\n"
        "T1 < T2   T1 had ended before T2 began.\n"
        "T2 < T1   T2 read key 1 without T1's 1.\n"
        "lines     1, 3\n"
        "result    not strict-serializable: 1 found\n",
    )
    assert demi.here("check-history", name, "--level", "serializable").code == 0
    done = demi.here("check-history", demi.write("rw.edn", "\n".join(lines[:3])))
    assert done.out.endswith("result    strict-serializable: one order explains 2 transactions\n")


def test_reads_of_a_bank_have_one_total(demi: Demi) -> None:
    lines = []
    for total in (10, 10, 11):
        lines += ["1 :invoke :read nil", f"1 :ok :read {{0 5, 1 {total - 5}}}"]
    lines[2:2] = ["0 :invoke :transfer {:from 0 :to 1 :amount 5}"]
    done = demi.here("check-history", demi.write("bank.txt", "\n".join(lines)))
    assert done.code == 1
    assert "adds up to 11, other reads to 10" in done.out
    done = demi.here("check-history", demi.write("bank.txt", "\n".join(lines[:-1])))
    assert done.code == 0
    assert "2 reads, each with a total of 10; single balances are not checked" in done.out


FUNCTIONS = {
    "register": ["read", "write", "cas"],
    "kv": ["get", "put", "append", "delete"],
    "queue": ["enqueue", "dequeue"],
    "set": ["add", "remove", "read"],
    "counter": ["add", "read"],
    "txn": ["txn"],
    "bank": ["transfer", "read"],
}
VALUES = [
    None,
    0,
    1,
    2.5,
    True,
    "x",
    "",
    [],
    [1],
    [1, 2],
    [None, 1],
    {},
    {"a": 1},
    {"0": 5, "1": {}},
    [[1, 2]],
    [["append", 1, 1]],
    [["r", 1, []]],
    [["r", 1, None]],
    [["r", 1, 1]],
    [["w", 1, 1], ["r", 1, 2]],
    [["append", 1, 1], ["r", 1, [1]], ["r", 2, 3]],
    [["r", [1], {"a": []}]],
    [["x", 1, 1]],
    [[]],
]


@pytest.mark.slow
def test_no_well_formed_history_is_an_internal_error(demi: Demi) -> None:
    draw = random.Random(1)
    codes, context = set(), SimpleNamespace(obj=plain_session(), call_on_close=lambda end: end())
    for _ in range(200):
        name = draw.choice(list(FUNCTIONS))
        events, open_ = [], {}
        for _ in range(draw.randrange(1, 9)):
            process = draw.randrange(3)
            kind = draw.choice(["ok", "ok", "info", "fail"]) if process in open_ else "invoke"
            f = open_.pop(process, None) or draw.choice(FUNCTIONS[name])
            if kind == "invoke":
                open_[process] = f
            value = draw.choice(VALUES)
            events.append({"process": process, "type": kind, "f": f, "value": value})
        file = demi.write("h.jsonl", "\n".join(json.dumps(event) for event in events))
        model = name if name != "txn" and draw.random() < 0.5 else ""
        level = draw.choice(["read-committed", "snapshot-isolation", "strict-serializable"])
        try:
            codes.add(check_history(context, demi.folder / file, model, level=level))
        except DemiError as refused:
            codes.add(int(refused.exit_code))
    assert codes == {0, 1, 2, 5}


@pytest.mark.slow_after(1)
@pytest.mark.parametrize(
    ("text", "words", "said"),
    [
        ("0 :ok :read 1\n", (), "h.txt, line 1"),
        ("0 :invoke :jump 1\n", (), "no built-in model has all of these operations: jump"),
        (GOOD, ("--model", "queue"), "model queue has no operation 'write'"),
        (GOOD, ("--model", "heap"), "unknown model 'heap'"),
        ("0 :invoke :cas 1\n0 :ok :cas 1\n", (), "model register cannot apply an operation"),
    ],
)
def test_bad_input_is_named(demi: Demi, text: str, words: tuple[str, ...], said: str) -> None:
    done = demi("check-history", demi.write("h.txt", text), *words)
    assert done.code == 2
    assert said in " ".join(done.err.split())
    assert "remedy" in done.err
    assert demi("check-history", "nothing.txt").code == 2


@pytest.mark.slow
def test_a_stale_read_is_found_shrunk_and_shown(demi: Demi) -> None:
    target = ROOT / "examples" / "register.py"
    done = demi("fuzz", target, "--bug", "hasty", "--seed", 1, "-j", 1)
    assert done.code == 1
    (small,) = demi.traces()[1:] if ".min" in demi.traces()[1].name else demi.traces()[:1]
    rows = demi("view", small, "--plain", "--width", 200).out.splitlines()
    told = [
        row.split("history +", 1)[1].split("]")[0].strip("[") for row in rows if "history +" in row
    ]
    assert told == [
        "write(1) begins",
        "read() begins",
        "read() ok 1",
        "read() begins",
        "read() ok nothing",
    ]
    assert Path(small).name.startswith("register-Linearizability-")


@pytest.mark.slow
def test_the_patient_register_holds_in_every_run(demi: Demi) -> None:
    done = demi("fuzz", ROOT / "examples" / "register.py", "--seed", 1, "-j", 1, "-n", 200)
    assert done.code == 0, done.text


@pytest.mark.slow
def test_what_a_register_begins_with_is_asked_for(demi: Demi) -> None:
    reads = "0 :invoke :read nil\n0 :ok :read 0\n0 :invoke :write 5\n0 :ok :write 5\n"
    file = demi.write("first.txt", reads)
    done = demi("check-history", file)
    assert done.code == 5
    assert "linearizable if each key starts as 0, but not if keys start unset" in " ".join(
        done.out.split()
    )
    assert "--initial 0" in done.out
    assert demi("check-history", file, "--initial", 0).code == 0
    assert demi("check-history", file, "--initial", "null").code == 1
    stale = demi.write("stale.txt", f"{reads}0 :invoke :read nil\n0 :ok :read 0\n")
    assert demi("check-history", stale).code == 1
    assert demi("check-history", stale, "--initial", 0).code == 1


def test_reads_of_accounts_are_those_of_a_bank(demi: Demi) -> None:
    lines = (
        '{"process": 0, "type": "invoke", "f": "read"}\n'
        '{"process": 0, "type": "ok", "f": "read", "value": {"ann": 10, "bob": 10}}\n'
    )
    done = demi("check-history", demi.write("bank.jsonl", lines))
    assert (done.code, "model bank" in done.out) == (5, True)  # One read compares no totals.


@pytest.mark.slow
def test_a_broken_bank_shows_some_of_its_reads(demi: Demi) -> None:
    reads = "".join(
        "{:process 0, :type :invoke, :f :read}\n"
        f"{{:process 0, :type :ok, :f :read, :value {{0 {5 if at < 21 else at}, 1 5}}}}\n"
        for at in range(40)
    )
    file = demi.write("bank.edn", reads)
    done = demi("check-history", file)
    assert (done.code, done.out.count("VIOLATED")) == (1, 12)
    assert "19 of 40 reads with another total" in done.out
    told = demi("check-history", file, "--json").json
    assert len([one for one in told if one["type"] == "finding"]) == 19
