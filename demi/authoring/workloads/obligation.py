"""Check the deadlines of a workload's debts in virtual time."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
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
    """An obligation in which each debt has a clock of its own."""

    list_debts: Callable[[View], Sequence[Debt]] = field(kw_only=True)

    @property
    def patience_seconds(self) -> float:
        return choose_patience(self.limit_seconds)

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        debts = self.list_debts(view)
        if not debts:  # Only a line of the log or a fault can change that.
            return None, None
        view.ask_every_step()
        if is_disturbed(run := view.run_facts()):
            return _InDebt(), None
        clocks = advance_clocks(memory.clocks if memory else (), debts, run.now())
        seconds, oldest = find_oldest(clocks, debts)
        is_overdue = 0 < self.limit_seconds <= seconds
        return _InDebt(clocks, seconds), self.describe_hang(oldest.detail) if is_overdue else None


@dataclass(frozen=True, slots=True)
class LostRegisterWrites(RecoveryObligation):
    """Reports under the name of the registers' invariant, which the first wrong read has violated."""

    label = LOST_WRITES
