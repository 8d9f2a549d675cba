"""The default algorithm keeps its search of states, and never leaves it for one that covers less."""

from __future__ import annotations

import pytest

from demi.core.invariant import Detail, StateInvariant, Verdict
from demi.dpor import algorithms
from demi.dpor import explore as exploration
from demi.dpor.explore import explore
from demi.dpor.memory import is_memory_short
from demi.dpor.tally import SearchEnd
from demi.interpose.actors.node import Context, Node

from .programs import senders, subject

NEVER = StateInvariant("Never", "", lambda view: None)
LOCAL = StateInvariant("Never", "", lambda view: None, local=True)


@pytest.fixture(autouse=True)
def short_trials(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(exploration, "TRY_RUNS", 2)
    monkeypatch.setattr(exploration, "TRY_STATES", 20)
    monkeypatch.setattr(algorithms, "CHECK_EVERY", 8)


def explore_with(invariant: StateInvariant, count: int = 5, **options: object):
    return explore(*subject(senders(count, 1), invariants=[invariant]), **options)


@pytest.mark.parametrize("trial_runs", [2, 1000])
def test_states_are_not_left_for_dpor_that_cannot_cover_the_invariant(
    monkeypatch: pytest.MonkeyPatch, trial_runs: int
) -> None:
    monkeypatch.setattr(exploration, "TRY_RUNS", trial_runs)
    monkeypatch.setattr(exploration, "SECOND_PASS_RUNS", 1)
    monkeypatch.setattr(exploration, "SECOND_PASS_FACTOR", 0)
    asked = explore_with(NEVER, algorithm="stateful")
    chosen = explore_with(NEVER)
    assert asked.states > exploration.TRY_STATES
    assert (chosen.algorithm, chosen.complete, chosen.sound) == ("stateful", True, True)
    assert (chosen.states, chosen.transitions) == (asked.states, asked.transitions)


class Recorder(Node):
    order = ""

    def on_message(self, ctx: Context, sender: str, msg: object) -> None:
        self.order += sender[-1]


@pytest.mark.parametrize(
    ("forbidden", "verdict"), [("2301", Verdict.VIOLATED), ("2201", Verdict.EXHAUSTED)]
)
def test_a_violation_beyond_the_first_trials_is_found(forbidden: str, verdict: Verdict) -> None:
    def look(view) -> Detail | None:
        return Detail((), "late") if dict(view.state(0)).get("order") == forbidden else None

    nodes, *rest = senders(4, 1)
    made = (nodes | {"r": Recorder}, *rest)
    found = explore(*subject(made, invariants=[StateInvariant("Late", "", look)]))
    assert (found.algorithm, found.verdict) == ("stateful", verdict)
    assert found.states > exploration.TRY_STATES


def test_no_state_is_visited_twice_when_the_algorithms_take_turns() -> None:
    asked = explore_with(LOCAL, 6, algorithm="stateful")
    chosen = explore_with(LOCAL, 6)
    assert chosen.why != "source-DPOR had not finished after 2 runs"
    assert (chosen.complete, chosen.states, chosen.steps) == (True, asked.states, asked.steps)


def test_a_lack_of_memory_ends_the_states_and_they_can_be_resumed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(algorithms, "is_memory_short", lambda: True)
    short = explore_with(NEVER)
    assert (short.ended, short.limit, short.complete) == (SearchEnd.MEMORY, "memory", False)
    local = explore_with(LOCAL)
    assert (local.algorithm, local.complete) == ("source", True)
    monkeypatch.setattr(algorithms, "is_memory_short", is_memory_short)
    assert explore_with(NEVER, resume=short.resume).complete
