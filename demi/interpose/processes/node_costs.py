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
        self._nodes = 0
        """The id of the list of nodes. A reference would keep their world alive."""
        self._served = defaultdict[str, float](float)

    def sample(self, virtual_seconds: float, served: str, nodes: Iterable[ProcessNode]) -> None:
        """Charge demi's time since the last sample to the node that it serves, and name the costliest."""
        own_seconds = time.process_time()
        is_new_run = virtual_seconds < self._virtual_seconds or id(nodes) != self._nodes
        self._nodes = id(nodes)
        if is_new_run:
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
