"""Let time pass and messages arrive while a host's event loop always has a callback ready.

A task that waits with `while not done: await asyncio.sleep(0)` keeps its loop busy, and so does a cancel
scope of anyio whose task resists. A real loop still fires timers and reads sockets meanwhile. So a step
that has run very many callbacks ends, and the rest continues with the host's next event, or with a timer
of its own. Only a loop that stays busy for seconds is reported.
"""

from __future__ import annotations

from collections import deque
from typing import Any

from demi.interpose.asyncio.host import Host

FIRST_CALLBACKS = 50_000
LATER_CALLBACKS = 1_000
"""How many callbacks a step runs before its loop counts as busy, and once it does."""
FIRST_PAUSE_SECONDS = 0.001
LONGEST_PAUSE_SECONDS = 1.0
MAX_BUSY_SECONDS = 10.0
TIMER_NAME = "busy loop"


class BusyLoop:
    """The callbacks of a busy host that wait for its next event, and the timer that is one."""

    __slots__ = ("callbacks", "pause", "since", "timer")

    def __init__(self, since: float) -> None:
        self.since = since
        self.pause = FIRST_PAUSE_SECONDS
        self.callbacks: deque[Any] = deque()
        self.timer: Any = None

    def resume(self, host: Host) -> None:
        """Queue the callbacks again, because a step of their host begins."""
        host.loop.ready.extend(self.callbacks)
        self.callbacks.clear()
        self.timer.cancel()


def run_until_idle(host: Host) -> None:
    """Run a host's callbacks until none is ready, or set them aside if its loop stays busy.

    Raises Stuck if it has been busy for `MAX_BUSY_SECONDS` and does not stop.
    """
    loop = host.loop
    busy = host.busy
    loop.drain(FIRST_CALLBACKS if busy is None else LATER_CALLBACKS)
    if loop.ready:
        now = host.clock.now
        busy = busy or BusyLoop(now)
        if now - busy.since < MAX_BUSY_SECONDS:
            busy.callbacks.extend(loop.ready)
            loop.ready.clear()
            busy.timer = loop.timers.arm(host, TIMER_NAME, now + busy.pause, bool, (), host.context)
            busy.pause, host.busy = min(4 * busy.pause, LONGEST_PAUSE_SECONDS), busy
            loop.was_busy = True
            return
        loop.drain()
    host.busy = None
