"""Take out of a window of a chain what only the accidents of the original run have put into it.

A chain answers whatever happens, such as the second of two split votes. A window meets other elections, and
would wait in vain for that step while the cluster recovers.
"""

from __future__ import annotations

from dataclasses import replace

from demi.core.clusters.cues import AtStep, StepKind
from demi.faults.kinds import SLOW_DISK
from demi.faults.recognize import kind_of
from demi.history.clusters.reproducer import OperationStep, Reproducer, WaitStep

_OF_ELECTIONS = StepKind.CAMPAIGNS, StepKind.VOTES, StepKind.TAKES_OVER


def make_plain(window: Reproducer) -> Reproducer:
    """Return a window whose first fault hits the leader, and whose moves answer the first election."""
    # Which sync hangs depends on the number of elections, too.
    slow_disks = [step.group for step in window.injections if kind_of(step.external) is SLOW_DISK]
    window = window.without(slow_disks).changing(WaitStep, _await_first_election)
    return replace(_hasten_operations(window), hits_leader_first=True)


def _await_first_election(step: WaitStep) -> WaitStep:
    if step.cue is None or not isinstance(trigger := step.cue.after, AtStep):
        return step
    if trigger.kind in _OF_ELECTIONS:
        trigger = trigger._replace(nth=1)
    return replace(step, cue=step.cue._replace(after=trigger, pause=0.0, earlier=()))


def _hasten_operations(window: Reproducer) -> Reproducer:
    """Begin an operation at once if a cue follows it, whose event might else pass before it is awaited."""
    steps = [*window.steps]
    for index, step in enumerate(window.steps[1:], 1):
        later = next((one for one in steps[index:] if not isinstance(one, OperationStep)), None)
        if isinstance(step, OperationStep) and isinstance(later, WaitStep) and later.cue:
            steps[index] = replace(step, seconds=steps[index - 1].seconds)
    return replace(window, steps=tuple(steps))
