"""Find out what the wrong read of a recorded run was, by repairing its faults and reading again.

Minimizing can turn a stale read into a lost write, since both end their run in the same way.
"""

from __future__ import annotations

from contextlib import suppress

from demi.core.branching import share_start
from demi.core.clusters.client_lines import PROBES
from demi.core.errors import DemiError
from demi.core.events import External
from demi.core.invariant import STALE_READ, WRONG_READ
from demi.faults.clusters.load import switch_load
from demi.fuzzer.clusters.conclusion import MAX_STEPS, take_over
from demi.fuzzer.clusters.going_on import ContinuingSession
from demi.fuzzer.clusters.wrong_reads import name_wrong_read, with_violation
from demi.scheduler.clusters.ending import read_again
from demi.scheduler.clusters.executor import PlanExecutor
from demi.scheduler.clusters.orders import Inject, Orders
from demi.scheduler.execute import Subject, execute
from demi.scheduler.replay import StrictReplay
from demi.trace.model import Trace


class WrongReadNames:
    """Names the results of one minimization. Those with the same events share one further run."""

    def __init__(self, subject: Subject, original: Trace) -> None:
        self._subject = subject
        self._states: dict[tuple[str, ...], str] = {}
        # A second look may see less than the search did, since a write can replace the missed value first.
        if original.violation is not None and original.violation.detail.key.endswith(STALE_READ):
            self._states[_list_events(original)] = STALE_READ

    def name(self, trace: Trace, *, may_run: bool = True) -> Trace:
        """Return a trace that ends in a register's wrong read, as a stale read if that can be shown."""
        assert trace.violation is not None
        events = _list_events(trace)
        if may_run and events not in self._states:
            self._states[events] = WRONG_READ
            with suppress(DemiError):
                self._states[events] = self._follow(trace)
        state = self._states.get(events, WRONG_READ)
        return with_violation(trace, name_wrong_read(trace.violation, state))

    def _follow(self, trace: Trace) -> str:
        subject = self._subject
        profile = subject.target.profile(subject.config)
        assert profile.steady_clients is not None
        plain = subject.session(trace.header.seed)
        session = ContinuingSession(
            plain, profile.steady_clients, subject.config, goes_past_all=False
        )
        follower = StrictReplay(trace, subject.world, len(trace))
        share_start(subject.world, trace.header.shared_start)
        outcome = execute(subject, follower, session.seed, observer=follower, session=session)
        used = (choice.id for choice in follower.choices.taken if isinstance(choice, External))
        if outcome.violation is None:
            strategy = take_over(session, profile, (), used)
            # A run with listed operations has no clients that would read again by themselves.
            strategy.executor.follow(_probe(strategy.executor, session))
            limit = session.steps + MAX_STEPS
            outcome = execute(subject, strategy, session.seed, steps=limit, session=session)
        names = (failure.violation for failure in session.list_failures(outcome))
        is_stale = any(name and name.detail.key.endswith(STALE_READ) for name in names)
        return STALE_READ if is_stale else WRONG_READ


def _list_events(trace: Trace) -> tuple[str, ...]:
    return tuple(entry.id for entry in trace)


def _probe(executor: PlanExecutor, session: ContinuingSession) -> Orders[None]:
    yield Inject(switch_load(PROBES))
    yield from read_again(executor, session.is_wrong_read_explained)
