"""Define what a trace stores about the copies of the values that its violation names."""

from __future__ import annotations

import msgspec

from demi.trace.locations import SourceLine
from demi.trace.model import COPIES, Trace, stored_in_footer

MAX_READABLE_LINES = 150
"""A place with more lines is no better than a lead. Small stores have about 50, and NATS has 1,500."""
ROUTINE_RULES = "early ack", "unsent ack", "unsynced", "unwritten", "deleted", "alone"
"""These show what a server does wrong with or without a fault, so that no unusual line can add to them."""


class Change(msgspec.Struct, frozen=True, omit_defaults=True):
    """An entry in the row of a server. `other` is a server or a file, and `cause` a call or a fault."""

    step: int
    seconds: float
    what: str
    other: str = ""
    cause: str = ""


class RanFunction(msgspec.Struct, frozen=True):
    """The first line of a function that ran in an event, and the numbers of all that did."""

    first: SourceLine
    lines: tuple[int, ...]


class Place(msgspec.Struct, frozen=True, omit_defaults=True):
    """An event to look at, with the stack of its call on a file, and its most telling functions."""

    step: int
    node: str
    what: str
    stack: tuple[SourceLine, ...] = ()
    functions: tuple[RanFunction, ...] = ()
    line_count: int = 0

    @property
    def frames(self) -> list[SourceLine]:
        """One line of each function, in the order in which views name them."""
        frames: dict[tuple[str, str], SourceLine] = {}
        for frame in *self.stack, *(function.first for function in self.functions):
            frames.setdefault((frame.file, frame.function), frame)
        return [*frames.values()]


class Copies(msgspec.Struct, frozen=True, omit_defaults=True):
    """What has become of one value.

    Attributes:
        rule: Names the kind of `sentence`. Both are empty if the rows give no answer.
        limit: What demi could not see.
    """

    value: int
    rows: dict[str, tuple[Change, ...]]
    rule: str = ""
    sentence: str = ""
    limit: str = ""
    places: tuple[Place, ...] = ()


def copies_of(trace: Trace) -> list[Copies]:
    """Return what a trace has about each value, the most telling first."""
    stored = stored_in_footer(trace.footer, COPIES, list[Copies]) or []
    fits = all(0 < place.step <= len(trace) for one in stored for place in one.places)
    return stored if fits else []


def find_short_answer(trace: Trace) -> Place | None:
    """Return the place to look at, if it has code and is short enough to be read."""
    places = (place for one in copies_of(trace)[:1] for place in one.places[:1])
    return next(
        (one for one in places if one.frames and one.line_count <= MAX_READABLE_LINES), None
    )


def needs_lead(trace: Trace) -> bool:
    """Return whether a comparison with a healthy cluster may name a better line than the copies do."""
    return find_short_answer(trace) is None or copies_of(trace)[0].rule not in ROUTINE_RULES
