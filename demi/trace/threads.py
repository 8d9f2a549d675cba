"""Define what the trace of a flaky test stores about its threads: the lines around each hold."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Literal

import msgspec

from demi.trace.locations import SourceLine

CAPTION = "caption"
"""The key under which an entry that views have made of such a line has its label, code and remarks."""

Action = Literal["runs", "held", "resumes", "fails", "waits"]
"""What a thread does at a line. It is `held` before the line, and runs that when it `resumes`."""


class ThreadLine(msgspec.Struct, frozen=True, omit_defaults=True):
    """A thread has reached a line.

    Attributes:
        shared: The variables and attributes of the line that a held thread uses around its hold.
            On a line of the held thread itself, they are those that another thread may change meanwhile.
        seconds: The virtual time since the test began.
        skipped: How many lines, of any thread, were left out before this one.
        is_change: Whether the line assigns to one of its `shared` names, or calls a method of it.
        callers: For a hold, the lines through which the thread has come here and later returns.
    """

    thread: str
    action: Action
    frame: SourceLine
    shared: tuple[str, ...] = ()
    seconds: float = 0.0
    skipped: int = 0
    is_change: bool = False
    callers: tuple[SourceLine, ...] = ()


def caption_of(extra: Mapping[str, object]) -> list[str]:
    """Return the label of an entry that stands for a line, and the texts beside it, or else []."""
    found = extra.get(CAPTION)
    return [str(part) for part in found] if isinstance(found, list) else []
