"""Simplify a window, which is a part of a chain that is repeated on a healthy cluster.

Each fault of a chain waits for a *trigger*, such as the second vote of an election that had to be repeated. A
window has other elections, so that vote may never come, and the cluster recovers while the window waits.
"""

from __future__ import annotations

from dataclasses import replace

from demi.core.clusters.triggers import AtStep, StepKind
from demi.faults.kinds import SLOW_DISK
from demi.faults.recognize import kind_of
from demi.history.clusters.steps import OperationStep, StepList, WaitStep

_OF_ELECTIONS = StepKind.CAMPAIGNS, StepKind.VOTES, StepKind.TAKES_OVER


def make_plain(window: StepList) -> StepList:
    """Return a window whose first fault hits the leader, and whose faults wait for no repeated election."""
    # Which sync hangs depends on the number of elections, too.
    slow_disks = [step.group for step in window.injections if kind_of(step.external) is SLOW_DISK]
    window = window.without(slow_disks).changing(WaitStep, _await_first_election)
    return replace(_hasten_operations(window), hits_leader_first=True)


def _await_first_election(step: WaitStep) -> WaitStep:
    if step.trigger is None or not isinstance(awaited := step.trigger.after, AtStep):
        return step
    if awaited.kind in _OF_ELECTIONS:
        awaited = awaited._replace(nth=1)
    return replace(step, trigger=step.trigger._replace(after=awaited, pause=0.0, earlier=()))


def _hasten_operations(window: StepList) -> StepList:
    """Drop the pause before an operation that precedes a wait, since the awaited event might come in it."""
    steps = [*window.steps]
    for index, step in enumerate(window.steps[1:], 1):
        faults_and_waits = (one for one in steps[index:] if not isinstance(one, OperationStep))
        following = next(faults_and_waits, None)
        if (
            isinstance(step, OperationStep)
            and isinstance(following, WaitStep)
            and following.trigger
        ):
            steps[index] = replace(step, seconds=steps[index - 1].seconds)
    return replace(window, steps=tuple(steps))
