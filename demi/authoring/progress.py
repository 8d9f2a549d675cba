"""Measure for how long an open obligation has made no progress.

Only fair waiting counts, so that a schedule which starves a thread or a message never looks like a
hang. Virtual seconds count while no message can arrive, no thread is ready and no timer is overdue.
Events count while nothing has been left waiting for long. Both counts start again with each fault,
with its repair, and whenever the obligation describes what it waits for in new words.
"""

from __future__ import annotations

from math import inf
from typing import NamedTuple

from demi.core.events import FIRST_EXTERNAL, Event, Kind
from demi.core.invariant import RunFacts
from demi.interpose.network.model import is_continuation

REMEMBERED_TEXTS = 8
"""Going back to one of so many recent descriptions is no progress."""
MAX_FAIR_WAIT_EVENTS = 50
OVERDUE_SECONDS = 0.01


class Stall(NamedTuple):
    """The time and the events for which an obligation has not progressed, as of one step."""

    texts: tuple[str, ...]
    seconds: float
    events: int
    now: float
    idle_until: float
    """When the next timer is due; -inf if a message or a thread is waiting to run."""
    waiting: tuple[tuple[Event, int], ...]
    """What could run now, each with the number of steps for which that has been so."""


def measure_stall(before: Stall | None, text: str, run: RunFacts, counts_events: bool) -> Stall:
    """Update `before`, the time and events for which a liveness property has made no progress, by one
    step. A new `text` (what the property still waits for) or an active fault resets the count.
    """
    has_fault = is_disturbed(run)
    is_reset = before is not None and not before.seconds and text in before.texts
    # The step of the repair is disturbed too, and measures all that the one after it needs.
    if before and is_reset and has_fault and not counts_events and _awaits_repair(run):
        return before
    now = run.now()
    runnable = []
    next_due = inf
    is_idle = True
    for event in run.enabled():
        if event[0] >= FIRST_EXTERNAL:
            break
        is_timer = event[0] == Kind.TIMER and not is_continuation(event)
        due = run.due(event) if is_timer else now
        if is_timer:
            next_due = min(next_due, due)
        else:
            is_idle = False
        if counts_events and due <= now:
            runnable.append(event)
    idle_until = next_due if is_idle else -inf
    waited = dict(before.waiting) if before else {}
    waiting = tuple((event, waited.get(event, -1) + 1) for event in runnable)
    texts = before.texts if before else ()
    if before is None or text not in texts or has_fault:
        texts = texts if text in texts else (*texts[1 - REMEMBERED_TEXTS :], text)
        return Stall(texts, 0.0, 0, now, idle_until, waiting)
    # Where no timer was skipped, the whole step was spent waiting, however many timers it fired.
    has_skipped_timer = next_due < now - OVERDUE_SECONDS
    waited_until = now if before.idle_until > -inf and not has_skipped_timer else before.idle_until
    seconds = before.seconds + max(0.0, min(now, waited_until) - before.now)
    is_fair = counts_events and all(steps <= MAX_FAIR_WAIT_EVENTS for _, steps in waiting)
    events = before.events + 1 if is_fair else before.events
    return Stall(texts, seconds, events, now, idle_until, waiting)


def _awaits_repair(run: RunFacts) -> bool:
    """Return whether a fault is in force that does not end by itself."""
    return any(fault.until == inf and not fault.is_final for fault in run.faults())


def is_disturbed(run: RunFacts) -> bool:
    """Return whether a fault awaits its repair or happened at most one step ago. The extra step covers
    the `stall` fault, which takes effect one step late.
    """
    return run.steps_since_fault() <= 1 or any(not fault.is_final for fault in run.faults())
