"""Read the comparisons of the servers' own states, which the client logs."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress

from demi.core.clusters.client_lines import BEGINS, COMPARISON, ENDS, OK, OMITS, RESTED
from demi.core.clusters.guarantees import REPLICAS_AGREE
from demi.core.invariant import Detail, Violation
from demi.history.workloads.deadlines import Debt


def count_states(violation: Violation) -> int:
    """Return how many different states the replicas have, or 0 if the violation is about something else."""
    is_difference = violation.invariant == REPLICAS_AGREE and violation.detail.kind == "differ"
    return len({row[-1] for row in violation.detail.rows}) if is_difference else 0


class ReplicaStates:
    """The latest comparison of a run.

    Attributes:
        agreed: How often the servers have agreed on each state.
        omitted: What each server that is no replica has returned or raised.
        progress: In how many rests of the clients some were still catching up with the others.
    """

    def __init__(self) -> None:
        self.agreed = Counter[str]()
        self._states: dict[str, tuple[str, str]] = {}
        self._is_current = self._has_begun_since_fault = False
        self.omitted: dict[str, str] = {}
        self._difference: Detail | None = None
        """What the latest comparison has shown in which all servers have answered."""
        self._comparisons = self._failed_rests = self.progress = 0
        self._compared_at = -1
        self._first_without_calls = self._last_with_progress = 0
        """Numbers of comparisons: the first since the last call, and the last that saw a catching up."""
        self._moved = [set[str](), set[str]()]
        """The servers whose states have changed in the last two intervals in which clients worked."""
        self._began_at = self._agreed_at = self._rested_at = -1

    @property
    def servers(self) -> list[str]:
        return [*self._states]

    def note_fault(self) -> None:
        self._is_current = self._has_begun_since_fault = False
        self._difference = None
        self._agreed_at = -1

    def add_line(self, line: str, position: int) -> None:
        if not line.startswith(prefix := f"{COMPARISON} "):
            return
        word, _, data = line.removeprefix(prefix).partition(": ")
        with suppress(ValueError):  # The user's operations have printed it.
            if word == BEGINS:
                self._has_begun_since_fault = True
                self._began_at = position
            elif word == ENDS:
                self._note_progress(states := json.loads(data), position)
                self._note_states(states)
            elif word == OMITS:
                self.omitted.update(json.loads(data))
        if word == RESTED:
            self._rested_at = position
            self._failed_rests += self._difference is not None and not self._list_silent()
            # Early in a rest, even a replica without a backlog still applies the latest writes.
            middle = (self._first_without_calls + self._comparisons - 1) / 2
            self.progress += self._last_with_progress > middle

    def _note_progress(self, states: Mapping[str, Sequence[str]], position: int) -> None:
        changed = [one for one, state in states.items() if tuple(state) != self._states.get(one)]
        have_answered = all(
            status == OK for status, _ in (*states.values(), *self._states.values())
        )
        if position == self._compared_at and have_answered and changed:
            # Those that stand still are up to date if the latest operations have changed their state.
            if any(moved.difference(changed) for moved in self._moved):
                self._last_with_progress = self._comparisons
        elif position != self._compared_at:
            self._first_without_calls = self._comparisons
            self._moved = [self._moved[1], {*changed}]
        self._compared_at = position

    def _note_states(self, states: Mapping[str, Sequence[str]]) -> None:
        self._states = {server: (status, text) for server, (status, text) in states.items()}
        self._is_current = self._has_begun_since_fault
        self._comparisons += 1
        if (difference := self._compare()) is None:
            self.agreed.update({text: 1 for _, text in self._states.values()})
        if self._is_current and not self._list_silent():
            self._difference, self._agreed_at = difference, -1 if difference else self._began_at

    def list_debts(self, owed_until: int, last_write: int) -> Iterator[Debt]:
        """Yield what is left until the servers have agreed after a position, and the clients work again."""
        if not self.agreed:
            return
        if self._is_current:
            yield from (Debt(one.nodes, one, self._comparisons) for one in self._list_silent())
        if self._difference is not None:
            yield Debt("differ", self._difference, self._failed_rests)
        elif self._agreed_at < owed_until:
            yield Debt(
                "compare", Detail((), "the servers never all returned their states together")
            )
        elif last_write <= self._rested_at:  # A fault would find all replicas up to date.
            yield Debt("work", Detail((), "the clients have not worked since their rest"))

    def find_unready(self) -> str | None:
        """Return why the servers have never agreed, which before any fault is a mistake of the target."""
        if self.agreed:
            return None
        states = "; ".join(f"{server}: {text}" for server, (_, text) in self._states.items())
        return f"state never returned the same on all servers ({states or 'it was not called'})"

    def _list_rows(self) -> tuple[tuple[str, str, str], ...]:
        return tuple((server, "state()", text) for server, (_, text) in self._states.items())

    def _list_silent(self) -> list[Detail]:
        text = "does not return its state, although all faults are repaired"
        return [
            Detail((server,), f"{server} {text}", "no answer", rows=self._list_rows())
            for server, (status, _) in self._states.items()
            if status != OK
        ]

    def _compare(self) -> Detail | None:
        if silent := self._list_silent():
            return silent[0]
        counts = Counter(self._states.values())
        if len(counts) <= 1:
            return None
        odd = min(self._states, key=lambda server: counts[self._states[server]])
        text = "the servers' own states differ, although all faults are repaired and the clients have rested"
        return Detail((odd,), text, "differ", rows=self._list_rows())
