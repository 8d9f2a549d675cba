"""Check the deadlines of a workload's debts in virtual time."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from demi.authoring.liveness import Obligation
from demi.authoring.progress import Stall, is_disturbed
from demi.core.clusters.guarantees import LOST_WRITES
from demi.core.invariant import Detail, Memory, View
from demi.history.workloads.deadlines import (
    Clock,
    Debt,
    advance_clocks,
    choose_patience,
    find_oldest,
)


class _InDebt(NamedTuple):
    clocks: tuple[Clock, ...] = ()
    seconds: float = 0.0

    @property
    def stall(self) -> Stall:
        """How near the limit is, in the form in which every obligation tells that."""
        return Stall((), self.seconds, 0, 0.0, 0.0, ())


@dataclass(frozen=True, slots=True)
class RecoveryObligation(Obligation):
    """An obligation in which each debt has a clock of its own.

    Attributes:
        lenient_seconds: If it is not 0, `limit_seconds` applies only to a debt that `is_final`, and this
            longer time to all others.
        least_certain_seconds: A shorter limit than this makes a violation only possible.
    """

    list_debts: Callable[[View], Sequence[Debt]] = field(kw_only=True)
    is_final: Callable[[View, Debt], bool] = field(kw_only=True, default=lambda view, debt: False)
    lenient_seconds: float = 0.0
    least_certain_seconds: float = 0.0

    @property
    def patience_seconds(self) -> float:
        # A debt is overdue only once a call has shown it after the limit.
        return max(choose_patience(self.limit_seconds), self.lenient_seconds + self.limit_seconds)

    def with_limit(self, seconds: float) -> RecoveryObligation:
        return replace(self, limit_seconds=seconds, lenient_seconds=0.0)

    def with_deadline(self, seconds: float) -> RecoveryObligation:
        """Do what `with_limit` does, for a violation that is reported."""
        return replace(self.with_limit(seconds), least_certain_seconds=self.limit_seconds)

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        debts = self.list_debts(view)
        if not debts:  # Only a line of the log or a fault can change that.
            return None, None
        view.ask_every_step()
        if is_disturbed(run := view.run_facts()):
            return _InDebt(), None
        clocks = advance_clocks(memory.clocks if memory else (), debts, run.now())
        seconds, oldest = find_oldest(clocks, debts)
        return _InDebt(clocks, seconds), self._describe_overdue(view, oldest, seconds)

    def _describe_overdue(self, view: View, debt: Debt, seconds: float) -> Detail | None:
        if not 0 < self.limit_seconds <= seconds:
            return None
        if self.lenient_seconds and not self.is_final(view, debt):
            is_overdue = seconds >= self.lenient_seconds
            patient = self.with_limit(self.lenient_seconds)
            return patient.describe_hang(debt.detail) if is_overdue else None
        hang = self.describe_hang(debt.detail)
        if self.limit_seconds >= self.least_certain_seconds:
            return hang
        condition = "the servers would not have recovered later; recovery=SECONDS states a limit"
        return replace(hang, condition=hang.condition or condition)


@dataclass(frozen=True, slots=True)
class LostRegisterWrites(RecoveryObligation):
    """Reports under the name of the registers' invariant, which the first wrong read has violated."""

    label = LOST_WRITES
