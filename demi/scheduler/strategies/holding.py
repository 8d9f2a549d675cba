"""Arm holds, which make single threads of a process wait before source lines."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from demi.core.events import INTERRUPT, Event
from demi.scheduler.strategies.base import Draws, Strategy
from demi.scheduler.strategies.wrappers import RUNS_CODE, InputNumbers, Inserter

GIVE_WAY = "give_way"
SWEEP = "sweep"
GATHER = "gather"
CROSS = "cross"
MIX = "mix"
LAG = "lag"
"""The names of the tactics of holds; see `demi/fuzzer/hold_plans.py`."""


class HoldArmer(Inserter):
    """Arms some holds of one node before its first step, which is where a survey begins to count visits."""

    def __init__(
        self,
        inner: Strategy,
        node: int,
        holds: Sequence[Mapping[str, object]],
        draws: Draws,
        numbers: InputNumbers,
    ) -> None:
        super().__init__(inner, len(holds), draws, numbers)
        self._node = node
        self._holds = holds

    def _intercept(self, event: Event, enabled: Sequence[Event]) -> Event:
        if event[0] not in RUNS_CODE or event[1] != self._node:
            return event
        inputs = [self._offer(self._node, INTERRUPT, hold) for hold in self._holds]
        first, *self._planned = *filter(None, inputs), event
        self._planned.reverse()
        return first
