"""Let time pass for a thread that polls an empty connection in a loop without ever waiting.

PostgreSQL does so while it shuts down and a replica does not answer. On a real machine such a loop ends with
a message or a timeout, but here neither comes before the node is quiescent. So the thread is suspended until
the node's next step, and a timer makes sure that there is one.
"""

from __future__ import annotations

from demi.interpose.network.nodes import NodeSocket
from demi.interpose.processes.node import Delay, ProcessNode
from demi.interpose.processes.process import Thread
from demi.interpose.processes.ptrace import NR, NUMBERS, RDI

SUSPICIOUS_TURNS = 50
"""After so many full turns without a wait, a thread is suspected of polling."""
MAX_LOOP_CALLS = 8
"""The turns of a suspected thread last so many calls longer, to see one round of its loop."""
_FIRST_DELAY_NS, _MAX_DOUBLINGS = 16_000_000, 6
_READS = frozenset(NUMBERS[name] for name in ("read", "recvfrom", "recvmsg"))


def end_turn(node: ProcessNode, thread: Thread, extra_calls: int) -> bool:
    """Queue or suspend a thread that has used up its turn. Return False to let it make one more call."""
    doublings = thread.full_turns - SUSPICIOUS_TURNS
    is_suspected = doublings >= 0 and not node.network.rules.endless_polling
    if is_suspected and _reads_empty_connection(thread):
        node.spinning.append(thread)
        node.alarms[:] = [old for old in node.alarms if getattr(old, "function", None) is not _wake]
        delay = _FIRST_DELAY_NS << min(doublings, _MAX_DOUBLINGS)
        node.alarms.append(Delay(node.time.now + delay, _wake))
    elif is_suspected and extra_calls < MAX_LOOP_CALLS:
        return False
    else:
        node.ready(thread)
    thread.full_turns += 1
    return True


def _reads_empty_connection(thread: Thread) -> bool:
    """Return whether a thread's trapped call reads from a connection that has no data."""
    registers = thread.machine.regs
    opened = thread.process.files.get(registers[RDI]) if registers[NR] in _READS else None
    return (
        opened is not None
        and isinstance(opened.pollable, NodeSocket)
        and not opened.pollable.buffer
    )


def _wake() -> None:
    """Do nothing, since every step of a node resumes its suspended threads."""
