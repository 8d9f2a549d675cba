"""A search can request single operations and quiet the clients, and registers keep the evidence of a loss."""

import os
from collections import Counter

import pytest

from demi.authoring.workloads.builder import demi_quiet, demi_request
from demi.authoring.workloads.client import schedule as scheduling
from demi.authoring.workloads.client.rounds import Result
from demi.authoring.workloads.kinds import KINDS, make_checker
from demi.authoring.workloads.workload import describe_kinds
from demi.core.clusters.client_lines import FAILS, NO_NEW_KEYS, OK, UNKNOWN
from demi.faults.clusters.load import READ, WRITE, quiet_clients, request_operation
from demi.history.workloads.checker import Promises
from demi.history.workloads.deadlines import advance_clocks
from demi.history.workloads.recovery import list_debts
from demi.scheduler.clusters.roles import rename_nodes
from demi.targets.maelstrom.kinds import KINDS as MAELSTROM_KINDS

SERVERS = "n1", "n2", "n3"


class Clients:
    """The real schedule and checker around a function for the servers, which returns None to hang."""

    def __init__(self, monkeypatch, workload, serve, checks=True):
        self.now, self.serve, self.calls = 1.0, serve, []
        monkeypatch.setattr(scheduling, "monotonic_ns", lambda: self.now * 1e9)
        monkeypatch.setattr(scheduling.Schedule, "read_seed", lambda _: "seed")
        plan = {"endpoints": SERVERS, "operations": [], "period": 1.0}
        plan |= {"kinds": describe_kinds(workload), "is_concurrent": workload.is_concurrent}
        self._log, output = os.pipe2(os.O_NONBLOCK)
        self._descriptors = self._log, output
        self.ledger = make_checker(workload, SERVERS, Promises()) if checks else None
        self.schedule = scheduling.Schedule(plan, workload.generate, id, output)
        self.schedule.start()

    def close(self):
        for descriptor in self._descriptors:
            os.close(descriptor)

    def run(self, seconds):
        """Return the calls that begin in so many seconds."""
        end, first = self.now + seconds, len(self.calls)
        while True:
            while idle := [
                one for one in self.schedule.clients.values() if one.call is None and one.is_due()
            ]:
                self._perform(idle[0])
            if self.now >= end:
                return self.calls[first:]
            self.now += 0.1

    def _perform(self, client):
        call = self.schedule.advance(client)
        while call is not None:
            self.calls.append((client.name, call.name, *call.arguments))
            result = self.serve(client.server, call.name, *call.arguments)
            call = result and self.schedule.advance(client, result)
        try:
            lines = os.read(self._log, 1 << 16).decode().splitlines()
        except BlockingIOError:
            return
        for line in lines if self.ledger else ():
            self.ledger.add_line(line)

    def give(self, external):
        make_order = {one.__name__: one for one in (demi_request, demi_quiet)}[external.label]
        self.schedule.obey(make_order(**external.args))
        return self.run(0)

    def list_debts(self):
        """A run ends at a wrong read, so the losses after that are left out."""
        owed = list_debts(self.ledger)._replace(lost_writes=())
        return [debt for debts in owed for debt in debts]


class Registers:
    """`place` returns where the value of a key is kept, or None to drop it. It may raise KeyError."""

    def __init__(self, place=str):
        self.place, self.values, self.lacks = place, {}, set()

    def __call__(self, server, name, key, value=None):
        try:
            place = self.place(key)
        except KeyError:
            return Result(UNKNOWN if name == "write" else FAILS, reason="KeyError")
        if name == "read":
            return Result(OK, None if (server, key) in self.lacks else self.values.get(place))
        if place is not None:
            self.values[place] = value
        return Result(OK)


@pytest.fixture
def start(monkeypatch):
    started = []

    def start(workload, serve, checks=True):
        started.append(
            Clients(
                monkeypatch, KINDS.get(workload, workload) if checks else workload, serve, checks
            )
        )
        started[-1].run(5)
        return started[-1]

    yield start
    for clients in started:
        clients.close()


@pytest.mark.parametrize("loser", [*SERVERS, None])
def test_no_run_passes_before_every_server_has_returned_every_key(start, loser):
    clients = start("register", store := Registers())
    clients.give(quiet_clients(10))
    keys = [clients.give(request_operation("n1", WRITE))[0][2] for _ in range(100)]
    assert len({*keys}) == 100
    store.lacks.add((loser, keys[57]))
    clients.ledger.note_fault()
    calls = clients.give(quiet_clients(0))
    while clients.list_debts():
        calls += clients.run(0.1)
    assert (clients.ledger.anomaly is None) == (loser is None)
    reads = Counter((client, key) for client, name, key, *_ in calls if key in keys)
    assert len(reads) == 300 and reads.total() < 375
    assert len(clients.run(10)) < (330 if loser else 300)  # Each round rereads a missing key.


def test_a_steady_run_writes_keys_once_and_reads_them_soon_on_every_server(start):
    clients = start("register", Registers())
    calls = clients.run(300)
    writes = Counter(key for _, name, key, *_ in calls if name == "write")
    once = [key for key in writes if key not in ("k1", "k2")]
    assert 30 < len(once) < 150 and {writes[key] for key in once} == {1}
    calls += clients.run(2)
    assert all((server, "read", key) in calls for key in once for server in SERVERS)


def test_servers_must_agree_about_a_write_with_an_unknown_outcome(start):
    clients = start("register", store := Registers())
    clients.give(quiet_clients(10))
    clients.serve = lambda *call: store(*call) and Result(UNKNOWN)
    ((_, _, key, _),) = clients.give(request_operation("n1", WRITE))
    clients.serve, store.lacks = store, {("n1", key), ("n2", key)}
    clients.ledger.note_fault()
    clients.give(quiet_clients(0))
    while clients.list_debts():
        clients.run(0.1)
    assert key in clients.ledger.anomaly.text


@pytest.mark.parametrize(
    "place",
    [
        lambda key: key if key in ("k1", "k2") else None,
        lambda key: key == "k1",
        lambda key: key if key in ("k1", "k2") else "other",
        lambda key: int(key[1:]) % 2,
        {"k1": 1, "k2": 2}.__getitem__,
    ],
    ids=["two rows", "shares k2", "one more", "parity", "raises"],
)
@pytest.mark.parametrize("forgets", [False, True])
def test_a_target_without_room_for_new_keys_is_checked_on_two(start, place, forgets):
    clients = start("register", store := Registers(place))
    clients.schedule.obey("burst 48")
    clients.run(5)
    assert clients.give(request_operation("n2", WRITE))[0][2] in ("k1", "k2")
    if forgets:
        store.values.clear()
    clients.ledger.note_fault()
    clients.run(5)
    assert clients.ledger.remarks == [NO_NEW_KEYS] and not clients.list_debts()
    assert (clients.ledger.anomaly is not None) == forgets
    assert len(clients.ledger.list_operations()) == len(clients.calls)


def serve_nothing(server, name, *arguments):
    if name == "transact":
        return Result(OK, [[f, key, [] if f == "r" else value] for f, key, value in arguments[0]])
    return Result(OK, {"read": "", "acquire": True}.get(name))


@pytest.mark.parametrize(
    ("workload", "write", "read"),
    [
        (KINDS["set"], "add", "read"),
        (KINDS["log"], "append", "read"),
        (KINDS["queue"], "enqueue", "dequeue"),
        (KINDS["register"], "write", "read"),
        (KINDS["keys"], "write", "read"),
        (KINDS["transactions"], "transact", "transact"),
        (MAELSTROM_KINDS["broadcast"], "broadcast", "read"),
        (MAELSTROM_KINDS["g-counter"], "add", "read"),
        (MAELSTROM_KINDS["kafka"], "send", "poll"),
        (MAELSTROM_KINDS["lin-kv"], "write", "read"),
        (MAELSTROM_KINDS["txn-rw-register"], "transact", "transact"),
    ],
)
def test_a_request_begins_one_operation_while_all_other_clients_hang(start, workload, write, read):
    clients = start(workload, lambda *call: None, checks=False)
    hanging = [clients.give(request_operation("n2", WRITE))[0][0] for _ in range(10)]
    assert len({*hanging}) == 10
    clients.serve = serve_nothing
    ((client, name, *written),) = clients.give(request_operation("n2", WRITE))
    assert (client, name) == ("n2+18", write)
    ((client, name, *asked),) = clients.give(request_operation("n3", READ))
    assert (client, name) == ("n3+8", read)
    if write == "write":
        assert asked == written[:1]
    assert clients.schedule.clients[client].is_dismissed


def test_a_lock_without_owners_takes_a_request_on_its_one_client(start):
    clients = start("lock", serve_nothing)
    clients.give(quiet_clients(30))
    clients.run(3)
    calls = clients.give(request_operation("n2", WRITE)) + clients.run(3)
    assert calls == [("n2", "acquire"), ("n2", "release")]


def test_quiet_clients_come_back_and_their_break_is_no_part_of_an_outage(start):
    clients = start("register", Registers())
    clients.serve = lambda *call: Result(FAILS, reason="down")
    clients.ledger.note_fault()
    clocks = ()

    def follow(seconds):
        nonlocal clocks
        for _ in range(seconds):
            clients.run(1)
            clients.give(request_operation("n1", READ))
            clocks = advance_clocks(clocks, clients.list_debts(), clients.now)
        return max(clock.seconds for clock in clocks)

    assert follow(5) > 2
    clients.give(quiet_clients(50))
    assert clients.run(20) == []
    assert follow(20) == 0
    assert 5 < follow(25) < 20


def test_a_request_follows_the_role_of_its_server():
    assert rename_nodes(request_operation("n1", READ), {"n1": "n3"}) == request_operation(
        "n3", READ
    )
