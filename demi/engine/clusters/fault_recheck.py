"""Choose how to check whether the finding of a cluster is gone. Every such recheck enters here."""

from __future__ import annotations

from demi.core.target import with_full_waits
from demi.engine.clusters.cluster_recheck import (
    ClusterRecheck,
    Progress,
    is_repeatable,
    recheck_cluster,
)
from demi.engine.clusters.outcome_recheck import recheck_outcome
from demi.engine.clusters.point_recheck import recheck_point
from demi.engine.drivers import is_cluster
from demi.engine.rechecking.recheck_request import RecheckRequest
from demi.faults.clusters.points import find_point
from demi.scheduler.execute import Subject, with_config
from demi.trace.clusters.explored import explored_order_of
from demi.trace.model import Trace


def needs_variations(subject: Subject, trace: Trace) -> bool:
    """Return whether a trace is that of a cluster, and its recorded events no longer settle anything."""
    return is_cluster(subject) and not is_repeatable(subject, trace)


def recheck_faults(
    recorded: Subject,
    trace: Trace,
    request: RecheckRequest,
    progress: Progress = lambda result: True,
    *,
    records_pass: bool = False,
) -> ClusterRecheck:
    """Check the trace of a cluster in its scenario, around its fault point, or with variations."""
    with with_config(recorded, with_full_waits(recorded.target, recorded.config)) as own:
        result: ClusterRecheck
        if (order := explored_order_of(trace)) is not None:
            result = recheck_outcome(
                own, trace, order, request, progress, records_pass=records_pass
            )
        elif (point := find_point(trace.entries)) is not None:
            result = recheck_point(own, trace, point, request, progress, records_pass=records_pass)
        else:
            result = recheck_cluster(own, trace, request, progress, records_pass=records_pass)
    # The check has gone on after that violation, since a later run might have shown a certain one.
    if result.unexcused and not result.is_still:
        result.obstacle = result.unexcused
    return result
