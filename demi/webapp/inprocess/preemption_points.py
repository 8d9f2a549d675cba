"""Choose the calls after which a handler thread of an in-process application is preempted.

The function `overtake` is an input: its name and parameter are part of stored traces.
"""

from __future__ import annotations

import ast
from collections import Counter
from collections.abc import Sequence
from functools import cache
from pathlib import Path
from random import Random

from demi.interpose.asyncio.host import Host
from demi.interpose.python.shared_names import lines_before_conflicts
from demi.webapp.ordering import SEED_PERIOD

CallSite = tuple[str, int, int]
"""The file, line and instruction of a call."""

BASELINE_INTERVAL = 4
"""One in so many runs of a scenario preempts no thread at a call."""


def overtake(host: Host, calls: int) -> None:
    """Preempt a thread of the application after `calls` calls, so that other requests overtake it."""
    host.loop.threads.stops.setdefault(host.index, []).append(calls)


def choose_preemption_points(attempt: int, calls: Sequence[CallSite], seed: int) -> list[int]:
    """Return the call counts after which a handler thread is preempted.

    Most races need one preemption, so every single call is tried before random pairs.

    Args:
        attempt: How often this scenario has been run already.
        calls: The calls that the longest of its requests makes when it runs alone.
        seed: The seed of this run.
    """
    if not calls or attempt % BASELINE_INTERVAL == 0:
        return []
    index = attempt - (attempt // BASELINE_INTERVAL + 1)
    if index < len(calls):
        # All seeds of one period share this order, so no call is tried twice.
        return [_order_by_place(calls, Random(seed // SEED_PERIOD))[index]]
    random = Random(seed)
    return random.choices(_order_by_place(calls, random)[: len(set(calls))], k=2)


def _order_by_place(calls: Sequence[CallSite], random: Random) -> list[int]:
    """Return all call counts, with one for each place in the code before a second for any.

    Among the places, those next to a use of shared state come first.
    """
    turns = Counter[CallSite]()
    ranks = {}
    for count in random.sample(range(1, len(calls) + 1), len(calls)):
        site = path, line, _ = calls[count - 1]
        ranks[count] = turns[site], line not in _conflicting_lines(path)
        turns[site] += 1
    return sorted(ranks, key=ranks.__getitem__)


@cache
def _conflicting_lines(path: str) -> frozenset[int]:
    """Return the lines of a source file before which a preemption could expose a race."""
    try:
        return lines_before_conflicts(ast.parse(Path(path).read_bytes()))
    except OSError, SyntaxError, ValueError:  # The order is only a preference.
        return frozenset()
