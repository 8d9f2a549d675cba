"""Choose the operations of one round, for each of Maelstrom's workloads. This is part of the client.

Those that are only eventually consistent write in batches, and then wait until the nodes have caught up. So
a node may take as long as the recovery allows, and a later write cannot hide a lost one.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Generator, Sequence

from demi.authoring.workloads.client.generators import request_register, request_transaction
from demi.authoring.workloads.client.keys import BurstKeys, RegisterKeys
from demi.authoring.workloads.client.rounds import (
    Invocation,
    Knowledge,
    Result,
    Round,
    Steps,
    schedule_of,
)
from demi.authoring.workloads.client.schedule import has_fault, read_clock
from demi.core.clusters.client_lines import FAILS, FIRST_VALUE, READ, WRITE, server_of

BATCH_WRITES_PER_NODE = 3
REPEATED_SHARE = 0.15
"""So many writes of `lin-kv` restore an earlier value. It is a guess; with many, stale reads would hide."""
LOGS = "0", "1"
"""The steady keys of `kafka`. Maelstrom's are numerals too, and many nodes shard by their value."""
FIRST_NEW_LOG = 8
"""Further keys count up from here, so that they soon have two digits, as Maelstrom's do."""
NEW_LOG_SHARE = 0.5
SENDS_PER_NEW_LOG = 3
SHARED_VALUE_SHARE = 0.25
"""So many writes of transactions and messages take a value of another key. These three are guesses."""
SILENT_SECONDS = 10.0
"""Maelstrom's clients rest for so long before their final reads."""
SILENCE_BEGINNING = "silence begins"
SILENCE_END = "silence ends"
OPENING_WRITES = 9
SILENT_RUN_SHARE = 1 / 3
"""In so many runs a silence follows each repair. It is a guess; the others keep their load between faults."""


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
        self._next = defaultdict[str, dict[str, int]](dict)
        self.uncommitted = defaultdict[str, dict[str, int]](dict)
        self._acknowledged: set[tuple[str, int]] = set()
        self._polled: set[tuple[str, int]] = set()
        self._sent: list[tuple[str, int]] = []
        """The keys and messages of the sends that may have taken effect."""
        self._polled_by = defaultdict[str, set[tuple[str, int]]](set)
        self._new_log_sends = 0

    def note(self, client: str, call: Invocation, result: Result) -> None:
        if call.name == "poll":
            for key, log in (result.value or {}).items():
                for offset, value in log:
                    self._polled.add((key, value))
                    self._polled_by[client].add((key, value))
                    self.uncommitted[client][key] = offset
                    self._next[client][key] = offset + 1
            self.note_read(client, result.is_ok and self._acknowledged <= self._polled)
        elif call.name == "send" and result.status != FAILS:
            self._sent.append(call.arguments)
            if result.is_ok:
                self._acknowledged.add(call.arguments)

    def choose_offsets(self, client: str) -> dict[str, int]:
        """A client polls the steady keys, and each other one until it has got all its messages."""
        behind = [key for key, value in self._sent if (key, value) not in self._polled_by[client]]
        return {key: self._next[client].get(key, 0) for key in (*LOGS, *behind)}

    def draw_key(self, turn: Round) -> str:
        """Two new keys are in use at a time, so that nodes also race to create one."""
        if turn.is_probe or turn.random() >= NEW_LOG_SHARE:
            return turn.choice(LOGS)
        first = FIRST_NEW_LOG + self._new_log_sends // SENDS_PER_NEW_LOG
        self._new_log_sends += 1
        return str(first + turn.randint(0, 1))


class Silence(Knowledge):
    """Lets the steady clients rest as Maelstrom's do before their final reads, at the start and after faults.

    Repeated reads would let a node catch up that does so only when it is read.
    """

    def __init__(self) -> None:
        self.has_opened = False
        self.is_opening = False
        self._until: float | None = None
        self._awaits_repair = False
        self._follows_repairs: bool | None = None

    def begin(self, turn: Round) -> None:
        self._until = read_clock() + SILENT_SECONDS
        schedule_of(turn).log(*SILENCE_BEGINNING.split())

    def holds(self, turn: Round) -> bool:
        """Begin or end a silence if that is due, and return whether one is in progress."""
        # Probes must show a recovery soon, and a new fault needs load.
        if turn.is_probe or has_fault():
            self._awaits_repair = not turn.is_probe
            self._until = None
        elif self._awaits_repair:
            self._awaits_repair = False
            if self._follows_repairs is None:
                self._follows_repairs = turn.random() < SILENT_RUN_SHARE
            if self._follows_repairs and schedule_of(turn).plan["is_silent_after_faults"]:
                self.begin(turn)
        elif self._until is not None and read_clock() >= self._until:
            self._until = None
            schedule_of(turn).log(*SILENCE_END.split())
        return self.is_opening or self._until is not None


class SharedValues(Knowledge):
    """Maelstrom counts the values of each key from 1, so they recur under other keys, but not under one."""

    def __init__(self) -> None:
        self._keys = defaultdict[int, set[str]](set)

    def note_beginning(self, client: str, call: Invocation) -> None:
        """Operations that were listed, and not drawn here, use up their values too."""
        if call.name == "send":
            self._keys[call.arguments[1]].add(call.arguments[0])
        elif call.name == "transact":
            for verb, key, value in call.arguments[0]:
                if verb != "r":
                    self._keys[value].add(key)

    def draw(self, turn: Round, key: str) -> int:
        if turn.is_probe:
            return turn.new_value()
        recent = [value for value, keys in self._keys.items() if key not in keys][-3:]
        is_shared = bool(recent) and turn.random() < SHARED_VALUE_SHARE
        value = turn.choice(recent) if is_shared else turn.new_value()
        self._keys[value].add(key)
        return value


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


def draw_value(turn: Round) -> int:
    """Return a new value, or first 0, which a node can mistake for a missing field."""
    value = turn.new_value()
    return 0 if value == FIRST_VALUE else value


def draw_repeated_value(turn: Round, key: str) -> int | None:
    """Now and then, return a value that a key has had. Maelstrom's `lin-kv` has only five in all."""
    if turn.is_probe:
        return None
    recent = [*schedule_of(turn).recall(EarlierValues).by_key[key]][-3:]
    return turn.choice(recent) if recent and turn.random() < REPEATED_SHARE else None


def generate_echoes(turn: Round) -> Steps:
    yield turn.call("echo", f"echo {turn.new_value()}")


def generate_ids(turn: Round) -> Steps:
    # Requests at one moment expose identifiers that are made from the clock.
    for _ in range(1 if turn.request else turn.randint(1, 3)):
        yield turn.call("generate")


def keep_silence(
    turn: Round, make_write: Callable[[], Invocation]
) -> Generator[Invocation, Result, bool]:
    """Return whether a round is left out for a silence. The run's first one writes on one node before it."""
    if not schedule_of(turn).plan.get("has_silence") or turn.is_burst or turn.request:
        return False
    silence = schedule_of(turn).recall(Silence)
    if silence.has_opened:
        return silence.holds(turn)
    silence.has_opened = True
    silence.is_opening = True
    for _ in range(OPENING_WRITES):
        if not (yield make_write()).is_ok:
            break
    silence.is_opening = False
    silence.begin(turn)
    return True


def generate_broadcasts(turn: Round, write: str = "broadcast") -> Steps:
    if (yield from keep_silence(turn, lambda: turn.call(write, draw_value(turn)))):
        return
    if turn.request != WRITE:
        yield turn.call("read")
    if schedule_of(turn).recall(Elements).may_write(turn):
        yield turn.call(write, draw_value(turn))


def generate_elements(turn: Round) -> Steps:
    return generate_broadcasts(turn, "add")


def generate_increments(turn: Round, deltas: Sequence[int] = (1, 2, 3, 4)) -> Steps:
    if (yield from keep_silence(turn, lambda: turn.call("add", turn.choice(deltas)))):
        return
    if turn.request != WRITE:
        yield turn.call("read")
    if schedule_of(turn).recall(Sums).may_write(turn):
        yield turn.call("add", turn.choice((*deltas, 0)))


def generate_deltas(turn: Round) -> Steps:
    return generate_increments(turn, (-3, -1, 2, 4))


def generate_kafka(turn: Round) -> Steps:
    offsets = schedule_of(turn).recall(Offsets)
    if turn.request != WRITE:
        yield turn.call("poll", offsets.choose_offsets(turn.client))
    if not turn.request and (ends := offsets.uncommitted[turn.client]):
        committed = yield turn.call("commit_offsets", {**ends})
        listed = yield turn.call("list_committed_offsets")
        if committed.is_ok and listed.is_ok:
            ends.clear()
    if offsets.may_write(turn):
        key = offsets.draw_key(turn)
        yield turn.call("send", key, schedule_of(turn).recall(SharedValues).draw(turn, key))


def generate_key_values(turn: Round) -> Steps:
    keys = schedule_of(turn).recall(AnyRegisters)
    if turn.request:
        yield from request_register(turn, keys)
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
    steps: list[list[object]] = []
    for _ in range(turn.randint(1, 4)):
        if turn.random() < 0.5:
            key = keys.draw(turn, True)
            steps.append([write, key, schedule_of(turn).recall(SharedValues).draw(turn, key)])
        else:
            steps.append(["r", keys.draw(turn, False), None])
    yield turn.call("transact", steps + [["r", key, None] for key in keys.list_due(turn)])


def generate_list_transactions(turn: Round) -> Steps:
    return generate_register_transactions(turn, "append")
