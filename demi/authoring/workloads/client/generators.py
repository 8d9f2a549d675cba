"""Choose the operations of one round, for each built-in kind of workload."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Generator
from typing import Any

from demi.authoring.workloads.client.rounds import (
    Invocation,
    Knowledge,
    Pause,
    Result,
    Round,
    Steps,
    schedule_of,
)
from demi.core.client_lines import FAILS, NO_NEW_KEYS, UNKNOWN, from_ranges, server_of

STEADY_KEYS = "k1", "k2"
TRIAL_KEY = "k0"
BURST_KEYS, WRITES_PER_KEY = 3, 4
"""A burst works on so many keys at a time, and replaces one of them after so many writes. These were chosen
on the serializable level of PostgreSQL 12.3, whose bug needs a newly inserted row."""
ROUNDS_PER_PASS, LEAST_REREADS = 4, 4
"""A client reads all keys again within so many rounds, and at least so many in each. Both are guesses."""
REMOVED_SHARE = 0.3
"""In this share of its rounds, a client of a set with `remove` takes a value out."""
LOCK_RETRIES = 3
"""These outlast the time for which another client holds the lock."""
DRAIN_ROUNDS = 5
"""A queue is emptied only in every so many rounds, since it can lose only what rests in it."""


class Removable(Knowledge):
    """The acknowledged values that nobody has tried to remove."""

    def __init__(self) -> None:
        self.values: set[int] = set()

    def note(self, client: str, call: Invocation, result: Result) -> None:
        if call.name == "add" and result.is_ok:
            self.values.add(call.arguments[0])
        elif call.name == "remove":
            self.values.discard(call.arguments[0])


def generate_set(turn: Round) -> Steps:
    schedule = schedule_of(turn)
    seen = yield turn.call("read")
    may_remove = "remove" in schedule.plan["kinds"] and not turn.is_probe
    if may_remove and seen.value and turn.random() < REMOVED_SHARE:
        removable = schedule.recall(Removable).values
        # Many stores ignore the removal of a value that this server does not have yet.
        if values := sorted(removable.intersection(from_ranges(seen.value))):
            removable.remove(value := turn.choice(values))
            yield turn.call("remove", value)
    yield turn.call("add", turn.new_value())


def generate_log(turn: Round) -> Steps:
    yield turn.call("read")
    yield turn.call("append", turn.new_value())


class Drains(Knowledge):
    """The clients whose last attempt to empty the queue has failed."""

    def __init__(self) -> None:
        self.unfinished: set[str] = set()
        self._last_status: dict[str, str] = {}

    def note(self, client: str, call: Invocation, result: Result) -> None:
        if call.name == "dequeue":
            self._last_status[client] = result.status
            (self.unfinished.add if result.status == FAILS else self.unfinished.discard)(client)
        # Each unknown outcome excuses one lost value, so the client first waits until its server works.
        elif result.is_ok and self._last_status.get(client) == UNKNOWN:
            self.unfinished.add(client)


def generate_queue(turn: Round) -> Steps:
    drains = schedule_of(turn).recall(Drains)
    if turn.client != turn.server:
        if turn.random() < 0.5:
            yield turn.call("dequeue")
    elif turn.is_probe or turn.number % DRAIN_ROUNDS == 0 or turn.client in drains.unfinished:
        while (yield turn.call("dequeue")).value is not None:
            pass
    yield turn.call("enqueue", turn.new_value())


class LockOwners(Knowledge):
    """The clients that may hold the lock."""

    def __init__(self) -> None:
        self.clients: set[str] = set()

    def note(self, client: str, call: Invocation, result: Result) -> None:
        if call.name == "acquire" and (result.value or result.status == UNKNOWN):
            self.clients.add(client)
        elif call.name == "release" and result.is_ok:
            self.clients.discard(client)


def acquire_lock(turn: Round) -> Generator[Invocation | Pause, Result, bool]:
    """A second client comes only together with the first, so it tries again to get a turn at all."""
    result = yield turn.call("acquire")
    for _ in range(0 if turn.client == turn.server else LOCK_RETRIES):
        if result.value or not result.is_ok:
            break
        yield turn.pause(0.4)
        result = yield turn.call("acquire")
    return bool(result.value)


def generate_lock(turn: Round) -> Steps:
    schedule = schedule_of(turn)
    owners = schedule.recall(LockOwners).clients
    # The round lasts until the lock is released, since the client of a removed server gets no further one.
    while True:
        if turn.client in owners:
            yield turn.call("release")
        may_acquire = turn.server in schedule.list_working()
        if may_acquire and (yield from acquire_lock(turn)):
            yield turn.pause(0.5)
            yield turn.call("release")
        if turn.client not in owners:
            return
        yield turn.pause(1)


class KeysInTurn(Knowledge):
    """The keys that have been written, and when each server has last returned them."""

    def __init__(self) -> None:
        self.written: dict[str, None] = {}
        self._operation_count = 0
        self._read_at = defaultdict[tuple[str, str], int](int)

    def note(self, client: str, call: Invocation, result: Result) -> None:
        self._operation_count += 1
        steps = call.arguments[0] if call.name == "transact" else [(call.name, *call.arguments)]
        for verb, key, *_ in steps:
            if verb in ("r", "read"):
                if result.is_ok:
                    self._read_at[server_of(client), key] = self._operation_count
            elif result.status != FAILS:
                self.written[key] = None

    def sort_by_last_read(self, server: str, keys: list[str]) -> list[str]:
        return sorted(keys, key=lambda key: self._read_at[server, key])

    def choose_rereads(self, turn: Round, keys: list[str]) -> list[str]:
        """Return those of some keys whose turn it is. Only a server's first client reads them again."""
        if turn.client != turn.server:
            return []
        count = max(LEAST_REREADS, -(-len(keys) // ROUNDS_PER_PASS))
        return self.sort_by_last_read(turn.server, keys)[:count]


class BurstKeys(KeysInTurn):
    """Hands out ever new keys for bursts, once one has been seen to work.

    A target's `setup` may create rows only for the steady keys, and any other write would then look lost.
    """

    def __init__(self) -> None:
        super().__init__()
        self.do_work: bool | None = None
        self._writes = 0

    def draw(self, turn: Round, is_written: bool) -> str:
        if not (turn.is_burst and self.do_work):
            return turn.choice(STEADY_KEYS)
        first = len(STEADY_KEYS) + 1 + self._writes // WRITES_PER_KEY
        self._writes += is_written
        return f"k{first + turn.randint(0, BURST_KEYS - 1)}"

    def note_trial(self, turn: Round, has_value: bool) -> None:
        if self.do_work is None and not has_value:
            schedule_of(turn).log(*NO_NEW_KEYS.split(" ", 1))
        self.do_work = self.do_work or has_value

    def list_due(self, turn: Round) -> list[str]:
        return self.choose_rereads(turn, [key for key in self.written if key not in STEADY_KEYS])


def read_keys(turn: Round, keys: list[str]) -> Generator[Invocation, Result, None]:
    for key in keys:
        if not (yield turn.call("read", key)).is_ok:
            return


def generate_registers(turn: Round) -> Steps:
    keys = schedule_of(turn).recall(BurstKeys)
    if turn.is_burst and keys.do_work is None:
        written = yield Invocation("write", (TRIAL_KEY, turn.new_value()), is_logged=False)
        read = yield Invocation("read", (TRIAL_KEY,), is_logged=False)
        if written.is_ok and read.is_ok:
            keys.note_trial(turn, read.value is not None)
    key = keys.draw(turn, is_written=True)
    read = yield turn.call("read", key)
    # A write hides the loss of the one before, so it mostly follows a successful read.
    if read.is_ok or turn.random() < 0.5:
        yield turn.call("write", key, turn.new_value())
    if read.is_ok:
        yield from read_keys(turn, keys.list_due(turn))


def generate_transactions(turn: Round) -> Steps:
    keys = schedule_of(turn).recall(BurstKeys)

    def draw_step(is_append: bool) -> list[Any]:
        key = keys.draw(turn, is_append)
        return ["append", key, turn.new_value()] if is_append else ["r", key, None]

    if turn.is_burst and keys.do_work is None:
        trial = [["append", TRIAL_KEY, turn.new_value()], ["r", TRIAL_KEY, None]]
        if (result := (yield Invocation("transact", (trial,), is_logged=False))).is_ok:
            keys.note_trial(turn, bool(result.value[-1][-1]))
    if turn.is_burst:
        steps = [draw_step(turn.random() < 0.5) for _ in range(turn.randint(1, 4))]
    else:
        steps = [["r", key, None] for key in STEADY_KEYS if turn.random() < 0.7]
        steps += [draw_step(True) for _ in range(turn.randint(0, 2))]
        steps.append(draw_step(False))
        steps += [["r", key, None] for key in keys.list_due(turn)]
    yield turn.call("transact", steps)
