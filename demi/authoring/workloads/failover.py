"""Check that the other servers serve while one has a fault."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from demi.core.assumptions import HAS_FAILOVER
from demi.core.invariant import FAILOVER, Detail, Memory, View
from demi.core.locations import WORKLOAD_CLIENT
from demi.faults import kinds
from demi.faults.in_force import find_absent_server, find_sole_victim, kind_in_force
from demi.history.workloads.ledger import Ledger

YOUNG_SECONDS = 30.0
"""Servers may still be finding each other for so long. Redis Sentinel needs ten seconds."""


@dataclass(frozen=True, slots=True)
class Failover:
    """The invariant of the promise `failover`. Its memory says whether a run has put it to the test.

    Attributes:
        seconds: The promised time, or None if the search only assumes that there is a failover.
        recovery: The further time of a cluster that may still have been recovering at the fault.
    """

    read: Callable[[View], Ledger]
    servers: Sequence[str]
    seconds: float | None
    recovery: float = 0.0
    name: str = FAILOVER
    doc: str = "While only one server has a fault, the others soon serve every operation."

    @property
    def must_apply(self) -> bool:
        return self.seconds is not None

    def start(self) -> Memory:
        return False

    def premise(self, view: View) -> bool:
        """Return whether a fault has outlasted the promise. A shorter one cannot show that it is broken."""
        ledger = self.read(view)
        is_owed = ledger.owes_failover(self._find_victim(view, ledger))
        return is_owed and ledger.fault_seconds > (self.seconds or 0.0)

    def is_served(self, view: View) -> bool:
        """Return whether nothing is owed now, since no server is away or each other one has served."""
        ledger = self.read(view)
        victim = self._find_victim(view, ledger)
        if self.seconds is None:
            return not victim or ledger.has_shown_failover(victim)
        return not victim or all(call.server == victim for call in ledger.list_unserved())

    def find_early(self, view: View, seconds: float) -> Detail | None:
        """Return the violation that is to be expected if a standstill of so many seconds goes on."""
        ledger = self.read(view)
        late = ledger.find_late_failover(
            self._find_victim(view, ledger), self.seconds, limit=seconds
        )
        return replace(late, condition=HAS_FAILOVER) if late and self.seconds is None else late

    def _find_victim(self, view: View, ledger: Ledger) -> str:
        if not (faults := view.faults):
            return ""
        members = [server for server in self.servers if server not in ledger.absent]
        if ledger.changing:  # Its action may be what cannot end.
            faults = [fault for fault in faults if kind_in_force(fault) is not kinds.ADMIN]
        # A server with a hung disk still sends heartbeats, so only a promise makes the others replace it.
        victim = "" if self.seconds is None else find_sole_victim(faults, self.servers)
        has_action = any(kind_in_force(fault) is kinds.ADMIN for fault in faults)
        return victim or ("" if has_action else find_absent_server(faults, members))

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        ledger = self.read(view)
        if not (victim := self._find_victim(view, ledger)):
            return memory, None
        late = ledger.find_late_failover(victim, self.seconds, self.recovery)
        if late is None:
            # A fault that ends before the promised time could not have broken the promise.
            is_tested = self.seconds is None or ledger.fault_seconds > self.seconds
            return memory or (is_tested and ledger.has_failed_over(victim)), None
        if self.seconds is None:
            return memory, replace(late, condition=HAS_FAILOVER)
        age = view.run_facts().now() - ledger.fault_seconds
        if age < YOUNG_SECONDS and WORKLOAD_CLIENT not in late.nodes:
            advice = (
                f"This fault came about {age:.0f} s after the start. If your servers may need longer to find"
                " each other, wait for that with @target.ready; otherwise their age is not the cause."
            )
            late = replace(late, advice=advice)
        return memory, late
