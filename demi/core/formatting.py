"""Format counts, rates and durations for people."""

from __future__ import annotations


def count(number: int) -> str:
    """`12 345`."""
    return f"{number:,}".replace(",", " ")


def plural(number: int, word: str) -> str:
    """`1 event`, `2 events`."""
    return f"{count(number)} {word}{'' if number == 1 else 's'}"


def pace(done: int, seconds: float) -> str:
    """`  38/s`, `  2.5/s`, `  7/min`; nothing before the first is done."""
    if not done or seconds <= 0:
        return ""
    rate = done / seconds
    if rate >= 10:
        return f"  {count(round(rate))}/s"
    return f"  {rate:.1f}/s" if rate >= 1 else f"  {max(1, round(60 * rate))}/min"


def clock(seconds: float) -> str:
    """`0:32`, `1:02:03`."""
    whole = round(seconds)
    hours, rest = divmod(whole, 3600)
    text = f"{rest // 60}:{rest % 60:02d}"
    return f"{hours}:{rest // 60:02d}:{rest % 60:02d}" if hours else text
