"""Read the health check of a service, as a Compose file or an image states it."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, NamedTuple

from demi.core.errors import TargetError, nearest

TRUE_WORDS = "true", "yes", "y", "on", "1"
"""What Compose accepts for true, as when a variable supplies it."""
_SECOND = 10**9
_UNITS = {"ns": 1, "us": 10**3, "ms": 10**6, "s": _SECOND, "m": 60 * _SECOND, "h": 3600 * _SECOND}
_UNITS |= {"d": 24 * _UNITS["h"], "w": 7 * 24 * _UNITS["h"]}
_PART = rf"(\d*\.?\d+)({'|'.join(_UNITS)})"


class HealthCheck(NamedTuple):
    """A command with its times in nanoseconds. The defaults are Docker's."""

    test: tuple[str, ...]
    retries: int = 3
    interval: int = 30 * _SECOND
    timeout: int = 30 * _SECOND
    start_period: int = 0
    start_interval: int = 5 * _SECOND


def from_image(given: Mapping[str, Any]) -> dict[str, Any]:
    """Return the health check of an image with the keys and durations of Compose."""
    found = {name: given.get(name.title().replace("_", "")) for name in HealthCheck._fields}
    return {
        name: value if name in ("test", "retries") else f"{value}ns"
        for name, value in found.items()
        if value
    }


def read_health_check(given: Mapping[str, Any]) -> HealthCheck | None:
    """Return the check that Compose's keys describe, or None if there is none. Raises TargetError."""
    if not isinstance(given, Mapping):
        raise TargetError(
            f"healthcheck is {given!r}"[:200], remedy='write it as in {"test": "./ping"}'
        )
    numbers = {
        name: _read_number(name, value)
        for name, value in given.items()
        if name not in ("test", "disable")
    }
    test = given.get("test") or ["NONE"]
    kind, *words = map(str, test if isinstance(test, list | tuple) else ["CMD-SHELL", test])
    if kind == "NONE" or str(given.get("disable")).lower() in TRUE_WORDS:
        return None
    if kind not in ("CMD", "CMD-SHELL") or not words:
        remedy = "give a line for the shell, or a list that begins with CMD, CMD-SHELL or NONE"
        raise TargetError(f"the test of a health check is {test!r}"[:200], remedy=remedy)
    shell = ("/bin/sh", "-c") if kind == "CMD-SHELL" else ()
    return HealthCheck(
        (*shell, *words), **{name: value for name, value in numbers.items() if value}
    )


def _read_number(name: str, value: object) -> int:
    if name not in HealthCheck._fields:
        raise TargetError(
            f"a health check has no {name!r}", remedy=nearest(name, HealthCheck._fields)
        )
    if name == "retries" and str(value).isdecimal():
        return int(str(value))
    if name == "retries" or (nanoseconds := parse_duration(value)) is None:
        remedy = "write it as in " + ("retries: 5" if name == "retries" else f"{name}: 1m30s")
        raise TargetError(f"the {name} of a health check is {value!r}"[:200], remedy=remedy)
    return nanoseconds


def parse_duration(value: object) -> int | None:
    """Return the nanoseconds of a duration such as `1m30s`, or None if it is none."""
    if not re.fullmatch(f"0|({_PART})+", str(value)):
        return None
    return sum(int(float(count) * _UNITS[unit]) for count, unit in re.findall(_PART, str(value)))
