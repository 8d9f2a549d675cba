"""Check that the event of a recorded trigger has come again in a run that repeats its injections by time.

Such a run may have departed from the recorded one. A story would then tell of an event that never happened.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from itertools import takewhile
from typing import NamedTuple

from demi.core.clusters.triggers import AtElection, AtStep, Trigger
from demi.core.log_lines import classify_line, has_line
from demi.faults.clusters.roles import Message
from demi.faults.clusters.run_recorder import classify_message
from demi.faults.clusters.step_kinds import ServerStep

MAX_STEPS = 20_000
"""A trigger whose event lies further back is dropped, which leaves its injection to its time."""
_ROUNDING_SECONDS = 1e-5


class SeenStep(NamedTuple):
    """What a trigger can ask of a step. `elected` is the server that has become the leader in it, if any."""

    number: int
    seconds: float
    actor: str
    log: Sequence[str]
    message: Message | None
    server_step: ServerStep | None
    elected: str

    def is_event_of(self, trigger: Trigger) -> bool:
        awaited = trigger.after
        step = self.server_step
        if isinstance(awaited, AtElection):
            return self.elected == trigger.actor
        if self.actor != trigger.actor:
            return False
        if isinstance(awaited, AtStep):
            return step is not None and (step.kind, step.source) == (awaited.kind, trigger.source)
        if awaited.link:
            return self.message is not None and classify_message(self.message) == (
                *awaited.link,
                awaited.kind,
            )
        return has_line(map(classify_line, self.log), awaited.kind)


class RecentSteps:
    """The last steps of a run, other than its injections."""

    def __init__(self) -> None:
        self._steps = deque[SeenStep](maxlen=MAX_STEPS)
        self._confirmed: dict[Trigger, Trigger | None] = {}
        """The results since the last step, which all injections of one trigger share."""

    def add(self, step: SeenStep) -> None:
        self._steps.append(step)
        self._confirmed.clear()

    def confirm(self, trigger: Trigger, now: float) -> Trigger | None:
        """Return the trigger of an injection with the number that its event has in this run, or None."""
        if trigger not in self._confirmed:
            number = self._find_event(trigger, now - trigger.after.delay.seconds)
            self._confirmed[trigger] = None if number is None else trigger._replace(step=number)
        return self._confirmed[trigger]

    def _find_event(self, trigger: Trigger, seconds: float) -> int | None:
        since = takewhile(
            lambda one: one.seconds > seconds - _ROUNDING_SECONDS, reversed(self._steps)
        )
        steps = [one for one in since if one.seconds < seconds + _ROUNDING_SECONDS]
        # The same number at the same time shows that the run has not departed.
        if any(one.number == trigger.step for one in steps):
            return trigger.step
        return next((one.number for one in steps if one.is_event_of(trigger)), None)
