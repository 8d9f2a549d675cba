"""Replace the `time` module with one that reads the virtual clock."""

from __future__ import annotations

import time
from typing import Any

from demi.interpose.python.clock import EPOCH_SECONDS, check_sleep, time_functions
from demi.interpose.python.patching import StubModule, register_clock
from demi.interpose.threads.host import CURRENT, SLEEPING, monotonic
from demi.interpose.threads.kernel import kernel


def sleep(seconds: float) -> None:
    """Wait for a timer. Sleeping for no time lets the node's other threads run."""
    check_sleep(seconds)
    if seconds == 0:
        kernel().pause()
    else:
        kernel().block(seconds, SLEEPING)


def wall() -> float:
    """Return the running node's seconds since 1970."""
    return EPOCH_SECONDS + monotonic()


def date() -> float:
    """Return the running node's seconds since 1970 for a file's timestamp, not counting a clock read."""
    if CURRENT.kernel is not None:
        CURRENT.kernel.has_shown_time = True
    return EPOCH_SECONDS + CURRENT.now


register_clock(lambda: None if CURRENT.host is None else wall())


def time_module() -> StubModule:
    """Return a node's replacement for `time`."""
    offers: dict[str, Any] = time_functions(wall, monotonic, round)
    for name in ("struct_time", "mktime", "strptime", "get_clock_info"):
        offers[name] = getattr(time, name)
    offers |= {"sleep": sleep, "tzset": lambda: None, "tzname": ("UTC", "UTC")}
    offers |= dict.fromkeys(("timezone", "altzone", "daylight"), 0)
    return StubModule("time", offers, time)
