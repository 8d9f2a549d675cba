"""Give asyncio services `latency` in a third of their runs, so that other events can happen while they
connect or await an executor.
"""

from __future__ import annotations

from weakref import WeakKeyDictionary

from demi.core.errors import DemiError
from demi.core.target import LATENCY, TRIED
from demi.core.world import World
from demi.scheduler.execute import Subject

LATENCY_BLOCK_RUNS = 30
"""One in three blocks of so many seeds has `latency`. It is a multiple of the period in which runs
arrange meetings."""

_starts = WeakKeyDictionary[World, bool]()


def with_latency_for_seed(subject: Subject, seed: int) -> Subject:
    """Return the asyncio services for a seed. One block of seeds in three gets their variant with
    `latency`, unless the user has set that or the invariants rely on a start without it.
    """
    is_possible = LATENCY in subject.target.unlisted and LATENCY not in subject.config
    if not (is_possible and has_latency(seed)):
        return subject
    variant = subject.variant({LATENCY: TRIED})
    return variant if variant is not None and can_start(variant) else subject


def has_latency(seed: int) -> bool:
    """Return whether a seed belongs to a block with latency."""
    return seed // LATENCY_BLOCK_RUNS % 3 == 1


def can_start(subject: Subject) -> bool:
    """Return whether a system starts without an error, such as that of an invariant which reads a state
    that is not there yet.
    """
    if subject.world not in _starts:
        try:
            subject.session(0).start()
        except DemiError:
            _starts[subject.world] = False
        else:
            _starts[subject.world] = True
    return _starts[subject.world]


def rank_in_variant(seed: int) -> int:
    """Return how many lower seeds are like this one in having latency or not."""
    block, position = divmod(seed, LATENCY_BLOCK_RUNS)
    rounds, index = divmod(block, 3)
    return (
        rounds if has_latency(seed) else 2 * rounds + index // 2
    ) * LATENCY_BLOCK_RUNS + position
