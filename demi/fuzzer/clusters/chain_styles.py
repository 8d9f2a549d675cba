"""The probabilities by which a chain chooses its moves.

A chain follows one style for a few moves, and then draws another. Each style finds mistakes that the others
seldom find, since the moves that one mistake needs in a row spoil those of another. The numbers were chosen
on the store of `benchmarks/clusters/mistakes.py`, and rounded towards variety.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum, auto
from typing import NamedTuple

from demi.core.clusters.triggers import StepKind
from demi.faults.clusters.load import READ, WRITE


class Isolation(Enum):
    """How a server is kept from the others."""

    SILENT = auto()
    """Its messages and theirs wait, and arrive when the cut heals, often after an election."""
    ONE_WAY = auto()
    """Only its own messages wait."""
    RESET = auto()
    """The messages in flight are lost."""
    PAUSE = auto()
    """It also misses its timers, and so still believes that it leads when it resumes."""
    STOP = auto()
    """It is down. This is only for targets that declare none of the others."""


class Victim(Enum):
    """What a move cuts off. The *proposer* leads an exchange of messages, and its *partner* responds."""

    PROPOSER = auto()
    PARTNER = auto()
    OTHER = auto()
    ONE_LINK = auto()
    RANDOM_LINKS = auto()


class Style(NamedTuple):
    """The chance of a move after each kind of step, and the weights of what that move does."""

    chances: Mapping[StepKind, float]
    isolations: Mapping[Isolation, float]
    restarts: Mapping[Victim | None, float]
    write_chance: float
    """The server that is cut off gets a write, which it cannot commit."""


def _chances(*chances: float) -> dict[StepKind, float]:
    """The order is: campaigns, votes, takes over, proposes, acknowledges, confirms, sends a heartbeat."""
    return dict(zip(StepKind, chances, strict=True))


def _isolations(
    silent: float, one_way: float, reset: float, pause: float
) -> dict[Isolation, float]:
    return dict(zip(Isolation, (silent, one_way, reset, pause), strict=False))


AFTER_WRITES = Style(
    _chances(0.01, 0.01, 0.01, 0.03, 0.06, 0.8, 0.04),
    _isolations(silent=1, one_way=1.5, reset=6, pause=2),
    {None: 3, Victim.PROPOSER: 0.3, Victim.PARTNER: 6.7},
    write_chance=0.85,
)
"""Each leader commits one write, and the only other server that has it restarts."""
AT_VOTES = Style(
    _chances(0.02, 0.7, 0.01, 0.08, 0.05, 0.7, 0.75),
    _isolations(silent=20, one_way=1, reset=1, pause=1),
    {None: 18, Victim.PROPOSER: 1, Victim.PARTNER: 1},
    write_chance=0.25,
)
"""Votes and acknowledgements are held back, and arrive in a later term."""
AT_TAKEOVERS = Style(
    _chances(0.03, 0.02, 0.4, 0.03, 0.16, 0.9, 0.4),
    _isolations(silent=3.5, one_way=3, reset=1, pause=2.5),
    {None: 3, Victim.PROPOSER: 4, Victim.PARTNER: 3},
    write_chance=0.45,
)
"""A new leader is cut off before the others hear of it, so that the logs come to differ."""
STYLES = AFTER_WRITES, AT_VOTES, AT_TAKEOVERS
STYLE_CHANGE_CHANCE = 0.15

VICTIMS = {
    Victim.PROPOSER: 88,
    Victim.PARTNER: 6,
    Victim.OTHER: 2,
    Victim.ONE_LINK: 2,
    Victim.RANDOM_LINKS: 2,
}
RANDOM_LINK_CHANCE = 0.4
READ_CHANCE_AT_MOVE = 0.05

OPERATIONS: Mapping[StepKind, Mapping[str, float]] = {
    StepKind.TAKES_OVER: {"": 5.5, WRITE: 3, READ: 1.5},
    StepKind.CONFIRMS: {"": 2, WRITE: 7.5, READ: 0.5},
    StepKind.HEARTBEAT: {"": 2, WRITE: 4.5, READ: 3.5},
}
"""What the server gets that has taken such a step, if no move follows."""
FORWARDED_WRITE_CHANCE = 0.25
"""Such a write goes to another server instead, which may pass it on, and repeat it after an election."""
REMOVAL_CHANCE = 0.3
"""With `remove`, so many of those writes are removals instead. It is a guess."""
OPERATIONS_WHEN_CUT_OFF: Mapping[StepKind, Mapping[str, float]] = {
    StepKind.TAKES_OVER: {"": 8.5, WRITE: 0.8, READ: 0.7},
    StepKind.CONFIRMS: {"": 8.5, WRITE: 0.8, READ: 0.7},
    StepKind.HEARTBEAT: {"": 6, WRITE: 1, READ: 3},
}
"""What the server that is cut off gets at the same moments. It may still believe that it leads."""

SLOW_DISK_CHANCE = 0.12
"""A move also makes the next sync of a server hang, and stops that server inside it."""
ACTION_CHANCE = 0.1
"""A move also begins an administrative action. This and the last chance are guesses."""
