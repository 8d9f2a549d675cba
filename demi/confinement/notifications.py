"""Receive and answer the system calls that a seccomp filter hands to a listener; see seccomp_unotify(2)."""

from __future__ import annotations

import fcntl
import struct
from typing import NamedTuple

_RECEIVE = 0xC0502100
_SEND = 0xC0182101
_NOTIFICATION = struct.Struct("QIIiIQ6Q")
_RESPONSE = struct.Struct("QqiI")
_CONTINUE = 1


class Notification(NamedTuple):
    """A system call that waits for its answer."""

    ticket: int
    thread: int
    number: int
    arguments: list[int]


def receive_call(listener: int) -> Notification | None:
    """Wait for the next call. Return None if a signal has interrupted the caller meanwhile."""
    buffer = bytearray(_NOTIFICATION.size)
    try:
        fcntl.ioctl(listener, _RECEIVE, buffer)
    except OSError:
        return None
    ticket, thread, _, number, _, _, *arguments = _NOTIFICATION.unpack(buffer)
    return Notification(ticket, thread, number, arguments)


def answer_call(listener: int, call: Notification, error: int | None = None) -> bool:
    """End a call with an errno or 0, or else let the kernel make it. Return whether it still waited."""
    flags = _CONTINUE if error is None else 0
    try:
        fcntl.ioctl(listener, _SEND, _RESPONSE.pack(call.ticket, 0, -(error or 0), flags))
    except OSError:
        return False
    return True
