"""Make the syncs of a program hang on the real kernel, by not answering them for a while.

This file is copied into exported folders.
"""

from __future__ import annotations

import os
import select
import socket
from math import inf

from demi.confinement import seccomp
from demi.confinement.notifications import Notification, answer_call, receive_call
from demi.linux.constants import SECCOMP_RET_USER_NOTIF

SYNC_CALLS = "fsync", "fdatasync", "msync", "sync", "syncfs"


class Disk:
    """The syncs of one program and its children, from its start to its end.

    Attributes:
        waiting: The syncs that hang.
    """

    def __init__(self) -> None:
        self._in_parent, self._in_child = socket.socketpair()
        self._listener = -1
        self._quick_syncs = inf
        self.waiting: list[Notification] = []

    def trap_syncs(self) -> None:
        """Hand all further syncs to the parent. Call this between `fork` and `exec`."""
        rules = [seccomp.Rule(call, SECCOMP_RET_USER_NOTIF) for call in SYNC_CALLS]
        socket.send_fds(self._in_child, [b"."], [seccomp.install(rules, supervised=True)])

    def listen(self) -> None:
        """Take over the syncs of the program that has just been started."""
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

    def take_sync(self) -> None:
        """Answer the next sync, or keep it waiting."""
        # The listener also counts as ready once its program has ended, and receiving would then block.
        poller = select.poll()
        poller.register(self._listener, select.POLLIN)
        if not any(events & select.POLLIN for _, events in poller.poll(0)):
            return
        if (call := receive_call(self._listener)) is None:
            return
        if self._quick_syncs:
            self._quick_syncs -= answer_call(self._listener, call)
        else:
            self.waiting.append(call)
