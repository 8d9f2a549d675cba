"""A hunt that goes on behind its first runs gives the answer of one that was never disturbed."""

from __future__ import annotations

import json
from dataclasses import replace
from typing import Any

import pytest

from demi.core.errors import UsageError
from demi.core.target import Profile
from demi.fuzzer import run as making
from demi.fuzzer.checkpoint import from_data, to_data
from demi.fuzzer.plan import FuzzPlan
from demi.fuzzer.results import HuntResult
from demi.fuzzer.run import drain_events, search

from .test_hunt import WANTED, both, broken

RUNS = 50


def told(result: HuntResult) -> dict[str, Any]:
    """All that is compared, errors and samples included."""
    return {**to_data(result), "gave_up": result.gave_up, "lost": result.lost}


def settled_states(
    workers: int, make: Any, plan: FuzzPlan, keep: int, runs: int = RUNS
) -> list[dict[str, Any]]:
    states: list[dict[str, Any]] = []
    drain_events(
        search(
            make,
            plan,
            runs=runs,
            seconds=0,
            keep=keep,
            workers=workers,
            settled=lambda state: states.append(json.loads(json.dumps(to_data(state)))),
        )
    )
    return states


@pytest.mark.slow
@pytest.mark.parametrize(
    ("before", "after", "keep", "each"), [(1, 2, 2, False), (2, 1, 1000, False), (1, 1, 1000, True)]
)
def test_any_settled_state_leads_to_the_same_answer(
    before: int, after: int, keep: int, each: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(making, "BLOCK_RUNS", 10)
    monkeypatch.setattr(making, "SETTLED_SECONDS", 0.0)
    plan = replace(WANTED, wanted="", each=True) if each else WANTED
    undisturbed = drain_events(search(both, plan, runs=RUNS, seconds=0, keep=keep))
    states = settled_states(before, both, plan, keep)
    assert states[-1]["runs"] == undisturbed.runs
    for state in (states[0], states[len(states) // 2]):
        done = from_data(state)
        went_on = drain_events(
            search(both, plan, runs=RUNS, seconds=0, keep=keep, workers=after, before=done)
        )
        assert told(went_on) == told(undisturbed)


@pytest.mark.slow
def test_errors_of_the_program_are_counted_over_both_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(making, "BLOCK_RUNS", 31)
    monkeypatch.setattr(making, "SETTLED_SECONDS", 0.0)
    plan = FuzzPlan(Profile(), "random")
    undisturbed = drain_events(search(broken, plan, runs=200, seconds=0, keep=1000))
    assert undisturbed.lost > 1
    for state in settled_states(1, broken, plan, 1000, 200):
        done = from_data(state)
        went_on = drain_events(search(broken, plan, runs=200, seconds=0, keep=1000, before=done))
        assert told(went_on) == told(undisturbed)


@pytest.mark.parametrize("data", [{}, {"runs": 1}, {"runs": "x"}])
def test_damaged_data_is_refused(data: dict[str, Any]) -> None:
    with pytest.raises(UsageError, match="damaged"):
        from_data(data)
