"""Watch the output of a native attempt for the events on which its steps wait.

This file is copied into exported folders, so it imports only the standard library and its neighbours.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from demi.core.log_lines import classify_line, has_line

AWAIT_LINE = "await_line"
AWAIT_LEADER = "await_leader"
REST_CLIENTS = "rest_clients"
OPERATION = "operation"
RESUME_CLIENTS = "resume_clients"
WAITS = (AWAIT_LINE, AWAIT_LEADER)
OF_CLIENTS = (REST_CLIENTS, OPERATION, RESUME_CLIENTS)


class EventWatch:
    """`leader` is the server that has last logged the line of an election, and `elected_at` says when."""

    def __init__(self, steps: Iterable[Mapping[str, Any]], claim: str) -> None:
        self._kinds = {step["action"] for step in steps if step["do"] == AWAIT_LINE}
        self._claim = claim
        self._seen: dict[str, float] = {}
        self.leader = ""
        self.elected_at = 0.0

    def note_line(self, node: str, line: str, now: float) -> None:
        kind = classify_line(line)
        if self._claim and has_line([kind], self._claim):
            self.leader = node
            self.elected_at = now
        for wanted in self._kinds:
            if has_line([kind], wanted):
                self._seen.setdefault(wanted, now)

    def forget(self, *, with_election: bool) -> None:
        """Let only later events end a wait."""
        self._seen.clear()
        if with_election:
            self.elected_at = 0.0

    def find_time(self, wait: Mapping[str, Any]) -> float:
        """Return when the event of a wait has come, or 0."""
        return (
            self.elected_at if wait["do"] == AWAIT_LEADER else self._seen.get(wait["action"], 0.0)
        )
