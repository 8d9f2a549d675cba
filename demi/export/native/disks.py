"""Take over the disk calls of a program on the real kernel, to delay its syncs or for a fault point.

This file is copied into exported folders.
"""

from __future__ import annotations

import os
import select
import socket
from math import inf

from demi.confinement import seccomp
from demi.confinement.notifications import Notification, answer_call, receive_call
from demi.export.native.points import Point
from demi.linux.calls import NAMES
from demi.linux.constants import SECCOMP_RET_USER_NOTIF
from demi.linux.disk_calls import KINDS, MAP

SYNC_CALLS = "fsync", "fdatasync", "msync", "sync", "syncfs"
_FLAGS_AT = {"open": 1, "openat": 2}


class Disk:
    """The disk calls of one program and its children, from its start to its end.

    Attributes:
        waiting: The syncs that hang.
    """

    def __init__(self, node: str, point: Point | None) -> None:
        self._node = node
        self._point = point
        self._in_parent, self._in_child = socket.socketpair()
        self._listener = -1
        self._quick_syncs = inf
        self.waiting: list[Notification] = []

    def trap_calls(self) -> None:
        """Hand the further calls to the parent, which answers none before `exec`. Call this just before."""
        changing = [NAMES[number] for number, kind in KINDS.items() if kind != MAP]
        names = dict.fromkeys([*SYNC_CALLS, *(changing if self._point else ())])
        rules = [
            seccomp.Rule(name, SECCOMP_RET_USER_NOTIF) for name in names if name not in _FLAGS_AT
        ]
        rules += (
            seccomp.Rule(name, SECCOMP_RET_USER_NOTIF, [seccomp.has_flag(_FLAGS_AT[name], flag)])
            for name in names
            if name in _FLAGS_AT
            for flag in (os.O_CREAT, os.O_TRUNC)
        )
        socket.send_fds(self._in_child, [b"."], [seccomp.install(rules, supervised=True)])

    def listen(self) -> None:
        """Take over the calls of the program that has just been started."""
        with self._in_parent, self._in_child:
            (self._listener,) = socket.recv_fds(self._in_parent, 1, 1)[1]

    def fileno(self) -> int:
        return self._listener

    def close(self) -> None:
        os.close(self._listener)

    def expects_sync(self) -> bool:
        """Return whether the disk is slow, and no sync hangs yet."""
        return self._quick_syncs < inf and not self.waiting

    def slow_down(self, after: int) -> None:
        """Let so many further syncs return, and then none."""
        self._quick_syncs = after

    def speed_up(self) -> None:
        self._quick_syncs = inf
        while self.waiting:
            answer_call(self._listener, self.waiting.pop(0))

    def take_call(self) -> None:
        """Answer the next call, or keep it waiting."""
        # The listener also counts as ready once its program has ended, and receiving would then block.
        poller = select.poll()
        poller.register(self._listener, select.POLLIN)
        if not any(events & select.POLLIN for _, events in poller.poll(0)):
            return
        if (call := receive_call(self._listener)) is None:
            return
        point = self._point
        error = point.answer(self._node, call) if point else None
        if point and point.is_kill and point.excuses_exit and point.node == self._node:
            return
        if error or NAMES[call.number] not in SYNC_CALLS:
            answer_call(self._listener, call, error)
        elif self._quick_syncs:
            self._quick_syncs -= answer_call(self._listener, call)
        else:
            self.waiting.append(call)
