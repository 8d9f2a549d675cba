"""Define what a run shows of the copies of one written value."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import NamedTuple, TypeGuard

from demi.core.clusters.client_lines import FIRST_FILL_VALUE
from demi.core.clusters.operations import Call
from demi.core.locations import CodePoint

GETS = "gets"
HEARS = "hears"
"""A message arrives that shows the value, or one from another server that does not."""
STORES = "stores"
"""The files that have the value have changed, or those in which it could be hidden."""
READS = "reads"
WRITES_DELETED = "writes to a deleted file"
STOPS = "stops"
STARTS = "starts"
SERVES = "serves"
ACKNOWLEDGES = "acknowledges"
ANSWERS = "answers"
"""A server sends the response to a read that returns the value, to its write, or to the wrong call."""
CRASH = "a crash"
EXIT = "the end of its process"
POWER_LOSS = "a power loss"
FAILED_SYNC = "a failed sync"
ERASURE = "the loss of its disk"


def is_distinctive(value: object) -> TypeGuard[int]:
    """Return whether an argument is a value with so many digits that other data seldom has it."""
    return isinstance(value, int) and FIRST_FILL_VALUE <= value < 1 << 32


class Moment(NamedTuple):
    """When a node has done something. A *turn* is a step, or one of the many events within a fill."""

    order: int
    turn: int
    step: int
    seconds: float
    node: str


class Files(NamedTuple):
    """What the files of a server hold.

    Attributes:
        written: The names of those that have the value.
        synced: Those of them in which a power loss would leave it.
        hidden: A file with new content that demi cannot see into, and that may therefore have it.
        keeps_older: Whether a file that has just lost the value still shows an older one.
    """

    written: tuple[str, ...] = ()
    synced: tuple[str, ...] = ()
    hidden: str = ""
    keeps_older: bool = False


class Sighting(NamedTuple):
    """Something that has happened to a copy.

    Attributes:
        other: The sender of a message, the file that was read, or the call or fault that has changed files.
        stack: That of the system call, if it was seen.
        sent: When a message was sent.
        files: Their state after `STORES` and `STOPS`.
    """

    at: Moment
    kind: str
    other: str = ""
    stack: tuple[CodePoint, ...] = ()
    sent: Moment | None = None
    files: Files = Files()


@dataclass(slots=True)
class ValueLog:
    """The sightings of one value, from the beginning of its write on.

    Attributes:
        asked: When the wrong call began.
        is_returned: Whether the wrong call has returned the value.
        sees_messages: Whether some written value was visible in a message between servers.
        file_limit: Why nothing follows from the value's absence in files, if that is so.
    """

    value: int
    write: Call
    sightings: list[Sighting] = field(default_factory=list)
    asked: Moment | None = None
    is_returned: bool = False
    sees_messages: bool = False
    file_limit: str = ""
