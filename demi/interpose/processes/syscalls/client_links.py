"""Answer the questions that a workload's client puts to the machine, by reading links that do not exist."""

from __future__ import annotations

import errno

from demi.core.client_lines import FAULT_LINK, SEED_LINK
from demi.interpose.processes.kernel.process import Thread
from demi.interpose.processes.syscalls.basic import node_of, number


def read_client_link(thread: Thread, path_address: int, address: int, capacity: int) -> int | None:
    """Return the result of `readlink`, or None for any other link.

    The client asks in every round, so this comes before the costly translation of paths.
    """
    node = node_of(thread)
    if not node.runs_workload:
        return None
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
    except (OSError, OverflowError):  # The call gets its usual error.
        return None
    return len(data)
