"""Find the node that makes a run costly, for the progress line.

Answering a system call takes demi several times the CPU time that the caller spends on it, so that work
counts for the node too. It is sampled, and kept outside the world, whose state must repeat.
"""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Iterable
from contextlib import suppress
from math import inf

from demi.core.phase import note_costs
from demi.interpose.processes.kernel.node import ProcessNode


class _CostSampler:
    def __init__(self) -> None:
        self._virtual_seconds = inf
        self._own_seconds = 0.0
        self._served = defaultdict[str, float](float)

    def sample(self, virtual_seconds: float, served: str, nodes: Iterable[ProcessNode]) -> None:
        """Charge demi's time since the last sample to the node that it serves, and name the costliest."""
        own_seconds = time.process_time()
        if virtual_seconds < self._virtual_seconds:  # Another run has begun.
            self._served.clear()
        else:
            self._served[served] += max(0.0, own_seconds - self._own_seconds)
        self._virtual_seconds = virtual_seconds
        self._own_seconds = own_seconds
        with suppress(OSError):
            costs = [
                (node.processor_seconds() + self._served[node.name], node.name) for node in nodes
            ]
            seconds, name = max(costs)
            note_costs(virtual_seconds, name, seconds)


sample_costs = _CostSampler().sample
