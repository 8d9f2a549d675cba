"""Format counts, rates and durations for people."""

from __future__ import annotations


def count(number: int) -> str:
    """Format a number with spaces between thousands, as in `12 345`."""
    return f"{number:,}".replace(",", " ")


def plural(number: int, word: str) -> str:
    """Format a number with a noun, as in `1 event` or `2 events`."""
    return f"{count(number)} {word}{'' if number == 1 else 's'}"


def pace(done: int, seconds: float) -> str:
    """Format a rate with two leading spaces, as in `  38/s`, `  7.5/min` or `  4:30 each`."""
    if not done or seconds <= 0:
        return ""
    rate = done / seconds
    if rate >= 10:
        return f"  {count(round(rate))}/s"
    if rate >= 1:
        return f"  {rate:.1f}/s"
    per_minute = 60 * rate
    if per_minute >= 10:
        return f"  {per_minute:.0f}/min"
    return f"  {round(per_minute, 1):g}/min" if per_minute >= 1 else f"  {clock(1 / rate)} each"


def clock(seconds: float) -> str:
    """Format a duration, as in `0:32` or `1:02:03`."""
    whole = round(seconds)
    hours, rest = divmod(whole, 3600)
    text = f"{rest // 60}:{rest % 60:02d}"
    return f"{hours}:{rest // 60:02d}:{rest % 60:02d}" if hours else text


def short_test_name(test: str) -> str:
    """Return a test's name without its file and class, keeping any `::` inside its parameters."""
    path, bracket, parameters = test.partition("[")
    return path.rpartition("::")[2] + bracket + parameters
