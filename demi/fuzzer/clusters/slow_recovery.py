"""Tell a cluster that recovers slowly from one that never does, if its target has not stated a limit."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Any

from demi.core.events import Kind
from demi.core.invariant import AVAILABLE, HANG
from demi.core.phase import in_phase
from demi.core.target import Profile
from demi.core.world import Step
from demi.fuzzer.hangs import has_open_obligation
from demi.scheduler.execute import Subject, execute
from demi.scheduler.outcome import ExitReason, Outcome
from demi.scheduler.plans.executor import FixedOrders
from demi.scheduler.plans.orders import (
    Order,
    Recover,
)
from demi.scheduler.plans.roles import Cluster
from demi.scheduler.session import Session
from demi.scheduler.workers import send_interim

FOLLOW_SECONDS = 300.0
LASTING_SECONDS = 10.0
"""A shorter series of failures is taken for occasional errors. It is a guess."""
MAX_STEPS = 200_000
"""This ends a loop of messages in which no time passes."""


def _is_available(session: Session) -> bool:
    """Return False while a server keeps failing. It may still be loading a missing value."""
    checks = zip(session.invariants, session.memory, strict=True)
    outages = (memory for check, memory in checks if check.name == AVAILABLE and memory)
    return all(outage.stall.seconds < LASTING_SECONDS for outage in outages)


def take_over(session: Session, orders: Sequence[Order], used: Iterable[str] = ()) -> FixedOrders:
    """Return a strategy that continues the run of another, which has `used` some ids for its injections."""
    strategy = FixedOrders(session, Cluster(frozenset(used)), orders)
    pending = Step((int(Kind.START), -1, -1, 0))
    pending.sent = [event for event in session.world.enabled() if event[0] == Kind.DELIVER]
    strategy.begin(session.world, session.seed, pending)
    return strategy


def follow_recovery(
    subject: Subject, profile: Profile, session: Session, outcome: Outcome
) -> Outcome:
    """Continue a run that has missed an assumed limit, and drop its violation if it then recovers."""
    violation, clients = outcome.violation, profile.steady_clients
    assumed = clients.assumed_limits if clients else ()
    if not (violation and violation.invariant in assumed and violation.detail.key.endswith(HANG)):
        return outcome
    if clients and violation.detail.key.startswith(clients.final_keys) and _is_available(session):
        return outcome
    send_interim((session.seed, violation))  # Ctrl-C must not lose it.
    checks: Sequence[Any] = session.invariants
    (limit,) = {check.limit_seconds for check in checks if check.name == violation.invariant}
    session.invariants = [
        replace(check, limit_seconds=FOLLOW_SECONDS) if check.name in assumed else check
        for check in checks
    ]
    session.violation, began = None, session.log.now()
    strategy = take_over(session, [Recover(0.0, FOLLOW_SECONDS - limit)])
    with in_phase("following a slow recovery"):
        execute(subject, strategy, session.seed, steps=session.steps + MAX_STEPS, session=session)
    if session.violation is not None or has_open_obligation(session):
        return outcome
    seconds = round(limit + session.log.now() - began, -1)
    world: Any = subject.world
    world.notices.add(
        f"recovering took about {seconds:g} virtual seconds in a run;"
        " with recovery=SECONDS, a slower run is a violation and is saved"
    )
    return Outcome(ExitReason.STRATEGY, session.steps)
