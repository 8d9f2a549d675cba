"""The limits of a search, which mean the same under every command, and the settings that it cannot use."""

from __future__ import annotations

import time
from dataclasses import dataclass, field
from enum import StrEnum

from demi.engine.loading.settings import Settings

OPEN_SEARCH_SECONDS = 600.0
"""A search of real servers without a limit lasts at least so long, unless its runs are made before."""
_EVERYWHERE = {"max_time", "out", "store", "strict"}
USED_SETTINGS = {
    "test": _EVERYWHERE | {"runs", "seed", "workers"},
    "races": _EVERYWHERE,
}
"""The settings that a command obeys. `demi fuzz` obeys all."""
_INSTEAD = {
    ("races", "runs"): "--runs limits the runs of each request",
    ("races", "workers"): "use --shard, or for pytest its plug-in xdist",
}


class Limit(StrEnum):
    """What has ended a search. The values are those of the JSON key `limit`."""

    FINDING = "finding"
    RUNS = "runs"
    TIME = "max_time"
    COST = "cpu"
    """The processor time that a test gets if the user has set no limit."""
    COMPLETE = "complete"
    """Everything that the search had planned was tried."""
    SETTLED = "settled"
    """A search of real servers has lasted for `OPEN_SEARCH_SECONDS`, and has tested what it can."""
    INTERRUPT = "interrupt"
    ERROR = "error"


@dataclass(frozen=True, slots=True)
class Budget:
    """The limits that the user has set. Each is an upper limit, and None if there is none."""

    runs: int | None
    seconds: float | None
    began: float = field(default_factory=time.monotonic)

    @classmethod
    def of(cls, settings: Settings) -> Budget:
        """Return the budget of a search that begins now."""
        runs = settings.runs if "runs" in settings.given else None
        return cls(runs, settings.max_time or None)

    @property
    def is_open(self) -> bool:
        """Whether the user has left it to the search how long it takes."""
        return self.runs is None and self.seconds is None

    def seconds_left(self) -> float | None:
        """Return the time until the deadline, which is negative after it."""
        if self.seconds is None:
            return None
        return self.seconds - (time.monotonic() - self.began)


def describe_unused(settings: Settings, command: str) -> str:
    """Name the settings that the user has given and that a command cannot obey, or return ""."""
    unused = sorted(settings.given - USED_SETTINGS[command])
    if not unused:
        return ""
    hints = [_INSTEAD[command, name] for name in unused if (command, name) in _INSTEAD]
    noun = "setting" if len(unused) == 1 else "settings"
    return "; ".join([f"demi {command} does not use the {noun} {', '.join(unused)}", *hints])
