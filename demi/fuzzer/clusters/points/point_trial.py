"""Define a trial, and the order in which the groups of trials have their turns."""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import Enum

from demi.faults.clusters.points import KILL, PAUSE, AtRequest, FaultPoint

NEIGHBOURS = 3
"""A finding shows so many calls before its own, and after it."""


class Group(Enum):
    JOB = "at the requests of jobs"
    DISK = "at changes of files"
    POLLING = "at polling and maintenance"
    READY_MADE = "inside ready-made servers"


@dataclass(frozen=True, slots=True)
class PointTrial:
    """One effect at one call of the survey. As in `AtDiskCall`, a new field must stay out of its `repr`.

    Attributes:
        covers: The index of its point, and of those at which the same effect leaves the same disk.
        checkpoint_step: Where it leaves a checkpoint for the trials near it, if there are any.
        loses_power: Its error is followed by a power loss instead of a kill.
        handler: The function of a worker that it interrupts, if that is known.
    """

    node: str
    step: int
    point: FaultPoint
    covers: tuple[int, ...]
    stack: tuple[str, ...]
    checkpoint_step: int | None = None
    group: Group = field(default=Group.DISK, repr=False)
    loses_power: bool = field(default=False, repr=False)
    handler: str = field(default="", repr=False)

    @property
    def is_kill(self) -> bool:
        return self.point.effect == KILL

    @property
    def is_request(self) -> bool:
        return isinstance(self.point, AtRequest)

    @property
    def is_pause_for_lease(self) -> bool:
        """Whether it is a pause that lasts for a lease, unlike the brief one of a producer."""
        point = self.point
        return isinstance(point, AtRequest) and point.effect == PAUSE and not point.seconds

    def list_goals(self) -> set[tuple[int, object]]:
        """Return the points that it tries, each with the kind of fault. All errors are one kind."""
        kind = self.point.effect if self.is_request else (self.is_kill, self.loses_power)
        return {(point, kind) for point in self.covers}

    def __str__(self) -> str:
        text = self.point.describe(self.node) + (" and loses power" if self.loses_power else "")
        return text if self.is_request else f"{text}, during {self.point.phase}"
