"""Replace the `time` module with one that reads the virtual clock."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any

from demi.interpose.python.patching import StubModule, register_clock
from demi.interpose.threads.host import CURRENT, monotonic
from demi.interpose.threads.kernel import kernel

EPOCH = 1_700_000_000.0  # what the wall clock of a program shows when a run begins


def _clock_gettime(which: int) -> float:
    return monotonic() if which else EPOCH + monotonic()  # 0: CLOCK_REALTIME


def sleep(seconds: float) -> None:
    """Wait, as an armed timer; a sleep of nothing gives way to the other threads."""
    if seconds < 0:
        raise ValueError("sleep length must be non-negative")
    if seconds == 0:
        kernel().pause()
    else:
        kernel().block(seconds, "time to pass")


def wall() -> float:
    return EPOCH + monotonic()


def date() -> float:
    """The same for files, which does not count as a look at the clock."""
    return EPOCH + CURRENT.now


register_clock(lambda: None if CURRENT.host is None else wall())


def _ns(clock: Callable[[], float]) -> Callable[[], int]:
    return lambda: round(clock() * 1e9)


def _ns_of_clock(which: int) -> int:
    return round(_clock_gettime(which) * 1e9)


def time_module() -> StubModule:
    """The substitute for `time`."""
    offers: dict[str, Any] = {"sleep": sleep, "time": wall, "time_ns": _ns(wall)}
    for name in ("monotonic", "perf_counter", "process_time", "thread_time"):
        offers[name] = monotonic
        offers[name + "_ns"] = _ns(monotonic)
    offers |= {
        name: getattr(time, name) for name in ("struct_time", "mktime", "strptime", "asctime")
    }
    offers |= {
        "localtime": lambda at=None: time.gmtime(wall() if at is None else at),  # no time zone
        "gmtime": lambda at=None: time.gmtime(wall() if at is None else at),
        "ctime": lambda at=None: time.asctime(time.gmtime(wall() if at is None else at)),
        "strftime": lambda form, at=None: time.strftime(form, time.gmtime(wall()) if at is None else at),
        "clock_gettime": _clock_gettime, "clock_gettime_ns": _ns_of_clock,
        "tzset": lambda: None, "get_clock_info": time.get_clock_info,
        "timezone": 0, "altzone": 0, "daylight": 0, "tzname": ("UTC", "UTC"),
    }  # fmt: skip
    return StubModule("time", offers, time)
