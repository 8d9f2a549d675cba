"""Choose the operations of one round for keys whose reads may be stale.

A write can hide the loss of an earlier one. So a key is overwritten only after all servers have returned its
value, by a client that has just read it, and some keys never are.
"""

from __future__ import annotations

from collections import defaultdict

from demi.authoring.workloads.client.keys import KeysInTurn, read_keys
from demi.authoring.workloads.client.rounds import Invocation, Result, Round, Steps, schedule_of
from demi.authoring.workloads.client.schedule import read_clock
from demi.core.clusters.client_lines import CHECK, FILL_KEYS, FILL_ORDER, WRITE, server_of

MAX_UNSETTLED_READS = 24
"""A round reads up to so many keys that are new or differ between servers, beside those whose turn it is."""
KEPT_KEY_INTERVAL = 3
"""Of so many keys, one is never overwritten."""
LEAST_AGE_PERIODS = 3
"""A key is not overwritten sooner, so that a store which orders writes by coarse timestamps sees no tie."""


class SeenValues(KeysInTurn):
    """What each server has last returned for each key, since that key was last written."""

    def __init__(self) -> None:
        super().__init__()
        self.seen = defaultdict[str, dict[str, int | None]](dict)
        self.written_at: dict[str, float] = {}
        """For each key with an acknowledged write, when its latest write has ended or begun."""
        self._readers: dict[str, None] = {}
        self._replaced: set[int | None] = {None}
        self._requested_number = 0

    def name_requested_key(self) -> str:
        """Return a key that no earlier request has got, even at the same moment."""
        self._requested_number = max(self._requested_number, round(read_clock() * 100)) + 1
        return f"k{self._requested_number}"

    def note(self, client: str, call: Invocation, result: Result) -> None:
        super().note(client, call, result)
        key, server = call.arguments[0], server_of(client)
        if call.name == "read" and result.is_ok:
            self.seen[key][server], self._readers[server] = result.value, None
        elif call.name == "read":
            # The server may have restarted, so nothing is overwritten until it has been read again.
            for values in self.seen.values():
                values.pop(server, None)
        elif result.is_ok:
            self.written_at[key] = read_clock()
            self.seen[key].clear()

    def is_settled(self, key: str, server: str, members: list[str]) -> bool:
        """Return whether a server has the newest value of a key, and no other one is known to differ."""
        values = {value for one, value in self.seen[key].items() if one in members}
        return self.seen[key].get(server) not in self._replaced and len(values) == 1

    def overwrite(self, turn: Round, key: str) -> Steps:
        old, self.written_at[key] = self.seen[key][turn.server], read_clock()
        if (yield turn.call("write", key, turn.new_value())).is_ok:
            self._replaced.add(old)
        else:  # Some stores only insert, and still have to show that they take writes.
            yield from write_new_key(turn, self)

    def list_replaceable(self, members: list[str], latest: float) -> list[str]:
        """Return the keys that may be overwritten, and were last written before some time."""
        readers = [server for server in self._readers if server in members]
        return [
            key
            for index, (key, time) in enumerate(self.written_at.items(), 1)
            if index % KEPT_KEY_INTERVAL
            and time < latest
            and all(self.is_settled(key, server, members) for server in readers)
        ]


def write_new_key(turn: Round, known: SeenValues) -> Steps:
    """Clients that meet write the same key, on whose value the servers must then come to agree."""
    number = round(read_clock() * 100)
    while any(known.seen[f"k{number}"].values()):
        number += 1
    yield turn.call("write", f"k{number}", turn.new_value())


def request_stale_key(turn: Round, known: SeenValues) -> Steps:
    if turn.request == CHECK:
        yield turn.pause(2 * LEAST_AGE_PERIODS)  # A fill may overwrite the keys right afterwards.
        yield from read_keys(turn, [*reversed(known.written_at)])
    elif turn.request == FILL_ORDER:
        yield turn.call("write", FILL_KEYS[turn.number % len(FILL_KEYS)], turn.new_value())
    elif turn.request == WRITE:
        yield turn.call("write", known.name_requested_key(), turn.new_value())
    else:
        yield turn.call("read", known.last_acknowledged)


def generate_stale_keys(turn: Round) -> Steps:
    schedule = schedule_of(turn)
    known, members = schedule.recall(SeenValues), schedule.list_working()
    if turn.request:
        yield from request_stale_key(turn, known)
        return
    keys = known.sort_by_last_read(turn.server, [*known.written_at])
    settled = [key for key in keys if known.is_settled(key, turn.server, members)]
    unsettled = [key for key in keys if key not in settled]
    due = unsettled[: 1 if turn.is_burst else MAX_UNSETTLED_READS] + known.choose_rereads(
        turn, settled
    )
    yield from read_keys(turn, due or keys[:1] or [f"k{round(read_clock() * 100)}"])
    latest = read_clock() - LEAST_AGE_PERIODS * schedule.plan["period"]
    old = [
        key
        for key in known.list_replaceable(members, latest)
        if key in due and turn.server in known.seen[key]
    ]
    if old and turn.client == turn.server and not turn.is_probe and turn.random() < 0.8:
        yield from known.overwrite(turn, min(old, key=known.written_at.__getitem__))
    else:
        yield from write_new_key(turn, known)
