"""Let the later runs of a search wait for their cluster to settle, once a failure has needed no fault.

A store that goes wrong while its servers are still finding each other would else fail all runs in that way.
"""

from __future__ import annotations

from dataclasses import replace

from demi.core.exercise import FAULTLESS_FAILURE
from demi.core.target import SETTLING
from demi.engine.prepare import HuntJob
from demi.fuzzer.results import HuntResult

SETTLING_SECONDS = 8
"""That is several election timeouts of most servers. It is a guess."""
SETTLING_NOTICE = (
    "a run has failed before any fault, so the clients of later runs wait"
    f" {SETTLING_SECONDS} s at the start"
)


def watch_for_faultless_failure(job: HuntJob) -> HuntJob:
    """Return a search that pauses at such a failure, if it has `--each` and clients to delay."""
    clients = job.plan.profile.steady_clients
    can_wait = clients is not None and clients.can_settle and SETTLING not in job.subject.config
    return replace(job, plan=replace(job.plan, may_settle=job.plan.each and can_wait))


def let_settle(job: HuntJob, result: HuntResult) -> HuntJob | None:
    """Return the search that goes on after such a pause, or None if there was none."""
    plan = job.plan
    if not (plan.may_settle and FAULTLESS_FAILURE in result.activity.reached):
        return None
    vary = {**plan.vary, SETTLING: [str(SETTLING_SECONDS)]}
    return replace(job, plan=replace(plan, may_settle=False, vary=vary))
