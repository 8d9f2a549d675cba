"""Find out how long the start of a workload's client took in a trace of release 0.5.0.

Under those rules each of the client's imports moved the clock of all nodes, and it imports the target's
file and so parts of demi. With another release or environment its start takes another time, which shows in
the time stamps of the servers. The recorded times of the first steps tell the difference.
"""

from __future__ import annotations

from contextlib import ExitStack, suppress
from itertools import takewhile

from demi.core.errors import DemiError
from demi.core.events import Kind
from demi.core.target import CLIENT_SHIFT
from demi.core.world import now_of
from demi.machine.rules import rules_of
from demi.scheduler.execute import Subject, with_config
from demi.scheduler.replay import replay
from demi.trace.model import Trace

ROUNDING_NS = 500
"""A trace has its times in microseconds."""
READ_NS = 100
"""What a read of the clock cost, and so the unit of the difference."""
COMPARED_STEPS = 300


def with_client_shift(subject: Subject, trace: Trace) -> Subject:
    """Return the subject, or close it and return one with the shift that the trace needs."""
    with ExitStack() as stack:
        stack.push(subject)
        if not (setting := _find_setting(subject, trace)):
            stack.pop_all()
            return subject
    return Subject(subject.target, dict(sorted((subject.config | setting).items())))


def _find_setting(subject: Subject, trace: Trace) -> dict[str, str]:
    """Return the setting without which a trace does not replay here, or nothing."""
    if CLIENT_SHIFT not in subject.target.unlisted or not subject.world.capabilities.exact:
        return {}
    is_old = rules_of(trace.header.machine).client_advances_clock
    if not (is_old and subject.target.profile(subject.config).steady_clients):
        return {}
    with suppress(DemiError):  # The replay that follows reports it.
        shifts = _list_shifts(subject, trace)
        for shift in sorted(shifts, key=abs) if shifts != [0] else ():
            total = int(subject.config.get(CLIENT_SHIFT) or 0) + shift
            setting = {CLIENT_SHIFT: str(total)} if shift else {}
            with with_config(subject, {**subject.config, **setting}) as shifted:
                if replay(shifted, trace, until=COMPARED_STEPS).divergence is None:
                    return setting
    return {}


def _list_shifts(subject: Subject, trace: Trace) -> list[int]:
    """Return the nanoseconds that fit the times of the steps before the first timer."""
    entries = trace.entries[:COMPARED_STEPS]
    first = [*takewhile(lambda entry: entry.name.kind == Kind.DELIVER and entry.time, entries)]
    shifts: list[int] = []

    def narrow(step: int) -> None:
        late = round(1e9 * ((first[step - 1].time or 0.0) - now_of(subject.world)))
        fitting = range(late - ROUNDING_NS, late + ROUNDING_NS + 1, READ_NS)
        # Once the run has gone another way, its times say nothing.
        shifts[:] = [shift for shift in shifts or fitting if shift in fitting] or shifts

    if first:
        replay(subject, trace, until=len(first), after=narrow, changed=lambda: True)
    return shifts
