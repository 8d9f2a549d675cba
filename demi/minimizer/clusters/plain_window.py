"""Simplify a window, which is a part of a chain that is repeated on a healthy cluster.

Each fault of a chain waits for a *cue*, such as the second vote of an election that had to be repeated. A
window has other elections, so that vote may never come, and the cluster recovers while the window waits.
"""

from __future__ import annotations

from dataclasses import replace

from demi.core.clusters.cues import AtStep, StepKind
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
    if step.cue is None or not isinstance(trigger := step.cue.after, AtStep):
        return step
    if trigger.kind in _OF_ELECTIONS:
        trigger = trigger._replace(nth=1)
    return replace(step, cue=step.cue._replace(after=trigger, pause=0.0, earlier=()))


def _hasten_operations(window: StepList) -> StepList:
    """Drop the pause before an operation that precedes a cue, since the cue's event might come during it."""
    steps = [*window.steps]
    for index, step in enumerate(window.steps[1:], 1):
        faults_and_waits = (one for one in steps[index:] if not isinstance(one, OperationStep))
        following = next(faults_and_waits, None)
        if isinstance(step, OperationStep) and isinstance(following, WaitStep) and following.cue:
            steps[index] = replace(step, seconds=steps[index - 1].seconds)
    return replace(window, steps=tuple(steps))
