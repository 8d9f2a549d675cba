"""The lead of a finding that was found again."""

from pathlib import Path

from demi.engine.clusters.carried_lead import LeadFinder
from demi.faults.recognize import kind_of_entry
from demi.render.cause import find_cause
from demi.trace.codec import load


def test_a_similar_step_of_another_phase_is_not_chosen():
    trace = load(Path(__file__).parents[2] / "traces/processes/jetstream.jsonl.gz")
    lead, finder = find_cause(trace).deciding, LeadFinder(None, trace)
    first_fault = next(step for step, entry in enumerate(trace, 1) if kind_of_entry(entry))
    assert first_fault < lead.step
    before = range(1, first_fault)
    assert finder._choose_step(trace, lead, before) == 0
    assert finder._choose_step(trace, lead, [*before, lead.step + 1]) == lead.step + 1
