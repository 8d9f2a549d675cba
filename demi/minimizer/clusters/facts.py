"""Compare what the servers log in the experiments on one failure.

A *fact* is a kind of line that the healthy cluster does not log, in one period, or a line with a value that
the violation cites. Which node logs it does not matter, since roles change. Every experiment that still
fails refutes the facts that it lacks.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache
from typing import NamedTuple

from demi.core.invariant import Detail, list_cited_values
from demi.core.locations import WORKLOAD_CLIENT
from demi.core.log_lines import kind_of_line, without_prefix
from demi.minimizer.clusters.candidate import ExecutedStep

KIND_WORDS = 8
"""Later words of a line are mostly its arguments."""
CITED = -1
"""In place of a period: the line has a value that the violation cites."""


class Fact(NamedTuple):
    period: int
    kind: str


class Occurrence(NamedTuple):
    """A line in which a run shows a fact."""

    fact: Fact
    position: int
    """Of the step in the run."""
    line: int
    """Of the line in the step's log."""


@lru_cache(maxsize=4096)
def short_kind(line: str) -> str:
    """Return the first words of a line, without its time, level and numbers."""
    words = "".join(c if c.isalpha() else " " for c in kind_of_line(without_prefix(line))).split()
    return " ".join(words[:KIND_WORDS])


class Facts:
    """The facts of a failing run, and what other runs say about them.

    Attributes:
        routine: The kinds of lines that the healthy cluster logs.
        failing_runs: The number of failing runs that have been compared.
    """

    def __init__(
        self, names: Sequence[str], log: Sequence[ExecutedStep], violation: Detail
    ) -> None:
        self._names = names
        self._log = log
        self._violation = violation
        self.routine: set[str] = set()
        self.failing_runs = 1
        self._unrefuted = {occurrence.fact for occurrence in self._read(log, violation)}
        self._passing: list[set[Fact]] = []

    def note_healthy(self, log: Sequence[ExecutedStep]) -> None:
        """Learn the routine from steps of a cluster that has started and had no fault."""
        self.routine |= {short_kind(line) for step in log for line in step.log}

    def note_failing(self, log: Sequence[ExecutedStep], violation: Detail) -> None:
        """Refute the facts that another failing run lacks."""
        facts = {occurrence.fact for occurrence in self._read(log, violation)}
        # A step that was withheld comes late, and a freeze may join two periods or add one.
        kinds = {fact.kind for fact in facts if fact.period != CITED}
        has_same_periods = log[-1].period == self._log[-1].period
        self._unrefuted = {
            fact
            for fact in self._unrefuted
            if fact in facts
            or (fact.period != CITED and not has_same_periods and fact.kind in kinds)
        }
        self.failing_runs += 1

    def note_passing(self, log: Sequence[ExecutedStep]) -> None:
        self._passing.append({occurrence.fact for occurrence in self._read(log, None)})

    def find_unrefuted(self) -> list[Occurrence]:
        """Return where the run first shows each fact that all failing runs have, on each node."""
        occurrences = self._read(self._log, self._violation)
        return [occurrence for occurrence in occurrences if occurrence.fact in self._unrefuted]

    def passing_share(self, fact: Fact) -> float:
        """Return the share of the passing runs that have a fact too."""
        return sum(fact in facts for facts in self._passing) / (len(self._passing) or 1)

    def _read(self, log: Sequence[ExecutedStep], violation: Detail | None) -> list[Occurrence]:
        cited = list_cited_values(violation) if violation else ()
        found: dict[tuple[int, Fact], Occurrence] = {}
        for position, step in enumerate(log):
            node = step.node
            # What a server prints when it starts is no news.
            for number, line in enumerate(() if step.is_external else step.log):
                kind = short_kind(line)
                if any(value in line for value in cited):
                    fact = Fact(CITED, kind)
                elif (
                    step.period
                    and self._names[node] != WORKLOAD_CLIENT
                    and kind not in self.routine
                ):
                    fact = Fact(step.period, kind)
                else:
                    continue
                found.setdefault((node, fact), Occurrence(fact, position, number))
        return [*found.values()]
