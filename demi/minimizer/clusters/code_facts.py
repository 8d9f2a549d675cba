"""Compare which lines the servers run, and where they wait, in the experiments on one failure.

A line is *unusual* if no server runs it in a healthy cluster, and some server does in every failing run.
Passing runs refute no line, since they often contain the defect's step and lack only what exposes it.
Nor is a line unusual that a library for transport has, or that runs when a healthy cluster restarts a server
or reconnects. If even that fails, the lines of a start on an empty disk are left out instead.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence, Set

from demi.core.locations import UNUSUAL, CodePoint, Suspension, is_of_transport_library

WAIT_FRAMES = 2
"""A wait is known by its line and that of its caller, since the first may be a general helper."""


def _places(waits: Iterable[Suspension]) -> set[tuple[CodePoint, ...]]:
    return {wait.stack[:WAIT_FRAMES] for wait in waits}


class CodeFacts:
    """The lines and waits of a failing run, and what other runs say about them.

    Attributes:
        routine: The lines that the healthy cluster runs.
        found: The other lines and the stacks of each step, by its position.
        unusual: The lines that no failing run has refuted.
        waits: Where the servers wait at the end of every failing run, and not in the healthy one.
    """

    def __init__(
        self,
        routine: frozenset[CodePoint],
        found: Mapping[int, Sequence[Suspension]],
        waits: Sequence[Suspension],
    ) -> None:
        self.routine = routine
        self.found = found
        self.waits = [
            wait
            for wait in waits
            if not all(is_of_transport_library(one.path) for one in wait.stack)
        ]
        self._passing = Counter[tuple[CodePoint, ...]]()
        self._first_positions: dict[CodePoint, int] = {}
        for position, stacks in self.found.items():
            for one in stacks:
                if one.kind == UNUSUAL and not is_of_transport_library(one.stack[0].path):
                    self._first_positions.setdefault(one.stack[0], position)
        self.unusual = frozenset(self._first_positions)

    def note_harmless(self, lines: Set[CodePoint], waits: Sequence[Suspension]) -> None:
        """Refute the lines and waits of a harmless start, restart or lost connection."""
        self.unusual -= lines
        self.note_healthy(waits)

    def list_refutable(self, shared_steps: int) -> frozenset[CodePoint]:
        """Return the unusual lines that a run may lack if it begins with so many of the same steps."""
        return frozenset(one for one in self.unusual if self._first_positions[one] >= shared_steps)

    def note_failing(
        self, shared_steps: int, lines: set[CodePoint], waits: Sequence[Suspension]
    ) -> None:
        """Refute what another failing run lacks. It has run `lines` after the shared steps."""
        self.unusual -= self.list_refutable(shared_steps) - lines
        places = _places(waits)
        self.waits = [wait for wait in self.waits if wait.stack[:WAIT_FRAMES] in places]

    def note_healthy(self, waits: Sequence[Suspension]) -> None:
        """Refute the waits of a cluster that has had no fault."""
        places = _places(waits)
        self.waits = [wait for wait in self.waits if wait.stack[:WAIT_FRAMES] not in places]

    def note_passing(self, waits: Sequence[Suspension]) -> None:
        """Count the waits of a cluster that has recovered."""
        self._passing.update(_places(waits))

    def count_passing(self, wait: Suspension) -> int:
        """Return how many passing runs have ended with the same wait."""
        return self._passing[wait.stack[:WAIT_FRAMES]]

    def list_unusual(self, position: int) -> list[Suspension]:
        """Return the stacks of a step's unusual lines, in the order in which they ran."""
        found = self.found.get(position, ())
        return [one for one in found if one.kind == UNUSUAL and one.stack[0] in self.unusual]
