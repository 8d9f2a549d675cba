"""Answer the questions that a workload's client puts to the machine, by reading links that do not exist."""

from __future__ import annotations

import errno

from demi.core.clusters.client_lines import FAULT_LINK, SEED_LINK
from demi.interpose.processes.kernel.process import Thread
from demi.interpose.processes.syscalls.basic import node_of, number
from demi.linux.calls import NUMBERS, numbers_of

_READS_LINK = numbers_of("readlink", "readlinkat")
_READS_LINK_AT = NUMBERS["readlinkat"]


def read_client_link(thread: Thread, call: int) -> int | None:
    """Return the result of `readlink`, or None for any other link or call.

    The client asks in every round, so this comes before the costly translation of paths.
    """
    node = node_of(thread)
    if not node.runs_workload or call not in _READS_LINK:
        return None
    first = int(call == _READS_LINK_AT)
    path_address, address, capacity = thread.tracee.arguments()[first : first + 3]
    try:
        path = thread.process.text(path_address)
        if path == SEED_LINK:
            target = str(node.reveal_seed())
        elif path != FAULT_LINK:
            return None
        elif node.has_fault_in_force():
            target = "."
        else:
            return -errno.ENOENT
        thread.process.write(address, data := target.encode()[: max(number(capacity), 0)])
    except OSError, OverflowError:  # The call gets its usual error.
        return None
    return len(data)
