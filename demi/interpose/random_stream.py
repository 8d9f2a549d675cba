"""Provide the seeded stream of random numbers that each node draws from."""

from __future__ import annotations

import random
from functools import lru_cache
from typing import Any
from zlib import crc32

from demi.interpose.payload import Opaque

_FEW = 32  # words, which are computed one by one


class Stream(Opaque, random.Random):
    """A node's own random stream: SplitMix64, so its whole state is one int (cheap to checkpoint)."""

    _MASK = (1 << 64) - 1
    _STEP = 0x9E3779B97F4A7C15

    def __init__(self, seed: int) -> None:
        self.state = seed & self._MASK
        self.gauss_next = None  # all that `random.Random` does here, besides seeding itself

    def seed(self, *_args: Any, **_kwargs: Any) -> None:
        """Seeding is demi's: a node that reseeds would leave its stream."""

    def getrandbits(self, k: int) -> int:
        """k random bits."""
        if k <= 64:
            return self._next() & ((1 << k) - 1) if k else 0
        count = (k + 63) // 64
        if count > _FEW:
            return int.from_bytes(self._words(count), "little") & ((1 << k) - 1)
        words = [self._next().to_bytes(8, "little") for _ in range(count)]
        return int.from_bytes(b"".join(words), "little") & ((1 << k) - 1)

    def set_aside(self, size: int) -> Stream:
        """A stream that gives the next `size` bytes, a multiple of 8; this one goes on behind them."""
        aside = Stream(self.state)
        self.state = (self.state + size // 8 * self._STEP) & self._MASK
        return aside

    def random(self) -> float:
        """A float in [0, 1) with 53 random bits."""
        return (self._next() >> 11) * (1.0 / (1 << 53))

    def gauss(self, mu: float = 0.0, sigma: float = 1.0) -> float:
        """Normal distribution; the inherited one keeps half of each draw outside `state`."""
        return self.normalvariate(mu, sigma)

    def _words(self, count: int) -> bytes:
        """What so many calls of `_next` give, computed at once: each has 128 bits of a large number."""
        ones, numbers, mask = _lanes(count)
        z = (numbers * self._STEP + ones * self.state) & mask
        self.state = (self.state + count * self._STEP) & self._MASK
        z = ((z ^ (z >> 30 & mask)) * 0xBF58476D1CE4E5B9) & mask
        z = ((z ^ (z >> 27 & mask)) * 0x94D049BB133111EB) & mask
        z ^= z >> 31 & mask
        return memoryview(z.to_bytes(16 * count, "little")).cast("Q")[::2].tobytes()

    def _next(self) -> int:
        self.state = (self.state + self._STEP) & self._MASK
        z = self.state
        z = ((z ^ (z >> 30)) * 0xBF58476D1CE4E5B9) & self._MASK
        z = ((z ^ (z >> 27)) * 0x94D049BB133111EB) & self._MASK
        return z ^ (z >> 31)


@lru_cache(8)
def _lanes(count: int) -> tuple[int, int, int]:
    """In each 128 bits of a number: 1; 1, 2, 3 and so on; and 64 bits that are set."""
    ones = int.from_bytes((b"\1" + bytes(15)) * count, "little")
    numbers = b"".join(n.to_bytes(16, "little") for n in range(1, count + 1))
    return ones, int.from_bytes(numbers, "little"), ones * ((1 << 64) - 1)


def stream_seed(seed: int, name: str) -> int:
    """The seed of one node's stream: removing another node's draws never shifts it."""
    return (crc32(name.encode()) << 32) ^ (seed * 0x9E3779B97F4A7C15)
