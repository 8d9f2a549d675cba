"""Runs as the ordinary order and chosen events: they are few, and the run follows from them."""

from __future__ import annotations

import pytest
from systems import LOCK_PROFILE, lock, relays, subject_of

from demi.fuzzer.plan import generate
from demi.scheduler.execute import Choices, Scripted, Subject, execute
from demi.scheduler.record import Taken
from demi.scheduler.script import NEVER
from demi.scheduler.strategies.deviate import Chosen, Deviations, Scheduled
from demi.scheduler.strategies.published import FifoOrder, RandomWalk


def chosen_of(subject: Subject, choices: list[Taken]) -> list[Chosen]:
    finder = Deviations(subject.world)
    execute(subject, Scripted(choices), 0, observer=finder)
    return [one for _, one in finder.found()]


def rerun(subject: Subject, events: list[Chosen], steps: int) -> list[Taken]:
    again = Choices(subject.world)
    execute(subject, Scheduled(events, steps), 0, observer=again)
    return again.taken


@pytest.mark.slow
def test_a_random_run_follows_from_its_chosen_events() -> None:
    """Strict and lossy channels, timers that may fire at any time: the same run, event by event."""
    for lossy in (False, True):
        subject = lock(lossy=lossy)
        for seed in range(60):
            items = generate(LOCK_PROFILE, subject.world.names, seed)
            run = Choices(subject.world)
            execute(subject, RandomWalk(), seed, program=items, steps=60, observer=run)
            choices = list(run.taken)
            events = chosen_of(subject, choices)
            assert rerun(subject, events, len(choices)) == choices


def test_one_message_out_of_turn_is_one_chosen_event() -> None:
    subject = subject_of(
        lambda: relays({"a": [("c", 1)], "b": [("c", 2)], "d": [("c", 3)], "c": []}, network="fifo")
    )
    run = Choices(subject.world)
    execute(subject, FifoOrder(), 0, steps=NEVER, observer=run)
    first, second, third = run.taken
    assert chosen_of(subject, [first, second, third]) == []
    for choices in ([third, first, second], [second, third, first]):
        (one,) = chosen_of(subject, choices)
        assert one.choice in (first, third)
        assert rerun(subject, [one], 3) == choices
    assert rerun(subject, [], 3) == [first, second, third]
