"""Read a pysyncobj node's state from the library's private attributes, for invariants and traces.

The library only appends to its log or truncates it, so the identity of the last entry shows whether the
log has changed. Since the attributes are private, run the tests against each new release.
"""

from __future__ import annotations

import pickle
from collections import namedtuple
from collections.abc import Sequence
from operator import itemgetter
from typing import Any, NamedTuple

from demi.core.invariant import View
from demi.targets.raft.invariants import CANDIDATE, FOLLOWER, LEADER

_fields = itemgetter(
    "_SyncObj__raftState",
    "_SyncObj__raftCurrentTerm",
    "_SyncObj__votedForNodeId",
    "_SyncObj__raftLeader",
    "_SyncObj__raftCommitIndex",
    "_SyncObj__raftLastApplied",
    "_SyncObj__raftLog",
)
_ROLES = (FOLLOWER, CANDIDATE, LEADER)  # by the library's numbers
_record: Any = namedtuple  # its type is made while it runs
_LEADS = _ROLES.index(LEADER)


class Entry(NamedTuple):
    """A log entry. `command` is the client's value, or a word for one of the library's own entries."""

    command: Any
    term: int
    idx: int


class Seen(NamedTuple):
    """The observed state of a pysyncobj node, compatible with `demi.targets.raft.invariants`.

    Attributes:
        commit, applied: Log indexes, starting at 1.
        match: A leader's match index for each node; None for other roles.
    """

    role: str
    term: int
    vote: str
    leader: str
    commit: int
    applied: int
    match: tuple[int, ...] | None
    log: tuple[Entry, ...]

    @property
    def first(self) -> int:
        """The index of `log[0]`, which is always 1 because the log is never compacted."""
        return 1


def election_deadline(machine: Any) -> float:
    """Return the time, on the node's own clock, at which its election timeout expires."""
    deadline: float = machine._SyncObj__raftElectionDeadline
    return deadline


class ClusterView(View):
    """The invariants' view of a pysyncobj cluster. A node is touched only if its observed state changed."""

    __slots__ = ("_logs", "_machines", "_match", "_raw", "_seen", "names", "touched")

    def __init__(self, names: Sequence[str], machines: list[object]) -> None:
        self.names = names
        self.touched: Sequence[int] = ()
        self._machines = machines
        self._raw: list[Any] = [None] * len(names)
        self._seen: list[Seen | None] = [None] * len(names)
        self._logs: list[tuple[list[object], tuple[Entry, ...]]] = [([], ())] * len(names)
        self._match = _record("Match", names)  # a field for each node

    def state(self, node: int) -> Seen | None:
        """Return a node's last observed state, or None while it is down."""
        return self._seen[node]

    def update_all(self) -> None:
        """Observe every node again."""
        for node in range(len(self.names)):
            self.update(node)
        self.touched = range(len(self.names))

    def update(self, node: int) -> None:
        """Observe one node again, after it may have changed."""
        self.look(node, self._machines[node])

    def look(self, node: int, machine: Any) -> Seen | None:
        """Observe a node through its `SyncObj`, and return its state. This runs after every step."""
        old = self._raw[node]
        if machine is None:
            self._raw[node] = self._seen[node] = None
            self.touched = () if old is None else (node,)
            return None
        raw = _fields(machine.__dict__)
        journal = raw[-1]._FileJournal__journal
        last, size = journal[-1], len(journal)
        match = tuple(machine._SyncObj__raftMatchIndex.values()) if raw[0] == _LEADS else None
        if (
            old is not None
            and raw == old[0]
            and last is old[1]
            and size == old[2]
            and match == old[3]
        ):
            self.touched = ()
            return self._seen[node]
        self._raw[node] = raw, last, size, match
        found = self._seen[node] = self._read(node, machine, raw, journal)
        self.touched = (node,)
        return found

    def _read(self, node: int, machine: Any, raw: tuple[Any, ...], journal: list[Any]) -> Seen:
        """Build a node's observed state from its raw fields, reusing the unchanged part of its log."""
        role, term, vote, leader, commit, applied, _ = raw
        last = journal[-1]
        before, log = self._logs[node]
        count = len(before)
        if len(journal) != count or last is not before[-1]:
            same = count if 0 < count <= len(journal) and journal[count - 1] is before[-1] else 0
            log = log[:same] + tuple([entry_of(*entry) for entry in journal[same:]])
            self._logs[node] = (journal[:], log)
        match = None
        if role == _LEADS:
            known = {peer.id: idx for peer, idx in machine._SyncObj__raftMatchIndex.items()}
            match = self._match(*[known.get(name, log[-1].idx) for name in self.names])
        return Seen(
            _ROLES[role],
            term,
            vote or "",
            "" if leader is None else leader.id,
            commit,
            applied,
            match,
            log,
        )


_ENTRIES: dict[tuple[bytes, int, int], Entry] = {}
_ENTRIES_MAX = 10_000


def entry_of(command: bytes, idx: int, term: int) -> Entry:
    """Decode a log entry. Equal entries are one shared object, which makes comparing logs fast."""
    key = (command, idx, term)
    entry = _ENTRIES.get(key)
    if entry is None:
        if len(_ENTRIES) >= _ENTRIES_MAX:
            _ENTRIES.clear()
        entry = _ENTRIES[key] = Entry(value_of(command), term, idx)
    return entry


def value_of(command: bytes) -> object:
    """Decode a log command into the client's value, or a word for one of the library's own commands."""
    word = {1: "no-op", 2: "membership", 3: "version"}.get(command[0])
    if word is not None:
        return word
    call = pickle.loads(command[1:])  # made by a node of this process
    return call[1][0] if isinstance(call, tuple) and call[1] else "call"


def readable(message: dict[str, Any]) -> dict[str, object]:
    """Return a message for display, with its log entries decoded and without its type."""
    shown = {key: part for key, part in message.items() if key != "type"}
    if "entries" in shown:
        shown["entries"] = [entry_of(*entry) for entry in shown["entries"]]
    if isinstance(shown.get("command"), bytes):
        shown["command"] = value_of(shown["command"])
    return shown


def digest_text(machine: object) -> str:
    """Return a node's state as text for hashing, without clocks and timestamps."""
    if machine is None:
        return "down"
    fields = machine.__dict__
    leader = fields["_SyncObj__raftLeader"]
    queue = fields["_SyncObj__commandsQueue"]._FastQueue__queue
    return repr(
        [
            fields["_SyncObj__raftState"],
            fields["_SyncObj__raftCurrentTerm"],
            fields["_SyncObj__votedForNodeId"],
            fields["_SyncObj__votesCount"],
            None if leader is None else leader.id,
            fields["_SyncObj__raftCommitIndex"],
            fields["_SyncObj__leaderCommitIndex"],
            fields["_SyncObj__raftLastApplied"],
            fields["_SyncObj__raftLog"]._FileJournal__journal,
            sorted((peer.id, n) for peer, n in fields["_SyncObj__raftNextIndex"].items()),
            sorted((peer.id, n) for peer, n in fields["_SyncObj__raftMatchIndex"].items()),
            sorted(peer.id for peer in fields["_SyncObj__connectedNodes"]),
            [(data, who and (who[0].id, who[1])) for data, who in queue],
        ]
    )
