"""The rule for a recovery, on histories that are written out. Each round takes one second."""

import json
from itertools import count

import pytest

from demi.core.clusters.client_lines import format_ranges
from demi.core.exercise import Exercise, PassedRun, UnjudgedRun, merge_exercises
from demi.history.workloads.checker import Promises
from demi.history.workloads.deadlines import advance_clocks, find_oldest
from demi.history.workloads.keys import KeysChecker
from demi.history.workloads.queues import QueueChecker
from demi.history.workloads.recovery import list_debts
from demi.history.workloads.sets import SetChecker

LIMIT = 10
SERVERS = "n1", "n2"


class Run:
    def __init__(self, checker=SetChecker, servers=SERVERS):
        self.ledger = checker(servers, Promises())
        self.now, self.clocks, self.overdue, self.could_pass = 0, {}, [], False
        self.values, self.written = count(1), []

    def call(self, text, outcome="ok"):
        self.ledger.add_line(f"{text} begins")
        self.ledger.add_line(f"{text} {outcome}")
        owed = list_debts(self.ledger)
        self.could_pass |= not any(owed)
        for name, debts in owed._asdict().items():
            self.clocks[name] = advance_clocks(self.clocks.get(name, ()), debts, self.now)
            if debts and (oldest := find_oldest(self.clocks[name], debts))[0] >= LIMIT:
                self.overdue.append(f"{name}/{oldest[1].detail.key}")

    def fault(self):
        self.ledger.note_fault()
        self.clocks, self.could_pass = {}, False

    def work(self, rounds, shown=lambda server, values: values, fails=lambda call, now: False):
        for _ in range(rounds):
            self.now += 1
            for server in SERVERS:
                result = f"ok: {json.dumps(format_ranges(shown(server, self.written)))}"
                self.call(
                    f"{server} read()", "fails" if fails(f"{server} read", self.now) else result
                )
                value, has_failed = next(self.values), fails(f"{server} add", self.now)
                self.written += [] if has_failed else [value]
                self.call(f"{server} add({value})", "fails" if has_failed else "ok")


@pytest.fixture
def run():
    run = Run()
    run.work(4)
    run.fault()
    return run


def without_first(server, values):
    return values[1:]


@pytest.mark.parametrize(
    "fails", [lambda call, now: now % 3 == 0, lambda call, now: call.endswith("add")]
)
def test_failing_calls_hide_no_loss(run, fails):
    run.work(LIMIT + 2, without_first, fails)
    assert run.overdue[0] == "nothing_lost/read, then lost" and not run.could_pass


def test_a_value_is_not_said_to_be_on_no_server_while_one_is_silent(run):
    run.work(LIMIT + 2, without_first, lambda call, now: call.startswith("n2"))
    assert {*run.overdue} == {"nothing_lost/missing during an outage", "available/"}


def test_an_old_read_proves_no_loss(run):
    run.work(1, without_first)
    run.work(3 * LIMIT, fails=lambda call, now: True)
    assert {*run.overdue} == {"available/"}


def test_a_replica_may_always_lag(run):
    run.work(5 * LIMIT, lambda server, values: values[:-8] if server == "n2" else values)
    assert run.could_pass and not run.overdue


def test_writes_after_the_repair_are_owed_too(run):
    run.work(2 * LIMIT, lambda server, values: values[:8])
    assert run.overdue[0] == "nothing_lost/never read" and not run.could_pass


def test_a_server_that_nobody_asks_is_neither_blamed_nor_passed(run):
    for run.now in range(5 * LIMIT):
        run.call("n1 read()", 'ok: "1-8"')
    assert not (run.overdue or run.could_pass)


def test_every_key_is_read_again():
    run = Run(KeysChecker, ["n1"])
    for key in range(1, 6):
        if key == 2:
            run.fault()
        run.call(f'n1 write("k{key}", {key})')
        run.call(f'n1 read("k{key}")', f"ok: {key}")
    assert not run.could_pass and "k1" in run.ledger.find_unread().text
    for key in range(1, 6):
        run.call(f'n1 read("k{key}")', f"ok: {key}")
    assert run.could_pass


@pytest.mark.parametrize(("failing_round", "could_pass"), [(0, True), (3, False), (None, False)])
def test_a_failed_dequeue_excuses_only_a_value_that_was_still_there(failing_round, could_pass):
    run = Run(QueueChecker, ["n1"])
    run.call("n1 dequeue()")
    run.call("n1 enqueue(100)")
    run.fault()
    for run.now in range(2 * LIMIT):
        run.call("n1 dequeue()", "unknown" if run.now == failing_round else "ok")
        run.call(f"n1 enqueue({run.now + 1})")
        run.call("n1 dequeue()", f"ok: {run.now + 1}")
    assert (run.could_pass, bool(run.overdue)) == (could_pass, failing_round is None)


@pytest.mark.parametrize("repeats", [False, True])
def test_a_queue_that_stays_full_is_blamed_only_if_it_repeats_itself(repeats):
    run = Run(QueueChecker, ["n1"])
    run.call("n1 dequeue()")
    run.fault()
    for run.now in range(1, 2 * LIMIT):
        run.call(f"n1 enqueue({run.now})")
        run.call("n1 dequeue()", f"ok: {1 if repeats else run.now}")
    assert bool(run.overdue) == repeats and not run.could_pass


def test_equal_runs_count_once_and_one_unjudged_run_outweighs_them():
    record = merge_exercises(
        Exercise(runs=1, passed_runs=1, passed={digest: PassedRun(10, 1, False)})
        for digest in "aab"
    )
    totals = record.count_judged()
    assert (totals["runs"], totals["repeated_runs"], totals["successful_operations"]) == (2, 1, 20)
    assert record.inconclusive is None
    record.add(Exercise(unjudged={UnjudgedRun(7, "why", "remedy")}))
    assert Exercise.from_saved(record.to_saved()) == record and record.inconclusive.seed == 7


@pytest.mark.parametrize("writer", SERVERS)
def test_the_loss_of_a_queue_cites_the_server_that_acknowledged_the_value(writer):
    run = Run(QueueChecker)
    run.call(f"{writer} enqueue(100)")
    run.fault()
    for server in SERVERS * 2:
        run.call(f"{server} dequeue()")
    loss = run.ledger.find_loss()
    assert (loss.nodes, loss.evidence.wrong.client) == ((writer,), writer)


@pytest.mark.parametrize(
    ("flickers", "key"), [(False, "client stale"), (True, "keeps disappearing")]
)
def test_a_value_that_only_one_client_lacks_is_no_flicker_of_its_server(flickers, key):
    run = Run(servers=["n1"])
    run.call("n1 add(1)")
    run.call("n1 read()", 'ok: "1"')
    run.fault()
    for run.now in range(3 * LIMIT):
        run.call(f"n1 add({run.now + 2})")
        has_all = flickers and run.now % 2
        run.call("n1 read()", f'ok: "{1 if has_all else 2}-{run.now + 2}"')
        for other in ["n1+", "n1+0"] * (run.now % 3 == 0):
            run.call(f"{other} read()", f'ok: "1-{run.now + 2}"')
    assert run.overdue[0] == f"nothing_lost/{key}"
