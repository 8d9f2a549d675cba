"""Let time pass for a thread that polls an empty connection in a loop without ever waiting.

PostgreSQL does so while it shuts down and a replica does not answer. On a real machine such a loop ends with a
message or a timeout, but here neither comes before the node is quiescent. So the thread is suspended until the
node's next step, and a timer makes sure that there is one.
"""

from __future__ import annotations

from demi.interpose.network.nodes import NodeSocket
from demi.interpose.processes.node import Delay, ProcessNode
from demi.interpose.processes.process import Thread
from demi.interpose.processes.ptrace import NR, NUMBERS, RDI

TURNS_BEFORE_SUSPENSION = 20
_FIRST_DELAY_NS, _MAX_DOUBLINGS = 16_000_000, 6
_READS = frozenset(NUMBERS[name] for name in ("read", "recvfrom", "recvmsg"))


def suspend_if_polling(node: ProcessNode, thread: Thread) -> bool:
    """Suspend a thread whose turn is over if too many turns have ended at an empty connection."""
    registers = thread.machine.regs
    opened = thread.process.files.get(registers[RDI]) if registers[NR] in _READS else None
    if opened is None or not isinstance(opened.thing, NodeSocket) or opened.thing.buffer:
        return False
    thread.polling_turns += 1
    doublings = thread.polling_turns - TURNS_BEFORE_SUSPENSION
    if doublings < 0 or node.network.rules.endless_polling:
        return False
    node.spinning.append(thread)
    node.alarms[:] = [
        alarm for alarm in node.alarms if getattr(alarm, "function", None) is not _wake
    ]
    delay = _FIRST_DELAY_NS << min(doublings, _MAX_DOUBLINGS)
    node.alarms.append(Delay(node.time.now + delay, _wake))
    return True


def _wake() -> None:
    """Do nothing, since every step of a node resumes its suspended threads."""
