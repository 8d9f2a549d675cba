"""The guarantees that a search of a workload tests, and which of them a violation breaks."""

from __future__ import annotations

from enum import StrEnum
from typing import NamedTuple

from demi.core.clusters.evidence import DISAGREEMENT
from demi.core.formatting import plural
from demi.core.invariant import (
    AVAILABLE,
    CRASH,
    FAILOVER,
    MISSING_ON_A_SERVER,
    REMOVED_THEN_READ,
    STALE_READ,
    Violation,
)
from demi.core.locations import WORKLOAD_CLIENT

FRESH_READS = "fresh_reads"
RIGHT_RESULTS = "right_results"
DURABILITY = "durability"
POWER_LOSS = "power_loss"
FAILED_WRITE = "failed_write"
COMPACTION = "compaction"
CATCH_UP = "catch_up"
REMOVALS = "removals"
REPLICAS_AGREE = "replicas_agree"
RESTART = "restart"
MAJORITY = "majority"
RECOVERY = "recovery"
CLIENTS = "clients"
DEAD_HOLDER = "dead_holder"
STALE_OR_LOST = "stale_or_lost"
"""The names of the rows in the JSON output. An invariant of the user's has a row under its own name."""

TITLES = {
    FRESH_READS: "reads are fresh",
    RIGHT_RESULTS: "only written values are read",
    DURABILITY: "acknowledged writes survive",
    POWER_LOSS: "they survive a power loss",
    FAILED_WRITE: "they survive a failed write",
    COMPACTION: "they survive a compaction",
    CATCH_UP: "a server catches up after one",
    REMOVALS: "removed values stay removed",
    REPLICAS_AGREE: "replicas agree",
    RESTART: "servers restart and stay up",
    MAJORITY: "a majority serves",
    RECOVERY: "all serve after the repair",
    CLIENTS: "clients recover",
    STALE_OR_LOST: "no read returns an old value",
}
IMPLIED = {
    FRESH_READS: (STALE_OR_LOST,),
    DURABILITY: (STALE_OR_LOST,),
    POWER_LOSS: (DURABILITY, STALE_OR_LOST),
    FAILED_WRITE: (DURABILITY, STALE_OR_LOST, RESTART),
    COMPACTION: (DURABILITY, STALE_OR_LOST, RESTART),
    CATCH_UP: (REPLICAS_AGREE, RECOVERY),
    REMOVALS: (DURABILITY, STALE_OR_LOST),
}
"""A row cannot hold while one that it implies is broken."""
AFTER_COMPACTION = {
    DURABILITY: COMPACTION,
    POWER_LOSS: COMPACTION,
    REMOVALS: COMPACTION,
    RESTART: COMPACTION,
    REPLICAS_AGREE: CATCH_UP,
    MAJORITY: CATCH_UP,
    RECOVERY: CATCH_UP,
}
"""The further row that a failure breaks if it was seen only after a compaction."""
AFTER_DISK_FAULT = POWER_LOSS, FAILED_WRITE
"""The rows that a loss breaks in place of `DURABILITY`, if its run has had such a fault."""
NO_FAILED_WRITES = "failed writes"
"""The name under which a search says why it has left those out."""
WRONG_RESULTS = "wrong_results"
LOST_WRITES = "lost_writes"
"""In the setting `goes_past`: a workload's check of each result, and the obligation of registers."""
SHARED_CAUSES = "Broken rows can share a cause, and one row can hide several."
CRASH_LOOP = "keeps exiting"
SERVERS_DISAGREE = "servers disagree"
CLIENT_STUCK = "client stuck"
CLIENT_STALE = "client stale"
"""These begin the keys of violations that belong to another row than the others of their invariant."""
CLIENT_SURVIVES = "client_survives"
"""The name of the invariant that a client's program does not die after a fault."""


class Guarantee(NamedTuple):
    """A row of a workload. `obstacle` says why no search of the target tests it, and what to declare."""

    name: str
    title: str
    obstacle: str = ""


def make_guarantee(name: str, obstacle: str = "") -> Guarantee:
    return Guarantee(name, TITLES[name], obstacle)


KEEPS_WRITES = make_guarantee(DURABILITY), make_guarantee(POWER_LOSS)
"""The rows of every workload that reads its writes back."""


class Guarantees(NamedTuple):
    """The rows of one workload.

    Attributes:
        result_check: The name of the invariant that judges each result at once.
        loss_check: The name of the obligation that acknowledged writes are read back.
        loss_keys: The keys with which the first of these reports a lost write.
    """

    rows: tuple[Guarantee, ...]
    result_check: str
    loss_check: str
    loss_keys: tuple[str, ...] = ()

    def find_broken(self, violation: Violation, *, disk_fault: str) -> str:
        """Return the name of the row that a violation breaks.

        `disk_fault` is the row in `AFTER_DISK_FAULT` of the latest such fault before it, or "".
        """
        detail = violation.detail
        invariant = violation.invariant
        # The node alone is no sign: an invariant that names none gets the node of the step in which it fails.
        has_ended = invariant in (CRASH, CLIENT_SURVIVES)
        is_blamed = detail.kind in (CLIENT_STUCK, CLIENT_STALE)
        if detail.nodes[:1] == (WORKLOAD_CLIENT,) and (has_ended or is_blamed):
            return CLIENTS
        if invariant == CRASH or detail.kind == CRASH_LOOP:
            return RESTART
        if invariant in (AVAILABLE, FAILOVER):
            return RECOVERY if invariant == AVAILABLE else MAJORITY
        if invariant not in (self.result_check, self.loss_check):
            return invariant
        has_row = any(row.name == disk_fault for row in self.rows)
        if detail.kind == REMOVED_THEN_READ:
            return disk_fault if has_row else REMOVALS
        if invariant == self.result_check and not (detail.is_hang or detail.key in self.loss_keys):
            return self._find_wrong_result(violation)
        symptom = detail.evidence.symptom if detail.evidence else ""
        if symptom == DISAGREEMENT or detail.kind in (MISSING_ON_A_SERVER, SERVERS_DISAGREE):
            return REPLICAS_AGREE
        return disk_fault if has_row else DURABILITY

    def _find_wrong_result(self, violation: Violation) -> str:
        """An old value is a stale read only if the newer one came back. Otherwise it may as well be lost."""
        evidence = violation.detail.evidence
        if violation.detail.diagnosis is STALE_READ:
            return FRESH_READS
        return STALE_OR_LOST if evidence and evidence.expected else RIGHT_RESULTS


class RequiredTest(NamedTuple):
    """Something that a run must have done before a row holds, or one that implies it.

    Attributes:
        text: It completes the sentence "No run has ...".
    """

    guarantee: str
    text: str


class BrokenRun(NamedTuple):
    """A run that has broken a guarantee."""

    guarantee: str
    seed: int
    fingerprint: str
    is_certain: bool
    follows_compaction: bool = False


class RowState(StrEnum):
    """The values appear in the JSON output."""

    BROKEN = "broken"
    POSSIBLY_BROKEN = "possibly broken"
    """Only under an assumption that the user has not chosen."""
    HELD = "held"
    NOT_TESTED = "not tested"


class GuaranteeRow(NamedTuple):
    """What one search has shown about one guarantee.

    Attributes:
        runs: How many runs have broken it, or else have held it and could have broken it.
        findings: The numbers of the findings that break it.
        seed: That of the first run that has broken it.
        reason: Why it was not tested, and what to do about that.
    """

    name: str
    title: str
    state: RowState
    runs: int = 0
    findings: tuple[int, ...] = ()
    seed: int | None = None
    reason: str = ""

    def describe(self) -> str:
        """Return the state with its evidence, as in `broken: finding 2` or `held in 12 runs`."""
        if self.state is RowState.HELD:
            return f"held in {plural(self.runs, 'run')}"
        if self.state is RowState.NOT_TESTED:
            return f"{self.state}: {self.reason}"
        if not self.findings:
            return f"{self.state} in the run with seed {self.seed}"
        numbers = ", ".join(map(str, self.findings))
        return f"{self.state}: {'findings' if self.findings[1:] else 'finding'} {numbers}"
