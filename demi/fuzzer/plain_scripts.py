"""Enumerate plain scripts: one long fault, recovery, and then another, each on the node that has a role.

A failure that such a script finds is small from the start. The run judges the recovery from the first
fault before the second begins, so the pairs also cover every single fault.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import product
from typing import NamedTuple

from demi.fuzzer.deck import deal, pick_in_turn
from demi.scheduler.strategies.long_faults import LongFault

RUN_WEIGHTS = {False: 3, True: 1}
"""The shares of the runs with random episodes and with a plain script."""
TIER_WEIGHTS = {"smallest": 2, "busiest": 1, "all": 1}
"""The shares of three lists, each of which includes the one before: the smallest faults on the busiest
node, all faults on that node, and all faults on any node."""
SECOND_FAULT_TIMES = 2
"""What the first fault has damaged often shows only if the second makes the right node take over."""


class Blow(NamedTuple):
    """One fault of a plain script."""

    fault: int
    """Its position among the long faults of the node that it hits."""
    hits_busiest: bool


def choose_plain_script(faults: Mapping[str, Sequence[LongFault]], seed: int) -> list[Blow]:
    """Return the script whose turn it is in the run of a seed, or [] if that run has random episodes."""
    is_plain, turn = deal("plain script", RUN_WEIGHTS, seed, opens=True)
    kinds = max(faults.values(), key=len, default=())
    if not (is_plain and kinds):
        return []
    tier, turn = deal("plain tier", TIER_WEIGHTS, turn, opens=True)
    blows = [
        Blow(position, hits_busiest)
        for position, fault in enumerate(kinds)
        if tier != "smallest" or fault.size == kinds[0].size
        for hits_busiest in ((True, False) if tier == "all" else (True,))
    ]
    first, second = pick_in_turn([*product(blows, blows)], turn)
    return [first, *[second] * SECOND_FAULT_TIMES]
