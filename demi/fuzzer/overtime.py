"""Let a run of processes go beyond a step limit that nobody has chosen, until its work is done.

A run that is cut off before its scripts have ended, or before its final reads, cannot show what they
would report, and one that is cut off while a cluster recovers cannot show that it never does.
And an idle server that wakes ten times a second would use up any limit.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from demi.core.events import FIRST_EXTERNAL, Event, Kind, Program
from demi.core.target import Profile
from demi.core.world import Step, SupportsSharedClock, World, diagnostics_of, supports
from demi.fuzzer.goals import awaits_response, final_reads_of
from demi.fuzzer.plan import FuzzPlan

MAX_LENGTH_FACTOR = 10
"""A run takes at most so many times its limit in steps that do something."""
MAX_SILENT_TICKS = 10_000
"""Timers without a message or output are free, up to this number: three idle servers for five minutes."""
MAX_RECOVERY_TICKS = 100_000
"""This limit replaces `MAX_SILENT_TICKS` while a cluster recovers from its faults.
It is higher because servers may wake hundreds of times a second, and a loss counts only after 40 seconds."""
GRANT_STEPS = 25
"""The programs are asked after so many further steps, since that is a question to the real processes."""


class Overtime:
    """An observer of one run, whose `grant` is the `overtime` of `execute`."""

    def __init__(
        self,
        world: World,
        profile: Profile,
        program: Program,
        step_limit: int,
        is_recovering: Callable[[], bool] = bool,
    ) -> None:
        self._world = world
        self._is_recovering = is_recovering
        self._unread = final_reads_of(profile, program)
        self._readers: set[int] = set()
        self._active_steps_left = MAX_LENGTH_FACTOR * step_limit
        self._ticks = 0
        self._reads_at_last_grant = -1
        self._reads = 0

    def began(self, boot: Step) -> None: ...

    def before(self, event: Event, enabled: Sequence[Event]) -> None:
        """Note a final read."""
        if event[0] >= FIRST_EXTERNAL and (name := self._world.external(event).id) in self._unread:
            self._unread.remove(name)
            self._readers.add(event[1])
            self._reads += 1

    def after(self, step: Step) -> None:
        """Charge a step to its budget."""
        if step.event[0] == Kind.TIMER and not (step.sent or step.log):
            self._ticks += 1
        else:
            self._active_steps_left -= 1

    def grant(self) -> int:
        """Return how many further steps a run gets that has reached its limit."""
        is_recovering = self._is_recovering()
        max_ticks = MAX_RECOVERY_TICKS if is_recovering else MAX_SILENT_TICKS
        if self._active_steps_left <= 0 or self._ticks >= max_ticks:
            return 0
        # Of several reads, one may be impossible because its node is down, so the others decide.
        is_reading = self._unread and (not self._reads or self._reads > self._reads_at_last_grant)
        self._reads_at_last_grant = self._reads
        is_unfinished = (
            is_reading
            or is_recovering
            or any(awaits_response(self._world, node) for node in self._readers)
            or diagnostics_of(self._world).unfinished_programs
        )
        return GRANT_STEPS if is_unfinished else 0


def overtime_for(
    world: World, plan: FuzzPlan, program: Program, is_recovering: Callable[[], bool] = bool
) -> Overtime | None:
    """Return the overtime of a run of processes whose step limit nobody has chosen, or else None."""
    has_processes = supports(world, SupportsSharedClock)
    if plan.profile.has_default_steps and has_processes:
        return Overtime(world, plan.profile, program, plan.steps, is_recovering)
    return None
