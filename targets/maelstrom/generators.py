"""Choose the operations of one round, for each of Maelstrom's workloads. This is part of the client.

Those that are only eventually consistent write in batches, and then wait until the nodes have caught up. So
a node may take as long as the recovery allows, and a later write cannot hide a lost one.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence

from demi.authoring.workloads.client.generators import request_register, request_transaction
from demi.authoring.workloads.client.keys import BurstKeys, RegisterKeys
from demi.authoring.workloads.client.rounds import (
    Invocation,
    Knowledge,
    Pause,
    Result,
    Round,
    Steps,
    schedule_of,
)
from demi.authoring.workloads.client.schedule import TIMER_SLACK_SECONDS
from demi.core.clusters.client_lines import FAILS, FIRST_VALUE, READ, WRITE, server_of

BATCH_WRITES_PER_NODE = 3
REPEATED_SHARE = 0.15
"""So many writes of `lin-kv` restore an earlier value. It is a guess; with many, stale reads would hide."""
LOGS = "0", "1"
"""The keys of the workload `kafka`. Maelstrom's are numerals too, and many nodes shard by their value."""


class Batches(Knowledge):
    """Knows which nodes have returned everything since the last write."""

    def __init__(self) -> None:
        self._writes, self._caught_up = 0, set[str]()

    def may_write(self, turn: Round) -> bool:
        """Count a write of the current batch, or return False while the nodes catch up with the last."""
        if turn.request == READ:
            return False
        nodes = schedule_of(turn).list_working()
        is_steady = not (turn.is_burst or turn.request)
        if self._writes >= BATCH_WRITES_PER_NODE * len(nodes) and is_steady:
            if not self._caught_up.issuperset(nodes):
                return False
            self._writes = 0
        self._writes += 1
        self._caught_up.clear()
        return True

    def note_read(self, client: str, is_complete: bool) -> None:
        (self._caught_up.add if is_complete else self._caught_up.discard)(server_of(client))


class Elements(Batches):
    def __init__(self) -> None:
        super().__init__()
        self._acknowledged: set[int] = set()

    def note(self, client: str, call: Invocation, result: Result) -> None:
        if call.name == "read":
            self.note_read(client, result.is_ok and self._acknowledged.issubset(result.value))
        elif result.is_ok:
            self._acknowledged.add(call.arguments[0])


class Sums(Batches):
    def __init__(self) -> None:
        super().__init__()
        self._sums = {0}
        """What the counter may be, given which additions have an unknown outcome."""

    def note(self, client: str, call: Invocation, result: Result) -> None:
        if call.name == "read":
            self.note_read(client, result.value in self._sums)
        elif result.status != FAILS:
            added = {total + call.arguments[0] for total in self._sums}
            self._sums = added if result.is_ok else added | self._sums


class Offsets(Batches):
    def __init__(self) -> None:
        super().__init__()
        self.next = defaultdict[str, dict[str, int]](lambda: dict.fromkeys(LOGS, 0))
        self.uncommitted = defaultdict[str, dict[str, int]](dict)
        self._acknowledged: set[int] = set()
        self._polled: set[int] = set()

    def note(self, client: str, call: Invocation, result: Result) -> None:
        if call.name == "poll":
            for key, log in (result.value or {}).items():
                for offset, value in log:
                    self._polled.add(value)
                    self.uncommitted[client][key], self.next[client][key] = offset, offset + 1
            self.note_read(client, result.is_ok and self._acknowledged <= self._polled)
        elif call.name == "send" and result.is_ok:
            self._acknowledged.add(call.arguments[1])


class Silence(Knowledge):
    """Whether a client has begun the additions that open a run, and whether the pause after them is over."""

    def __init__(self) -> None:
        self.has_begun = False
        self.is_over = False


class EarlierValues(Knowledge):
    """The values that reads have returned, by key, the latest last."""

    def __init__(self) -> None:
        self.by_key = defaultdict[str, dict[int, None]](dict)

    def note(self, client: str, call: Invocation, result: Result) -> None:
        if call.name == "read" and result.value is not None:
            self.by_key[call.arguments[0]].setdefault(result.value)


class AnyKeys(BurstKeys):
    def __init__(self) -> None:
        super().__init__()
        self.do_work = True


class AnyRegisters(RegisterKeys):
    def __init__(self) -> None:
        super().__init__()
        self.do_work = True


def has_zeros(turn: Round) -> bool:
    """Maelstrom's values include 0, which a node can mistake for a missing field."""
    return bool(schedule_of(turn).plan.get("model", 0) >= 6)


def draw_value(turn: Round) -> int:
    """Return a new value, with 0 in place of the run's first one."""
    value = turn.new_value()
    return 0 if value == FIRST_VALUE and has_zeros(turn) else value


def draw_repeated_value(turn: Round, key: str) -> int | None:
    """Now and then, return a value that a key has had. Maelstrom's `lin-kv` has only five in all."""
    if schedule_of(turn).plan.get("model", 0) < 6 or turn.is_probe:
        return None
    recent = [*schedule_of(turn).recall(EarlierValues).by_key[key]][-3:]
    return turn.choice(recent) if recent and turn.random() < REPEATED_SHARE else None


def generate_echoes(turn: Round) -> Steps:
    yield turn.call("echo", f"echo {turn.new_value()}")


def generate_ids(turn: Round) -> Steps:
    # Requests at one moment expose identifiers that are made from the clock.
    for _ in range(1 if turn.request else turn.randint(1, 3)):
        yield turn.call("generate")


def generate_broadcasts(turn: Round, write: str = "broadcast") -> Steps:
    if turn.request != WRITE:
        yield turn.call("read")
    if schedule_of(turn).recall(Elements).may_write(turn):
        yield turn.call(write, draw_value(turn))


def generate_elements(turn: Round) -> Steps:
    return generate_broadcasts(turn, "add")


def generate_silence(turn: Round, deltas: Sequence[int], seconds: float) -> Steps:
    """Add on one node, and then let no client call for a while, as Maelstrom does before its final reads.

    Repeated reads would let a node catch up that only reads `seq-kv`.
    """
    silence = schedule_of(turn).recall(Silence)
    if silence.has_begun:
        return
    silence.has_begun = True
    while schedule_of(turn).recall(Sums).may_write(turn):
        if not (yield turn.call("add", turn.choice(deltas))).is_ok:
            break
    yield Pause(seconds + 2 * TIMER_SLACK_SECONDS)
    silence.is_over = True


def generate_increments(turn: Round, deltas: Sequence[int] = (1, 2, 3, 4)) -> Steps:
    seconds = schedule_of(turn).plan.get("silence")
    is_steady = not (turn.is_burst or turn.request)
    if seconds and is_steady and not schedule_of(turn).recall(Silence).is_over:
        yield from generate_silence(turn, deltas, seconds)
        return
    if turn.request != WRITE:
        yield turn.call("read")
    if schedule_of(turn).recall(Sums).may_write(turn):
        yield turn.call("add", turn.choice((*deltas, 0) if has_zeros(turn) else deltas))


def generate_deltas(turn: Round) -> Steps:
    return generate_increments(turn, (-3, -1, 2, 4))


def generate_kafka(turn: Round) -> Steps:
    offsets = schedule_of(turn).recall(Offsets)
    if turn.request != WRITE:
        yield turn.call("poll", {**offsets.next[turn.client]})
    if not turn.request and (ends := offsets.uncommitted[turn.client]):
        committed = yield turn.call("commit_offsets", {**ends})
        listed = yield turn.call("list_committed_offsets")
        if committed.is_ok and listed.is_ok:
            ends.clear()
    if offsets.may_write(turn):
        yield turn.call("send", turn.choice(LOGS), turn.new_value())


def generate_key_values(turn: Round) -> Steps:
    keys = schedule_of(turn).recall(AnyRegisters)
    if turn.request:
        yield request_register(turn, keys)
        return
    key = keys.draw(turn, is_written=True)
    read = yield turn.call("read", key)
    repeated = draw_repeated_value(turn, key)
    if read.value is not None and turn.random() < 0.4:
        # Nobody writes a new value that is only compared, so that operation must fail.
        old = turn.new_value() if turn.random() < 0.3 else read.value
        yield turn.call("cas", key, old, turn.new_value() if repeated is None else repeated)
    elif repeated is not None:
        yield turn.call("write", key, repeated)
    else:
        yield turn.call("write", keys.choose_written(turn, key), draw_value(turn))
    if read.is_ok:
        yield from keys.reread(turn)


def generate_register_transactions(turn: Round, write: str = "w") -> Steps:
    keys = schedule_of(turn).recall(AnyKeys)
    if turn.request:
        yield request_transaction(turn, keys, write)
        return
    steps = [
        [write, keys.draw(turn, True), turn.new_value()]
        if turn.random() < 0.5
        else ["r", keys.draw(turn, False), None]
        for _ in range(turn.randint(1, 4))
    ]
    yield turn.call("transact", steps + [["r", key, None] for key in keys.list_due(turn)])


def generate_list_transactions(turn: Round) -> Steps:
    return generate_register_transactions(turn, "append")
