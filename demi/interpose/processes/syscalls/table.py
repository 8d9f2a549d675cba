"""Join the rows of `linux/calls.py` with the handlers of the families.

demi claims to be Linux 6.1. A trapped call that has no handler never reaches the kernel: it fails with ENOSYS
if it is optional, newer or unknown, and otherwise ends the run with an error.
"""

from __future__ import annotations

from demi.core.errors import TargetError
from demi.interpose.processes.kernel.process import Thread
from demi.interpose.processes.languages.stacks import stack_of
from demi.interpose.processes.syscalls import (
    aio,
    basic,
    descriptors,
    files,
    handles,
    inotify,
    limits,
    locks,
    pipes,
    readiness,
    semaphores,
    shared_memory,
    signals,
    sockets,
    syncs,
    threads,
    transfer,
)
from demi.interpose.processes.syscalls.basic import Handler, absent, node_of
from demi.interpose.processes.syscalls.copy_on_write import with_copy_on_write
from demi.linux.calls import NUMBERS, name_of, names_with
from demi.linux.traits import Trait

FAMILIES = (
    basic,
    files,
    syncs,
    readiness,
    sockets,
    transfer,
    descriptors,
    threads,
    signals,
    shared_memory,
    semaphores,
    locks,
    pipes,
    inotify,
    handles,
    aio,
    limits,
)
ABSENT = names_with(Trait.ABSENT)
_BY_NAME = {name: handler for family in FAMILIES for name, handler in family.HANDLERS.items()}


def _unsupported(thread: Thread, *_: int) -> int:
    """Raise the error for a call that every Linux has, so that programs have no fallback for it."""
    node = node_of(thread)
    name = name_of(thread.tracee.number)
    raise TargetError(
        f"a program of {node.name} makes the system call {name}, which is not supported",
        where=stack_of(thread) + (f"; said last: {node.last}" if node.last else ""),
        remedy="turn off the feature that needs it in the program's settings",
    )


def _handler_of(name: str) -> Handler:
    if name in _BY_NAME:
        return with_copy_on_write(name, _BY_NAME[name])
    return absent if name in ABSENT else _unsupported


HANDLERS = {number: _handler_of(name) for name, number in NUMBERS.items()}
"""The handler of each call that has a row, by number. That of any other number is `absent`."""
