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
    "unrouted",
    "unsent",
    "response",
    "measured",
    "tested",
    "stopped",
    "waits",
    "forgotten",
    "stalled",
    "disturbed",
    "reacts",
    "state",
    "copies",
    "unusual",
    "blocked",
    "answered",
    "carried",
]
BASES: dict[Basis, str] = {
    "raised": "the failure appears here",
    "race": "the last write of the racing statements or lines",
    "held": "the failure needs the thread to be late here; the line itself may be right",
    "entry": "traced back from the packets of the violation",
    "unrouted": "the controller does not pass the ping on; the mistake may be in any earlier handler",
    "unsent": "traced back from the missing value, not tested",
    "response": "no order of the operations allows this response; the mistake may be earlier",
    "measured": "demi why measured that this step makes the failure likely",
    "tested": "passes if the node is frozen before this step, and fails if after it",
    "stopped": "a thread or task was interrupted here, or is part of a deadlock here",
    "waits": "nothing ends this wait; the code that should have may be elsewhere",
    "forgotten": "the restart takes back what the invariant reads, which may have to be stored",
    "stalled": "the last progress of the node that hangs; the mistake may be earlier",
    "disturbed": "the fault hits this request; the mistake may be in the recovery from it",
    "reacts": "this is among the last lines that run only because of the fault",
    "state": "the last change of what the invariant reads; the mistake may be earlier",
    "copies": "a server first fails to protect the value here; the mistake may be earlier",
    "unusual": "runs in all failing runs, not in a healthy cluster",
    "blocked": "waits here in all failing runs, not in a healthy one",
    "answered": "the last response before the violation; the mistake may be earlier",
    "carried": "like the deciding step of the run from which this one was found again; not tested here",
}
"""Why a step counts as the deciding one."""
LEADS: tuple[Basis, ...] = (
    "unsent",
    "unrouted",
    "disturbed",
    "reacts",
    "response",
    "tested",
    "waits",
    "forgotten",
    "stalled",
    "state",
    "copies",
    "unusual",
    "blocked",
    "answered",
    "carried",
)
"""The bases that show where to look, but not that the step is at fault."""

CODE_LEADS: tuple[Basis, ...] = "unusual", "blocked"
"""The leads that come from comparing the code of failing runs with that of a healthy cluster."""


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
        prelude: Sentences on the earlier steps that lead here.
        is_exact: Whether the frame after the helpers is the line to show, even inside a library.
    """

    step: int
    event: str
    basis: Basis
    what: str
    node: str = ""
    frames: tuple[SourceLine, ...] = ()
    helpers: int = 0
    sequel: tuple[str, ...] = ()
    prelude: tuple[str, ...] = ()
    is_exact: bool = False

    @property
    def line(self) -> SourceLine | None:
        """The line to show first: if possible, one in the user's own code."""
        frames = self.frames[max(0, self.helpers) :]
        return frames[0] if frames and self.is_exact else own_line(frames)

    @property
    def label(self) -> str:
        """What views call it: `cause`, or `lead` if the step may be innocent."""
        return "lead" if self.basis in LEADS else "cause"

    @property
    def when(self) -> str:
        """`step 15`, or what stands for it before the first step."""
        return f"step {self.step}" if self.step else "at the start"
