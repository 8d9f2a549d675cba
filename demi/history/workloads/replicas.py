"""Read the comparisons of the servers' own states, which `side_clients.py` logs."""

from __future__ import annotations

import json
from collections import Counter
from contextlib import suppress

from demi.core.client_lines import BEGINS, COMPARISON, ENDS, OK
from demi.core.invariant import Detail

REPLICAS_AGREE = "replicas_agree"
"""The name of the obligation that asks `find_difference`."""


class ReplicaStates:
    """The latest comparison of a run.

    Attributes:
        agreed: How often the servers have agreed on each state.
    """

    def __init__(self) -> None:
        self.agreed = Counter[str]()
        self._states: dict[str, tuple[str, str]] = {}
        self._is_current = self._has_begun_since_fault = False

    def note_fault(self) -> None:
        self._is_current = self._has_begun_since_fault = False

    def add_line(self, line: str) -> None:
        if line == f"{COMPARISON} {BEGINS}":
            self._has_begun_since_fault = True
        elif line.startswith(prefix := f"{COMPARISON} {ENDS}: "):
            with suppress(ValueError):  # The user's operations have printed it.
                states = json.loads(line.removeprefix(prefix)).items()
                self._states = {server: (status, text) for server, (status, text) in states}
                self._is_current = self._has_begun_since_fault
                if self._compare() is None:
                    self.agreed.update({text: 1 for _, text in self._states.values()})

    def find_unready(self) -> str | None:
        """Return why the servers have never agreed, which before any fault is a mistake of the target."""
        if self.agreed:
            return None
        states = "; ".join(f"{server}: {text}" for server, (_, text) in self._states.items())
        return f"state never returned the same on all servers ({states or 'it was not called'})"

    def find_difference(self) -> Detail | None:
        """Return how the servers differ, unless they have agreed since the last fault and still do."""
        if self._states and not self._is_current:
            return Detail((), "the servers were not compared since the last fault", "no answer")
        return self._compare()

    def _compare(self) -> Detail | None:
        # The texts must stay the same while the states move on, since a new one is progress.
        rows = tuple((server, "state()", text) for server, (_, text) in self._states.items())
        for server, (status, _) in self._states.items():
            if status != OK:
                text = f"{server} does not return its state, although all faults are repaired"
                return Detail((server,), text, "no answer", rows=rows)
        counts = Counter(self._states.values())
        if len(counts) <= 1:
            return None
        odd = min(self._states, key=lambda server: counts[self._states[server]])
        text = "the servers' own states differ, although all faults are repaired and the clients have rested"
        return Detail((odd,), text, "differ", rows=rows)
