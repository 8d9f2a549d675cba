"""Decide when a service is started again, as Docker does, and whether its exit is a failure.

A native export has a copy of this file, so it imports only the standard library.
"""

from __future__ import annotations

# as in Docker
FIRST_RESTART_NS = 100_000_000
STEADY_NS = 10**10
DOUBLINGS_MAX = 9
AT_ONCE_NS = 10**9
"""A program that exits with 0 any later may have done a job of its own. It is a guess."""


class Restarts:
    """The exits of one service in one run. `policy` is its `restart`, such as `on-failure:3`."""

    def __init__(self, policy: str) -> None:
        self.policy, _, most = policy.partition(":")
        self._most = int(most or 0)
        self.count = self._exits_in_a_row = 0
        self._exits_routinely = False

    def applies_to(self, code: int) -> bool:
        return self.policy != "no" and (bool(code) or self.policy != "on-failure")

    def note_exit(self, code: int, life_ns: int, *, has_had_fault: bool) -> int | None:
        """Return the nanoseconds until the next start, or None if there is none."""
        self._exits_routinely |= not (code or has_had_fault)
        if life_ns > STEADY_NS:
            self._exits_in_a_row = 0
        exits = self._exits_in_a_row
        if not self.applies_to(code) or 0 < self._most <= self.count:
            return None
        self.count += 1
        self._exits_in_a_row += 1
        return FIRST_RESTART_NS << min(exits, DOUBLINGS_MAX)

    def is_failure(self, code: int, life_ns: int, *, has_got_message: bool) -> bool:
        """Judge an exit that has been noted. Some workers exit with 0 after each job, or if there is none."""
        may_have_worked = self._exits_routinely or has_got_message or life_ns >= AT_ONCE_NS
        return bool(code) or not may_have_worked
