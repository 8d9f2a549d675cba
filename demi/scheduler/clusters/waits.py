"""Let a wait last for as long as it says.

A world of processes has no further event when no program waits for a timer, or after minutes of silence.
Its clock then stands, although a lease that nobody polls would end.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from math import inf

from demi.faults import kinds
from demi.faults.clusters.load import set_alarm
from demi.scheduler.clusters.executor import ClusterExecutor
from demi.scheduler.clusters.instructions import Inject, Instructions, Proceed

LONGEST_SIMULATED_SECONDS = 900.0
"""A longer lease mostly passes while all nodes stand still, since each poll would cost a step."""
STANDSTILLS = 8
AWAKE_SECONDS = 10.0
FINAL_SECONDS = 60.0
"""The nodes run for a while before each standstill, so that a sweep can take several rounds, and for longer
after the last. All three are guesses."""
SILENT_SECONDS = 0.1
"""A wait that would end in a longer silence gets an alarm. It is a guess."""
_DELIVERY_SECONDS = 0.05
_ROUNDING_SECONDS = 1e-5


def wait(executor: ClusterExecutor, order: Proceed) -> Instructions[bool]:
    """Carry out an order to proceed, also while the nodes are idle. Return whether its condition was met."""
    end = executor.seconds + order.seconds
    woken_at = -inf
    if end == inf or order.is_limit or not _has_idle_clock(executor):
        return (yield order)
    while not (yield order):
        if (left := end - executor.seconds) < _ROUNDING_SECONDS:
            return False
        if executor.seconds > woken_at:
            woken_at = executor.seconds
            yield from _wake(executor, left)
        elif not (yield from _stand_still(executor, left)):
            return False
        order = replace(order, seconds=end - executor.seconds)
    return True


def approach(executor: ClusterExecutor, end: float) -> Instructions[None]:
    """Go on up to a time, and give the clock a timer there if the servers have none shortly before it.

    While the clients rest, a wait would else last until a server's next timer, and so always follow that.
    """
    yield Proceed(end - executor.seconds, is_limit=True)
    if (left := end - executor.seconds) > SILENT_SECONDS:
        yield Inject(set_alarm(left))


def is_cut_short(executor: ClusterExecutor, end: float) -> bool:
    """Return whether a wait whose condition was not met has ended before its time."""
    return _has_idle_clock(executor) and executor.seconds < end - _ROUNDING_SECONDS < inf


def _has_idle_clock(executor: ClusterExecutor) -> bool:
    return executor.session.world.capabilities.how == "processes"


def _wake(executor: ClusterExecutor, seconds: float) -> Instructions[None]:
    """End the silence, as any input does. An alarm also gives the clock a timer, and is part of no plan."""
    if executor.clients is None or not (yield Inject(set_alarm(seconds))):
        yield from _stand_still(executor, 0.0)


def _stand_still(executor: ClusterExecutor, seconds: float) -> Instructions[bool]:
    for node in reversed(executor.session.world.names):
        if (yield Inject(kinds.TIME_PASSES.at(node, args={"seconds": round(seconds, 6)}))):
            return True
    return False


def wait_for_lease(
    executor: ClusterExecutor, seconds: float, until: Callable[[], bool] = bool
) -> Instructions[bool]:
    """Do what `wait` does, for a time that may be hours."""
    end = executor.seconds + seconds
    if seconds > LONGEST_SIMULATED_SECONDS and _has_idle_clock(executor):
        for left in range(STANDSTILLS, 0, -1):
            if (yield from wait(executor, Proceed(AWAKE_SECONDS, until))):
                return True
            yield Proceed(_DELIVERY_SECONDS, is_limit=True)  # No request must time out meanwhile.
            if (idle := end - FINAL_SECONDS - executor.seconds) > 0:
                yield from _stand_still(executor, idle / left)
    return (yield from wait(executor, Proceed(end - executor.seconds, until)))
