"""Define what the search and the minimizer may ask of a cluster's invariants, beyond their verdict."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from math import inf
from typing import Protocol, cast, runtime_checkable

from demi.core.clusters.guarantees import Guarantees
from demi.core.exercise import Exercise
from demi.core.invariant import FAILOVER, Invariant, View, Violation


@runtime_checkable
class HasGoals(Protocol):
    """An invariant that has tested nothing unless some run reaches its goals."""

    def note_goals(self, view: View, record: Exercise) -> None: ...


@runtime_checkable
class WorkloadCheck(HasGoals, Protocol):
    """The invariant that judges the operations of a workload's clients."""

    @property
    def name(self) -> str: ...

    @property
    def is_silent(self) -> bool:
        """Whether the run goes past wrong results."""

    @property
    def guarantees(self) -> Guarantees:
        """The rows of the table of guarantees."""

    def can_go_on(self, view: View) -> bool:
        """Return whether the operations after a wrong result are checked too."""

    def follow_wrong_read(self, view: View) -> str:
        """Return what the later reads have shown about the first wrong one, or "" if none can."""

    def is_starting(self, view: View) -> bool:
        """Return whether the servers have not yet been ready."""

    def sees_loss(self, view: View) -> bool | None:
        """Return whether a loss was seen, or None if no read has succeeded since the data was erased."""

    def has_read_everything(self, view: View) -> bool:
        """Return whether the servers have returned all data since the last fault or change of load."""

    def count_values(self, view: View, *, since_fault: bool = False) -> tuple[int, int]:
        """Return how many values were acknowledged, and how many of those were read."""

    def remarks(self, view: View) -> Sequence[str]:
        """Return what the check has taken for granted in this run."""


def has_goals(invariants: Iterable[Invariant]) -> bool:
    # A model makes thousands of runs in a second, and `isinstance` with a protocol is slow.
    return any(hasattr(check, "note_goals") for check in invariants)


def list_workload_checks(invariants: Iterable[Invariant]) -> list[WorkloadCheck]:
    return [cast(WorkloadCheck, check) for check in invariants if hasattr(check, "sees_loss")]


def limit_of(invariants: Iterable[Invariant], *names: str) -> float:
    """Return the seconds after which the slowest obligation with one of some names, or with any, fails."""
    chosen = (check for check in invariants if not names or check.name in names)
    return max((getattr(check, "limit_seconds", 0.0) for check in chosen), default=0.0)


def count_confirmation_seconds(
    invariants: Iterable[Invariant], violation: Violation
) -> float | None:
    """Return for how long a run has only waited for its verdict, or None if that came at once."""
    if violation.invariant == FAILOVER:
        return inf  # All that follows the last fault only shows the standstill.
    if not violation.detail.is_hang:
        return None
    return limit_of(invariants, violation.invariant)
