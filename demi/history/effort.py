"""Count the time and the memory of a search for an order, without a clock.

A limit that is counted gives the same verdict on every machine.
"""

from __future__ import annotations

STEPS_PER_SECOND = 100_000
"""Roughly the speed of one laptop core. A slower machine takes longer and gives the same verdict."""
MEGABYTES_MAX = 300
"""For the states of one search. With a history of 100,000 operations, that stays below 500 MB."""

_TRIES_PER_STEP = 16  # operations that are tried on a state in the time of one plain step
_COMPARISONS_PER_TRY = 4  # of two counts of operations with an unknown outcome
_BYTES_PER_TRY = 1024  # of states that are copied in the time of one try
_BYTES_PER_STATE = 300  # for the tuples and the dictionary entry that hold one
_BYTES_PER_MOVE = 64


class Effort:
    """What one search may still spend."""

    __slots__ = ("_bytes", "_tries", "_tries_max", "lacks_memory")

    def __init__(self, steps: int) -> None:
        self._tries_max = steps * _TRIES_PER_STEP
        self._tries = 0
        self._bytes = 0
        self.lacks_memory = False

    @property
    def steps(self) -> int:
        """The steps spent so far."""
        return -(-self._tries // _TRIES_PER_STEP)

    def spend(self, tried: int, compared: int, moves: int, size: int) -> bool:
        """Count the visit of a state, and return whether the search may go on.

        Args:
            tried: The operations that were tried on it.
            compared: The earlier visits with which it was compared.
            moves: The states that it leads to.
            size: The bytes of each of those.
        """
        copied = moves * size
        self._tries += _TRIES_PER_STEP // 2 + tried
        self._tries += compared // _COMPARISONS_PER_TRY + copied // _BYTES_PER_TRY
        self._bytes += _BYTES_PER_STATE + moves * _BYTES_PER_MOVE + copied
        self.lacks_memory = self._bytes > MEGABYTES_MAX << 20
        return self._tries <= self._tries_max and not self.lacks_memory

    def release_memory(self) -> None:
        """Note that the search has dropped its states."""
        self._bytes = 0
