"""The progress line names the node on whose system calls demi spends its time."""

import time
from types import SimpleNamespace

from demi.core.phase import current_costs
from demi.interpose.processes.node_costs import sample_costs


def test_demis_own_time_counts_for_the_node_that_it_serves_until_the_next_run(monkeypatch):
    nodes = [
        SimpleNamespace(name="n1", processor_seconds=lambda: 2.0),
        SimpleNamespace(name="n2", processor_seconds=lambda: 0.0),
    ]

    def sample(virtual_seconds, own_seconds):
        monkeypatch.setattr(time, "process_time", lambda: own_seconds)
        sample_costs(virtual_seconds, "n2", nodes)
        return current_costs()

    sample(1e9, 0)
    assert sample(1, 100) == "1 s simulated, n1 used 2 s of CPU"
    assert sample(40, 109) == "40 s simulated, n2 used 9 s of CPU"
    assert sample(3, 110) == "3 s simulated, n1 used 2 s of CPU"
