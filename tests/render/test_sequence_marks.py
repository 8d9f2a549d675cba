"""The lines below a causal sequence."""

from dataclasses import replace
from pathlib import Path

from demi.render.clusters.sequence import describe_marks
from demi.trace.clusters.sequence import CausalSequence
from demi.trace.codec import load
from demi.trace.model import REPLACED, with_footer_key

RECORDED = Path(__file__).parents[2] / "traces" / "raft" / "raft-45.min.jsonl"


def test_a_run_without_faults_is_not_said_to_have_replaced_ones():
    trace = with_footer_key(load(RECORDED), REPLACED, True)
    (line,) = describe_marks(trace, CausalSequence(()))
    assert line.startswith("faults were replaced")
    steps = tuple(entry for entry in trace.entries if not entry.is_external)
    (line,) = describe_marks(replace(trace, entries=steps), CausalSequence(()))
    assert line.startswith("the failure needs no fault")
