"""End a step in which the threads of a node keep waking each other, so that timers and other nodes go on.

A server may send requests to itself until an election ends, which needs time to pass. Once a node has been
busy for too long, it runs in short slices with a pause after each, until it is idle again. All numbers are
guesses.
"""

from __future__ import annotations

from demi.interpose.network.exchanges import CLUSTER_DEPTH, MAX_DELAY_SECONDS
from demi.interpose.processes.kernel.node import ProcessNode
from demi.interpose.processes.preemption.busy_polling import continue_later

FREE_WAKEUPS = 10_000
"""More than a large program needs to start, which should take one step."""
FREE_SENDS = CLUSTER_DEPTH
"""After so many messages to itself, a node is slowed when an exchange between nodes would be."""
_WAKEUPS_PER_SLICE = 200
_SENDS_PER_SLICE = 2
_PAUSE_NS = 1_000_000
_PAUSES_PER_DOUBLING = 32
_MAX_DOUBLINGS = 4
"""A wake-up costs 5 microseconds at first, as on a real machine, and at most 80."""


def pause_if_due(node: ProcessNode) -> bool:
    """Leave the ready threads of a busy node for a later step, and return True if this one must end."""
    # Between steps, a checkpoint expects every thread to be in a call that waits.
    if node.ended or not all(thread.waits for thread in node.queue):
        return False
    if node.local_sends >= FREE_SENDS and node.may_slow_loops():
        node.local_sends = FREE_SENDS - _SENDS_PER_SLICE
        pause = min(_PAUSE_NS * (node.pauses + 1), int(MAX_DELAY_SECONDS * 1e9))
    elif node.wakeups >= FREE_WAKEUPS:
        node.wakeups = FREE_WAKEUPS - _WAKEUPS_PER_SLICE
        pause = _PAUSE_NS << min(node.pauses // _PAUSES_PER_DOUBLING, _MAX_DOUBLINGS)
    else:
        return False
    node.pauses += 1
    continue_later(node, pause)
    return True
