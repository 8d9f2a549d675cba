"""Validate the length of a wait in a scenario, which is written in Python or in TOML."""

from __future__ import annotations

from math import inf

from demi.core.errors import TargetError


def check_wait_length(least: float, most: float, example: str) -> None:
    """Raise TargetError unless the bounds are ascending numbers. `example` is in the user's language."""
    are_numbers = all(type(bound) in (int, float) for bound in (least, most))
    if not (are_numbers and 0 <= least <= most < inf):
        raise TargetError(
            f"a wait cannot last from {least!r} to {most!r}"[:200],
            remedy=f"give one number or two ascending ones, as in {example}",
        )
