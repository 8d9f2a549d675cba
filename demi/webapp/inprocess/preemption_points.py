"""Choose the calls after which a handler thread of an in-process application is preempted.

The function `overtake` is an input: its name and parameter are part of stored traces.
"""

from __future__ import annotations

from random import Random

from demi.interpose.asyncio.host import Host
from demi.webapp.ordering import SEED_PERIOD


def overtake(host: Host, calls: int) -> None:
    """A thread of the service stops after so many calls, and others come first."""
    host.loop.threads.stops.setdefault(host.index, []).append(calls)


PLAIN_EVERY = 4  # of so many runs of the same requests, one stops no thread at a call


def choose_preemption_points(nth: int, most: int, seed: int) -> list[int]:
    """Behind which calls threads stop in the n-th run of the same requests, which make `most` alone.

    One stop is enough for most races, so each call has its turn before two stops are drawn.
    """
    single, plain = divmod(nth, PLAIN_EVERY)
    single = nth - single - 1
    if not most or not plain:
        return []
    if single < most:
        return Random(seed // SEED_PERIOD).sample(range(1, most + 1), most)[single:][:1]
    random = Random(seed)
    return [random.randrange(1, most + 1) for _ in range(2)]
