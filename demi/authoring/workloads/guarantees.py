"""List the guarantees of a workload, with what keeps a search from testing one."""

from __future__ import annotations

from demi.core.clusters.guarantees import (
    CATCH_UP,
    COMPACTION,
    FAILED_WRITE,
    MAJORITY,
    RECOVERY,
    REMOVALS,
    REPLICAS_AGREE,
    RESTART,
    Guarantees,
    make_guarantee,
)
from demi.history.transactions import LOST_APPEND
from demi.history.workloads.ledger import Ledger


def list_guarantees(
    ledger: Ledger,
    result_check: str,
    loss_check: str,
    *,
    server_count: int,
    has_state: bool,
    may_stop: bool,
    can_fill: bool,
    has_removal: bool,
) -> Guarantees:
    """Return the rows of a workload. Which faults its target declares is left to the search.

    With `may_stop`, the cluster is neither promised nor assumed to serve while one server is away.
    """
    rows = [*ledger.list_promises()]
    if can_fill:
        rows += make_guarantee(FAILED_WRITE), make_guarantee(COMPACTION)
    if can_fill and server_count > 1:
        rows.append(make_guarantee(CATCH_UP))
    if can_fill and ledger.without_removal:
        rows.append(make_guarantee(REMOVALS, "" if has_removal else ledger.without_removal))
    if server_count > 1:
        rows.append(make_guarantee(REPLICAS_AGREE, "" if has_state else "give state="))
    rows.append(make_guarantee(RESTART))
    if server_count > 1:
        rows.append(make_guarantee(MAJORITY, "give failover=" if may_stop else ""))
    rows.append(make_guarantee(RECOVERY))
    return Guarantees(tuple(rows), result_check, loss_check, (LOST_APPEND,))
