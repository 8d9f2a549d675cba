"""Find out whether the wrong read that ends a run was only stale, by repairing its faults and reading again.

A stale read and a lost write end their run in the same way, so minimizing could turn one into the other.
"""

from __future__ import annotations

from collections.abc import Sequence

from demi.core.clusters.client_lines import PROBES
from demi.core.errors import DemiError
from demi.core.events import External
from demi.core.invariant import STALE_READ, WRONG_READ
from demi.faults.clusters.load import switch_load
from demi.fuzzer.clusters.conclusion import MAX_STEPS, take_over
from demi.fuzzer.clusters.going_on import ContinuingSession
from demi.fuzzer.clusters.wrong_reads import is_named, name_wrong_read, with_violation
from demi.minimizer.driver import first_run
from demi.scheduler.clusters.ending import read_again
from demi.scheduler.clusters.executor import ClusterExecutor
from demi.scheduler.clusters.instructions import Inject, Instructions
from demi.scheduler.execute import Scripted, Subject, execute
from demi.scheduler.record import Taken
from demi.trace.model import Trace


def name_like(subject: Subject, original: Trace, other: Trace) -> Trace:
    """Name the wrong read of a run that takes the place of a named one, by what it turns out to be."""
    if not (original.violation and other.violation and is_named(original.violation)):
        return other
    choices = [want.choice for want in first_run(subject, other).plan]
    state = STALE_READ if is_only_stale(subject, other.header.seed, choices) else WRONG_READ
    return with_violation(other, name_wrong_read(other.violation, state))


def is_only_stale(subject: Subject, seed: int, choices: Sequence[Taken]) -> bool:
    """Return whether the value that the last read of a run has missed is seen to come back."""
    profile = subject.target.profile(subject.config)
    assert profile.steady_clients is not None
    session = ContinuingSession(
        subject.session(seed), profile.steady_clients, subject.config, goes_past_all=False
    )
    used = (choice.id for choice in choices if isinstance(choice, External))
    try:
        outcome = execute(subject, Scripted(choices), seed, session=session)
        if outcome.violation is None:
            strategy = take_over(session, profile, (), used)
            strategy.executor.follow(_probe(strategy.executor, session))
            limit = session.steps + MAX_STEPS
            outcome = execute(subject, strategy, seed, steps=limit, session=session)
    except DemiError:  # A run that cannot go on has shown nothing.
        return False
    names = (failure.violation for failure in session.list_failures(outcome))
    return any(name and name.detail.diagnosis is STALE_READ for name in names)


def _probe(executor: ClusterExecutor, session: ContinuingSession) -> Instructions[None]:
    # A run with listed operations has no clients that would read again by themselves.
    yield Inject(switch_load(PROBES))
    yield from read_again(executor, session.is_wrong_read_explained)
