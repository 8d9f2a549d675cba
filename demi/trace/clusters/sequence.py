"""Define the causal sequence of a long run: the few steps that experiments have singled out."""

from __future__ import annotations

from typing import Literal

import msgspec

from demi.trace.locations import Location
from demi.trace.model import Trace, stored_in_footer, with_footer_key

SEQUENCE = "sequence"
"""The footer key for the causal sequence."""

Evidence = Literal["needed", "deciding", "delicate", "common", "untested"]
"""Why a step is in the sequence.

- `needed`: the run passes without this input or fault.
- `deciding`: the run passes if the node is frozen before this step, and fails if it is frozen after it.
- `delicate`: the same, but the briefest delay of the step also passes, so this may be chance.
- `common`: all failing runs had such a step. Nothing has tested it.
- `untested`: an input or fault that no experiment has shown to be needed.
"""
TESTED: tuple[Evidence, ...] = "needed", "deciding"


class SequenceRow(msgspec.Struct, frozen=True, omit_defaults=True):
    """One step of the sequence."""

    step: int
    """Counted from 1."""
    evidence: Evidence
    seconds: float = 0.0
    """The virtual time since the first row."""
    lines: tuple[int, ...] = ()
    """The positions of the telling lines in the step's log."""
    repeats: int = 0
    """How often the node logs such a line from here on, if it keeps doing so."""
    code: tuple[Location, ...] = ()
    """The step's unusual lines, and where it logs, writes and sends. The most telling comes first."""


class StepCode(msgspec.Struct, frozen=True):
    """A stack, and the step in which it was seen."""

    step: int
    location: Location


class CausalSequence(msgspec.Struct, frozen=True, omit_defaults=True):
    """The result of the experiments on a minimized run."""

    rows: tuple[SequenceRow, ...]
    failing_runs: int = 1
    """The number of failing runs that the `common` rows have in common."""
    untested: str = ""
    """What the experiments have left out, and why."""
    leads: tuple[StepCode, ...] = ()
    """Lines that run in all failing runs and not in a healthy cluster, the likeliest function first."""
    waits: tuple[StepCode, ...] = ()
    """For a hang, where servers wait at the end of all failing runs and not in a healthy cluster."""
    code_limits: tuple[str, ...] = ()
    """Why some code is not shown, and what would show it."""

    @property
    def tested(self) -> int:
        """The number of rows that an experiment has shown to matter."""
        return sum(row.evidence in TESTED for row in self.rows)


def sequence_of(trace: Trace) -> CausalSequence | None:
    """Return the causal sequence of a trace, or None if it has none that fits its steps."""
    sequence = stored_in_footer(trace.footer, SEQUENCE, CausalSequence)
    if sequence is None:
        return None
    leads = *sequence.leads, *sequence.waits
    steps = *(row.step for row in sequence.rows), *(lead.step for lead in leads)
    stacks = *(one for row in sequence.rows for one in row.code), *(one.location for one in leads)
    has_frames = all(stack.frames for stack in stacks)
    fits = sequence.rows and has_frames and all(0 < step <= len(trace) for step in steps)
    return sequence if fits else None


def with_sequence(trace: Trace, sequence: CausalSequence) -> Trace:
    """Return a finished trace with a causal sequence."""
    return with_footer_key(trace, SEQUENCE, sequence)
