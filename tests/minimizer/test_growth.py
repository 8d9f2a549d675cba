"""Fewer inputs must not cost a result more events than its original had."""

from pathlib import Path

import pytest

import demi
from demi.trace.sequence import sequence_of


class Tank(demi.Node):
    """Overflows at once after two pours, and after one only when fifty drops have followed."""

    def __init__(self):
        self.level = 0

    def on_message(self, ctx, sender, msg):
        self.level += 50 if msg == "pour" else 1
        ctx.send("tank", "drop")


tank = demi.actors("tank", {"tank": Tank}, items=(2, 2), spacing=(0, 0))


@tank.input("tank")
def pour():
    return "pour"


@tank.invariant
def holds(view):
    return "it overflows" if view["tank"].level >= 100 else None


def test_a_result_is_no_longer_than_its_original():
    (found,) = demi.fuzz(tank, seed=1, minimize=False).violations
    result = demi.minimize(found.run, tank, pipeline="inputs").best.trace
    assert len(result) <= len(found.run.trace) < 50
    assert result.footer.extra.get("minimality") != "1-minimal"


@pytest.mark.slow
@pytest.mark.needs("ptrace")
def test_a_cluster_keeps_the_faults_without_which_it_fails_only_later():
    target = f"{Path(__file__).parent}/clusters/targets.py:wear"
    (found,) = demi.fuzz(target, seed=1, runs=20).violations
    result = found.best.trace
    assert len(result) <= len(found.run.trace) and result.externals == 4
    assert result.footer.extra["minimality"] == "not established"
    marks = {
        row.evidence for row in sequence_of(result).rows if result.entries[row.step - 1].is_external
    }
    assert "untested" in marks
    assert demi.replay(found.best, target).violation == found.best.violation
