"""Histories of the size that public Jepsen tests have each get a verdict, and both checkers agree."""

from __future__ import annotations

import random

import pytest
from histories import register_history

from demi.history.effort import Effort
from demi.history.invariants import find_anomalies, find_order
from demi.history.linearizability import (
    Judgement,
    check_just_in_time,
    check_linearizable,
    combine_verdicts,
    relevant_operations,
    search,
)
from demi.history.models import Register
from demi.history.operations import OK, Operation

STEPS = 2_000


def verdicts(seeds: range) -> dict[Judgement, int]:
    """How often each answer comes, one read being replaced in every second history."""
    found = dict.fromkeys(Judgement, 0)
    for seed in seeds:
        answer = combine_verdicts(
            check_linearizable(Register(), register_history(seed, corrupt=bool(seed % 2)))
        )
        assert answer is Judgement.YES or seed % 2, seed
        found[answer] += 1
    return found


@pytest.mark.slow
def test_histories_of_the_usual_size_get_a_verdict() -> None:
    assert verdicts(range(100)) == {Judgement.YES: 80, Judgement.NO: 20, Judgement.UNKNOWN: 0}


@pytest.mark.slow
def test_fifty_clients_that_never_rest() -> None:
    for seed in range(5):
        history = register_history(seed, operations=1000, clients=50, unknown=20, busy=True)
        assert combine_verdicts(check_linearizable(Register(), history)) is Judgement.YES, seed


def test_long_histories_of_lists_need_no_search() -> None:
    """Five transactions are under way at any time, and each takes effect when it ends."""
    draw, lists, history = random.Random(1), dict[int, tuple[int, ...]](), []
    for at in range(1000):
        steps: list[tuple[str, int, object]] = []
        for nth in range(draw.randrange(1, 5)):
            key, value = draw.randrange(at // 100, at // 100 + 5), 10 * at + nth
            if draw.random() < 0.5:
                lists[key] = (*lists.get(key, ()), value)
                steps.append(("append", key, value))
            else:
                steps.append(("r", key, lists.get(key, ())))
        told = tuple(steps)
        history.append(
            Operation(
                str(at % 5), "txn", told, told, OK, 10 * at - 40 + at % 5, 10 * at + 9, None, at
            )
        )
    assert find_anomalies(history) == []
    assert find_order(history, seconds=0).answer is Judgement.YES


@pytest.mark.slow
def test_a_thousand_of_them() -> None:
    found = verdicts(range(1000))
    assert found[Judgement.UNKNOWN] == 0
    assert found[Judgement.NO] > 100


@pytest.mark.slow
def test_both_checkers_give_the_same_answer_at_the_same_operation() -> None:
    both = 0
    for seed in range(1, 81, 2):
        counted = relevant_operations(Register(), register_history(seed, corrupt=True))
        found = search(Register(), counted, Effort(STEPS))
        answer, _, broke = check_just_in_time(Register(), counted, Effort(STEPS))
        if found.holds is None or answer is Judgement.UNKNOWN:
            continue
        both += 1
        assert (found.holds, found.last) == (answer is Judgement.YES, broke), seed
        assert search(Register(), counted, Effort(10 * STEPS), late=True).holds in (
            found.holds,
            None,
        ), seed
    assert both > 20
