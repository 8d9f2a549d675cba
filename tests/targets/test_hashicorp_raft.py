"""The plain search finds each published bug of HashiCorp's Raft library, and reduces one of them.

Outside the soak, `test_recorded_clusters.py` replays them.
"""

from __future__ import annotations

import pytest

import demi

pytestmark = [
    pytest.mark.soak,
    pytest.mark.needs("ptrace", "go_raft"),
]


@pytest.mark.parametrize("fingerprint", ["catches_up/hang", "commits/hang"])
def test_a_hang_is_found(fingerprint):
    hunt = demi.fuzz("hashicorp_raft", seed=300_000, runs=600, expect=fingerprint, minimize=False)
    assert [found.violation.fingerprint for found in hunt.violations] == [fingerprint]


def test_diverging_replicas_are_reduced_to_a_stall_and_a_few_faults():
    (found,) = demi.fuzz(
        "hashicorp_raft", seed=300_000, runs=600, expect="agreement/state"
    ).violations
    assert sum(entry.is_external for entry in found.best.trace) <= 10
    assert "a goroutine waits" in str(found.best)
