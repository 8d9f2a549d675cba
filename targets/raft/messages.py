"""The messages of akka-raft, under their original names, as immutable tuples that nodes can share.

Replies to clients, membership changes and log compaction are omitted, since the case studies do not
involve them.
"""

from __future__ import annotations

from typing import NamedTuple


class Entry(NamedTuple):
    """A log entry. `idx` is the index that its leader gave it, from 1 (from 0 in the old variants)."""

    command: str
    term: int
    idx: int


class ChangeConfiguration(NamedTuple):
    """The bootstrap message, which tells a node the members of the cluster."""

    members: tuple[str, ...]


class RequestConfiguration(NamedTuple):
    """An unconfigured node's request for the configuration, sent to a leader that contacts it."""


class ClientMessage(NamedTuple):
    """A client's request to append a command to the log."""

    command: str


class BeginElection(NamedTuple):
    """A candidate's message to itself, which makes it request votes."""


class ElectedAsLeader(NamedTuple):
    """A new leader's message to itself, which makes it start replicating."""


class RequestVote(NamedTuple):
    """A candidate asks for a vote and tells how far its log goes."""

    term: int
    candidate: str
    last_term: int
    last_index: int


class VoteCandidate(NamedTuple):
    """A granted vote."""

    term: int


class DeclineCandidate(NamedTuple):
    """A refused vote."""

    term: int


class AppendEntries(NamedTuple):
    """A leader's entries to append after (prev_term, prev_index). Without entries, it is a heartbeat."""

    term: int
    prev_term: int
    prev_index: int
    entries: tuple[Entry, ...]
    leader_commit: int


class AppendSuccessful(NamedTuple):
    """A follower's acceptance of AppendEntries. As in akka-raft, `term` is that of its last entry."""

    term: int
    last_index: int


class AppendRejected(NamedTuple):
    """A follower's rejection of AppendEntries. Only the old variants read `last_index`."""

    term: int
    last_index: int


def without_terms(label: str, message: object) -> object:
    """Return a message without its terms, so that it still matches after minimization removes an election."""
    if isinstance(message, AppendEntries):
        entries = tuple([entry.command for entry in message.entries])
        return label, message.prev_index, entries
    if isinstance(message, RequestVote):
        return label, message.candidate, message.last_index
    if isinstance(message, AppendSuccessful):
        return label, message.last_index
    if isinstance(message, (VoteCandidate, DeclineCandidate, AppendRejected)):
        return label
    return message


def term_of(label: str, message: object) -> int | None:
    """Return a message's term as its logical clock, or None if it has none."""
    term = getattr(message, "term", None)
    return term if isinstance(term, int) else None
