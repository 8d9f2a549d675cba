"""Refuse a step in which a node keeps making system calls, and so never becomes idle."""

from __future__ import annotations

import os
import time
from math import inf
from pathlib import Path

from demi.core.errors import EndlessStepError, TargetError
from demi.core.real_time import MORE_TIME, SLOWDOWN
from demi.interpose.processes.kernel.node import ProcessNode
from demi.interpose.processes.kernel.process import Thread
from demi.interpose.processes.languages.stacks import stack_of

FLOOD = 100_000
"""The most calls of a step without opening another file. Most large programs need 7,000 to start."""
FLOOD_SECONDS = 45.0 * SLOWDOWN
"""A packaged server is limited by CPU time instead, since Erlang makes more calls to load its code."""
_CALLS_PER_CHECK = 1000
_SECONDS_PER_CHECK = 1.0
_MUST_WAIT = "a program must eventually wait for a message or for time to pass"


class FloodLimit:
    """The limit of one step. Opening another file renews it, since that is how a start proceeds.

    Attributes:
        next_check: The number of calls of the run after which `check` is due.
    """

    __slots__ = ("_deadline", "_node", "_opened", "_renewed", "next_check")

    def __init__(self, node: ProcessNode, calls: int) -> None:
        """Begin a step of a node, when all nodes together have made `calls` calls."""
        node.opened.clear()
        node.busy_since = 0
        self._node = node
        self._opened = -1
        self._renewed = 0.0
        self.next_check = calls + (_CALLS_PER_CHECK if node.is_packaged else FLOOD)
        self._deadline = time.monotonic() + _SECONDS_PER_CHECK if node.is_packaged else inf

    def check_if_late(self, calls: int, thread: Thread, status: int) -> None:
        """Call `check` if a second has passed since the last time.

        Counting calls is not enough, since a loop may compute for a long time between them.
        """
        if time.monotonic() > self._deadline and os.WIFSTOPPED(status):
            self.check(calls, thread)

    def check(self, calls: int, thread: Thread) -> None:
        """Raise TargetError if the step has gone on for too long; `thread` is the next one to run."""
        node = self._node
        has_opened = len(node.opened) > self._opened
        self._opened = len(node.opened)
        if not node.is_packaged:
            self.next_check = calls + FLOOD
            if not (has_opened and node.opened):
                raise _refuse(thread, f"{node.name} made {FLOOD:,} system calls in one step")
            return
        self.next_check = calls + _CALLS_PER_CHECK
        self._deadline = time.monotonic() + _SECONDS_PER_CHECK
        if not node.busy_since:
            # As for `Workspace.born`, only a file tells the file system's time.
            (marker := Path(node.room("busy"))).touch()
            node.busy_since = marker.stat().st_ctime_ns
        used = time.process_time() + node.processor_seconds()
        if has_opened:
            self._renewed = used
        elif used - self._renewed > FLOOD_SECONDS:
            what = f"{node.name} made system calls for {FLOOD_SECONDS:g} s of CPU time"
            raise _refuse(thread, what, f"{_MUST_WAIT}; {MORE_TIME}")


def _refuse(thread: Thread, what: str, remedy: str = _MUST_WAIT) -> TargetError:
    return EndlessStepError(
        f"a program of {what} without stopping", where=stack_of(thread), remedy=remedy
    )
