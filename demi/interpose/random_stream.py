"""Provide the seeded stream of random numbers that each node draws from."""

from __future__ import annotations

import random
from functools import lru_cache
from zlib import crc32

from demi.interpose.payload import Opaque

_FEW = 32  # words, which are computed one by one


class Stream(Opaque, random.Random):
    """A node's random number generator.

    It uses SplitMix64, whose whole state is one integer and is cheap to checkpoint.
    """

    _MASK = (1 << 64) - 1
    _STEP = 0x9E3779B97F4A7C15

    def __init__(self, seed: int) -> None:
        self.state = seed & self._MASK
        self.gauss_next = None  # all that `random.Random` does here, besides seeding itself

    def seed(self, *_args: object, **_kwargs: object) -> None:
        """Do nothing: demi sets the seed, and reseeding would break determinism."""

    def getrandbits(self, k: int) -> int:
        """Return an integer with `k` random bits."""
        if k <= 64:
            return self._next() & ((1 << k) - 1) if k else 0
        count = (k + 63) // 64
        if count > _FEW:
            return int.from_bytes(self._words(count), "little") & ((1 << k) - 1)
        words = [self._next().to_bytes(8, "little") for _ in range(count)]
        return int.from_bytes(b"".join(words), "little") & ((1 << k) - 1)

    def set_aside(self, size: int) -> Stream:
        """Split off a generator for the next `size` bytes (a multiple of 8), and skip them in this one."""
        aside = Stream(self.state)
        self.state = (self.state + size // 8 * self._STEP) & self._MASK
        return aside

    def random(self) -> float:
        """Return a float in [0, 1) with 53 random bits."""
        return (self._next() >> 11) * (1.0 / (1 << 53))

    def gauss(self, mu: float = 0.0, sigma: float = 1.0) -> float:
        """Draw from a normal distribution; unlike the inherited method, keep no state outside `state`."""
        return self.normalvariate(mu, sigma)

    def _words(self, count: int) -> bytes:
        """Return the next `count` 64-bit outputs as bytes.

        They are computed in parallel, each in its own 128-bit lane of one large integer.
        """
        ones, numbers, mask = _lanes(count)
        z = (numbers * self._STEP + ones * self.state) & mask
        self.state = (self.state + count * self._STEP) & self._MASK
        z = ((z ^ (z >> 30 & mask)) * 0xBF58476D1CE4E5B9) & mask
        z = ((z ^ (z >> 27 & mask)) * 0x94D049BB133111EB) & mask
        z ^= z >> 31 & mask
        return memoryview(z.to_bytes(16 * count, "little")).cast("Q")[::2].tobytes()

    def _next(self) -> int:
        """Advance the generator and return its next 64-bit output."""
        self.state = (self.state + self._STEP) & self._MASK
        z = self.state
        z = ((z ^ (z >> 30)) * 0xBF58476D1CE4E5B9) & self._MASK
        z = ((z ^ (z >> 27)) * 0x94D049BB133111EB) & self._MASK
        return z ^ (z >> 31)


@lru_cache(8)
def _lanes(count: int) -> tuple[int, int, int]:
    """Return three integers of `count` 128-bit lanes: all ones, 1, 2, 3, ..., and 64-bit masks."""
    ones = int.from_bytes((b"\1" + bytes(15)) * count, "little")
    numbers = b"".join(n.to_bytes(16, "little") for n in range(1, count + 1))
    return ones, int.from_bytes(numbers, "little"), ones * ((1 << 64) - 1)


def stream_seed(seed: int, name: str) -> int:
    """Derive a node's seed from the run's seed and the node's name, independently of other nodes."""
    return (crc32(name.encode()) << 32) ^ (seed * 0x9E3779B97F4A7C15)
