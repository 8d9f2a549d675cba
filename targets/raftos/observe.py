"""What invariants and traces see of raftos: roles, terms, logs, and datagrams by their type."""

from __future__ import annotations

import json
from typing import Any, NamedTuple

from demi.interpose.framing.recognize import Codec
from demi.targets.raft.invariants import CANDIDATE, FOLLOWER, LEADER

_ROLES = {"Leader": LEADER, "Candidate": CANDIDATE, "Follower": FOLLOWER}


class Entry(NamedTuple):
    """One log entry."""

    command: str
    term: int
    idx: int


class Seen(NamedTuple):
    """The observed state of a raftos node, compatible with `demi.targets.raft.invariants`."""

    role: str
    term: int
    vote: str
    commit: int
    log: tuple[Entry, ...]
    first: int = 1


def seen(node: Any) -> Seen | None:
    """Return the observed state of a raftos node, or None if it has not started."""
    if node is None:
        return None
    state = node.state
    stored = state.storage.cache  # past its file: reading must change nothing
    log = tuple(
        Entry(json.dumps(entry["command"], sort_keys=True), entry["term"], index + 1)
        for index, entry in enumerate(state.log.cache)
    )
    vote = str(stored.get("voted_for") or "")
    role = _ROLES[type(state.state).__name__]
    return Seen(role, stored.get("term", 0), vote, state.log.commit_index, log)


def label(data: bytes) -> str:
    """Return a datagram's message type, such as `request_vote`."""
    return str(json.loads(data)["type"])


def read(data: bytes) -> object:
    """Decode a datagram for display, without its type."""
    return {key: value for key, value in json.loads(data).items() if key != "type"}


CODEC = Codec(label, read)
