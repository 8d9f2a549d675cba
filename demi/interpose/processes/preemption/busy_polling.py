"""Let time pass for a thread that makes system calls in a loop without ever waiting.

On a real machine such a loop ends with a message or a timeout, but here neither comes before the node is
quiescent. PostgreSQL, for example, polls a connection while it shuts down and a replica does not answer. A
thread that polls is therefore suspended until the node's next step, and a timer makes sure that there is
one. Any other thread that never waits moves the clock, so that the node's timeouts come.
"""

from __future__ import annotations

from demi.interpose.network.nodes import NodeSocket
from demi.interpose.processes.kernel.node import Delay, ProcessNode
from demi.interpose.processes.kernel.process import Thread
from demi.interpose.processes.preemption.places import POLLS
from demi.linux.calls import numbers_of, numbers_with
from demi.linux.traits import Trait
from demi.machine.tcp import IN

SUSPICIOUS_TURNS = 50
"""After so many full turns without a wait, a thread is suspected of polling."""
MAX_LOOP_CALLS = 8
"""The turns of a suspected thread last so many calls longer, to see one round of its loop."""
_FIRST_DELAY_NS = 16_000_000
_MAX_DOUBLINGS = 6
_TURN_NS = 100_000
_TURNS_PER_DOUBLING = 64
_MAX_TURN_DOUBLINGS = 13
"""What a turn costs a thread that may be working, at first as much as on a real machine. The first 100,000
calls take about a second.
"""
_TURNS_IN_ONE_STEP = 384
"""After so many further turns, just before a step would be refused as a flood, other nodes may run."""
_READS = numbers_of("read", "recvfrom", "recvmsg")
_RECEIVES = numbers_with(Trait.RECEIVES)
_ASKS = POLLS | numbers_of("wait4", "waitid")


def end_turn(node: ProcessNode, thread: Thread, extra_calls: int) -> bool:
    """Queue or suspend a thread that has used up its turn. Return False to let it make one more call."""
    turns = thread.full_turns - SUSPICIOUS_TURNS
    cost = _TURN_NS << min(max(turns, 0) // _TURNS_PER_DOUBLING, _MAX_TURN_DOUBLINGS)
    if node.holds and thread.full_turns:  # It may be polling for what a held thread is to do.
        node.holds.ring(node.time.now)
    is_importing = node.is_timeless(thread.process) and len(thread.process.threads) == 1
    if turns < 0 or is_importing:
        node.ready(thread)
    elif _reads_nothing(thread):
        _suspend(node, thread, _FIRST_DELAY_NS << min(turns, _MAX_DOUBLINGS))
    elif thread.tracee.number in _ASKS:
        _suspend(node, thread, cost)  # An event loop asks between any two pieces of work, too.
    elif extra_calls < MAX_LOOP_CALLS:
        return False
    elif turns >= _TURNS_IN_ONE_STEP and _may_starve_others(node):
        _suspend(node, thread, cost)
    else:
        _pass_time(node, cost)
        node.ready(thread)
    thread.full_turns += 1
    return True


def _may_starve_others(node: ProcessNode) -> bool:
    return len(node.network.kernel.hosts) > 1


def _suspend(node: ProcessNode, thread: Thread, nanoseconds: int) -> None:
    """Hold a thread until its node's next step, which comes after `nanoseconds` at the latest."""
    node.spinning.append(thread)
    continue_later(node, nanoseconds)


def continue_later(node: ProcessNode, nanoseconds: int) -> None:
    """Give a node another step after `nanoseconds` at the latest."""
    node.alarms[:] = [old for old in node.alarms if getattr(old, "function", None) is not _wake]
    node.alarms.append(Delay(node.time.now + nanoseconds, _wake))


def _pass_time(node: ProcessNode, nanoseconds: int) -> None:
    """Advance the clock within a step, and end the node's waits that are over by then."""
    node.time.now += nanoseconds
    if (due := node.earliest()) is not None and due <= node.time.now:
        node.expire()


def _reads_nothing(thread: Thread) -> bool:
    """Return whether a thread's trapped call reads from a simulated descriptor that has nothing for it."""
    tracee = thread.tracee
    opened = thread.process.files.get(tracee.argument(0))
    if opened is None:
        return False
    if tracee.number in _READS and isinstance(opened.pollable, NodeSocket):
        return not opened.pollable.buffer
    return tracee.number in _RECEIVES and not opened.pollable.bits & IN


def _wake() -> None:
    """Do nothing, since every step of a node resumes its suspended threads."""
