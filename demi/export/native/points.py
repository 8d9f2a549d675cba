"""Carry out a fault point on the real kernel, whose seccomp filter hands over the calls that change a disk.

Real time has no steps, and the script reads no stacks. So it knows the call by its pattern, and by the calls
of the same server that came just before it.

This file is copied into exported folders.
"""

from __future__ import annotations

import ctypes
import errno
import os
import resource
import time
from collections import defaultdict
from collections.abc import Mapping
from contextlib import suppress
from math import inf
from typing import Any

from demi.confinement.notifications import Notification
from demi.linux.disk_calls import KINDS, MAP, CallReader, DiskCall

CONTEXTS = 3, 3, 1, 0
"""The attempts take turns in how many of the preceding calls must fit. Real threads may reorder those."""
_MAX_PATH_BYTES = 4096


class _NotifiedCall(CallReader):
    def __init__(self, call: Notification, work: str, node: str) -> None:
        super().__init__(call.thread, call.number, call.arguments)
        self._work = work
        self._node = node

    def read_text(self, address: int) -> str:
        with open(f"/proc/{self.pid}/mem", "rb", 0) as memory:
            data = os.pread(memory.fileno(), _MAX_PATH_BYTES, address)
        return os.fsdecode(data.partition(b"\0")[0])

    def read_status(self, path: str) -> os.stat_result | None:
        with suppress(OSError):
            return os.lstat(f"/proc/{self.pid}/root{path}")
        return None

    def shorten(self, path: str) -> str:
        in_run = f"{path}/".removeprefix(f"{self._work}/nodes/").removeprefix(f"{self._work}/")
        return in_run.removeprefix(f"{self._node}/").rstrip("/")


class Point:
    """The fault point of one attempt.

    Attributes:
        node: The server on which it is set, once it is.
        hit: The call that it has hit, if any.
        kill_time: When that server is to be killed.
        is_over: Whether the server has ended since.
    """

    def __init__(self, recorded: Mapping[str, Any], work: str, attempt: int) -> None:
        self._recorded = recorded
        self._work = work
        context = CONTEXTS[attempt % len(CONTEXTS)]
        self._before: list[str] = recorded["before"][-context:] if context else []
        self._calls_left: int = 1 if self._before else recorded["nth"]
        self._history = defaultdict[str, list[str]](list)
        self._cut: tuple[int, tuple[int, int]] | None = None
        self._is_full = False
        self.node = ""
        self.hit = ""
        self.kill_time = inf
        self.is_over = False

    @property
    def excuses_exit(self) -> bool:
        return bool(self.hit) and not self.is_over

    @property
    def is_kill(self) -> bool:
        return not hasattr(errno, self._recorded["effect"])

    def answer(self, node: str, notification: Notification) -> int | None:
        """Return the errno for a call, or None if it is to be made. Before a kill, it must get no answer."""
        if self._cut is not None and self._cut[0] == notification.thread:
            with suppress(OSError):
                _prlimit(self._cut[0], resource.RLIMIT_FSIZE, self._cut[1])
            self._cut = None
        if self.is_over or notification.number not in KINDS:
            return None
        if (call := _NotifiedCall(notification, self._work, node).read()) is None:
            return None
        if self.hit:
            is_rest = self._is_full and (node, str(call)) == (self.node, self.hit)
            self._is_full &= not is_rest
            return int(getattr(errno, self._recorded["effect"])) if is_rest else None
        if call.kind == MAP:
            return None
        if self._recorded["is_relayed"]:
            call = call.cut_in_half()
        history = self._history[node]
        self._calls_left -= 1 if node == self.node and self._fits(call, history) else 0
        history[:] = *history[-max(CONTEXTS) :], call.pattern
        return None if self._calls_left else self._strike(call, notification.thread)

    def _fits(self, call: DiskCall, history: list[str]) -> bool:
        recorded = self._recorded
        if not self._before and recorded["starts_anew"]:  # Its `nth` counts all calls of the kind.
            return bool(recorded["call"].startswith(call.kind))
        if self._before and history[-len(self._before) :] != self._before:
            return False
        if self._before and recorded["effect"] == "ENOSPC":
            is_alike = call.needs_room and (call.fitting_bytes > 0) == recorded["is_cut"]
            return bool(is_alike and call.pattern == recorded["call"])
        return bool(call.pattern == recorded["call"])

    def _strike(self, call: DiskCall, thread: int) -> int | None:
        self.hit, self.kill_time = str(call), time.monotonic()
        if self.is_kill:
            return None
        self.kill_time += self._recorded["seconds"]
        if not (self._recorded["is_cut"] and call.fitting_bytes):
            return int(getattr(errno, self._recorded["effect"]))
        # With this limit, Linux itself returns a short count. Only the next write gets the error.
        usual = _prlimit(thread, resource.RLIMIT_FSIZE)
        _prlimit(thread, resource.RLIMIT_FSIZE, (call.fitting_end, usual[1]))
        self._cut = (thread, usual)
        self._is_full = True
        return None


def _prlimit(pid: int, what: int, new: tuple[int, int] | None = None) -> tuple[int, int]:
    """Like `resource.prlimit`, which older builds of conda's Python lack."""
    pair = ctypes.c_longlong * 2
    old = pair()
    if ctypes.CDLL(None, use_errno=True).prlimit(pid, what, pair(*new) if new else None, old):
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return old[0], old[1]
