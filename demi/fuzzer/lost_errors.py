"""End a run of asyncio services by reporting the errors that nobody has handled.

Invariants that read the log then see "Task exception was never retrieved", as they would in
production. A target without invariants has no other way to notice such an error, so there it is a
possible violation.
"""

from __future__ import annotations

from dataclasses import replace
from typing import cast

from demi.core.world import COLLECT, FAIL, LOG, SupportsLoopTurns
from demi.faults import kinds
from demi.scheduler.execute import Scripted, Subject, execute
from demi.scheduler.outcome import Observer, Outcome
from demi.scheduler.session import Session

INPUT_NUMBER = 9999
"""The number of the input that collects garbage. It is high so that no earlier input has the same id."""


def look_for_lost_errors(
    subject: Subject, session: Session, outcome: Outcome, observer: Observer | None
) -> Outcome:
    """Collect garbage on the nodes that have unhandled errors. Return an outcome with the violation that
    this shows, or else the run's own.
    """
    if outcome.violation is not None:
        return outcome
    world = subject.world
    args = {COLLECT: LOG if session.invariants else FAIL}
    inputs = [
        kinds.GARBAGE_COLLECTION.at(world.names[node], args=args, nth=INPUT_NUMBER)
        for node in cast(SupportsLoopTurns, world).nodes_with_errors(not session.invariants)
    ]
    if not inputs:
        return outcome
    script = Scripted(inputs)
    script.continue_in(world)
    longer = execute(subject, script, session.seed, observer=observer, session=session)
    return longer if longer.violation is not None else replace(outcome, steps=session.steps)
