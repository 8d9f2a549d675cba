"""Define the deciding step of a violation, at which every view of its trace begins."""

from __future__ import annotations

from typing import Literal

import msgspec

from demi.trace.locations import SourceLine, own_line

Basis = Literal[
    "raised",
    "race",
    "held",
    "entry",
    "unsent",
    "response",
    "measured",
    "tested",
    "stopped",
    "state",
]
BASES: dict[Basis, str] = {
    "raised": "the error is raised here",
    "race": "the last write of the racing statements or lines",
    "held": "the failure needs this thread to be late",
    "entry": "traced back from the packets of the violation",
    "unsent": "traced back from the missing value, not tested",
    "response": "no order of the operations allows this response",
    "measured": "demi why measured that this step makes the failure likely",
    "tested": "passes if the node is frozen before this step, and fails if after it",
    "stopped": "a thread or task was interrupted here, or waits here for ever",
    "state": "the last change of what the invariant reads; the mistake may be earlier",
}
"""Why a step counts as the deciding one."""


class DecidingStep(msgspec.Struct, frozen=True, omit_defaults=True):
    """The step of a run that its violation goes back to, and the line of the program behind it.

    Attributes:
        step: Counted from 1. It is 0 for something that has happened before the first step.
        event: The id of that step's event.
        what: Says in a sentence what happens.
        node: The node whose program the frames belong to.
        frames: The stack, innermost first. It is empty if the line is unknown.
        helpers: How many of the innermost frames only carry out what their caller has decided.
        sequel: Sentences on the later steps that lead from here to the violation.
    """

    step: int
    event: str
    basis: Basis
    what: str
    node: str = ""
    frames: tuple[SourceLine, ...] = ()
    helpers: int = 0
    sequel: tuple[str, ...] = ()

    @property
    def line(self) -> SourceLine | None:
        """The line to show first: if possible, one in the user's own code."""
        return own_line(self.frames[max(0, self.helpers) :])

    @property
    def when(self) -> str:
        """`step 15`, or what stands for it before the first step."""
        return f"step {self.step}" if self.step else "at the start"
