"""Divide a search among the machines of a CI system."""

from __future__ import annotations

import re
from typing import NamedTuple
from zlib import crc32

from demi.core.errors import UsageError


class Shard(NamedTuple):
    """One of several parts of a search, counted from 1. By default it is the whole."""

    part: int = 1
    parts: int = 1

    @classmethod
    def parse(cls, text: str) -> Shard:
        """Read a value such as `2/8`, or "" for the whole. Raises UsageError."""
        if not text:
            return cls()
        match = re.fullmatch(r"(\d{1,6})/(\d{1,6})", text.strip(), re.ASCII)
        if match is None or not 1 <= int(match[1]) <= int(match[2]):
            raise UsageError(
                f"{text!r} names no shard",
                where="--shard",
                remedy="give this machine's number, from 1, and the number of machines, as in 2/8",
            )
        return cls(int(match[1]), int(match[2]))

    def has(self, name: str) -> bool:
        """Return whether a test or an operation belongs to this part. Only its name decides that."""
        return crc32(name.encode(errors="replace")) % self.parts == self.part - 1

    def __str__(self) -> str:
        return f"{self.part}/{self.parts}"
