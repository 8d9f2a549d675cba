"""The strategy `deviate`: ordinary but for a few steps, and what the outside does comes at any time."""

from __future__ import annotations

from collections import Counter
from itertools import groupby
from random import Random

from systems import fault, program, relays, subject_of

from demi.core.events import Kind
from demi.scheduler.execute import Choices, execute
from demi.scheduler.strategies.deviate import Deviate, _cover
from demi.scheduler.strategies.published import FifoOrder

SENDS = {"a": [("b", k) for k in range(6)], "c": [("b", k) for k in range(6)], "b": []}


def order(strategy: Deviate | FifoOrder, seed: int) -> list[object]:
    subject = subject_of(lambda: relays(SENDS))
    choices = Choices(subject.world)
    execute(subject, strategy, seed, observer=choices)
    return list(choices.taken)


def test_without_its_deviations_messages_come_in_the_order_of_their_sending() -> None:
    late = 1 << 40  # in so long a run the first steps have no deviation
    assert order(Deviate(1, late), 7) == order(FifoOrder(), 7)


def test_a_few_deviations_change_the_order_and_lose_nothing() -> None:
    ordinary = order(FifoOrder(), 0)
    orders = [order(Deviate(3, 12), seed) for seed in range(20)]
    assert all(sorted(map(str, one)) == sorted(map(str, ordinary)) for one in orders)
    assert sum(one != ordinary for one in orders) >= 10


def test_a_crash_comes_at_many_different_steps() -> None:
    subject = subject_of(lambda: relays(SENDS))
    steps = set()
    for seed in range(30):
        choices = Choices(subject.world)
        items = program(fault(Kind.CRASH, "b"))
        execute(subject, Deviate(1, 12), seed, program=items, observer=choices)
        steps.add(next(i for i, one in enumerate(choices.taken) if not isinstance(one, tuple)))
    assert len(steps) > 5


def test_a_channel_that_is_held_back_is_let_go_again() -> None:
    """While others still have something to say: some of a, several of c, the rest of a, the rest of c."""
    turns = []
    for seed in range(60):
        senders = [event[2] for event in order(Deviate(1, 12), seed)]  # type: ignore[index]
        turns.append([len([*same]) for _, same in groupby(senders)])
    assert turns.count([6, 6]) > 5, "the ordinary order"
    assert sum(len(one) == 4 and one[1] > 1 for one in turns) > 5


def test_few_events_explain_what_came_out_of_turn() -> None:
    """The greedy cover, by its definition: again and again the event that most pairs have."""
    random = Random(1)
    for size in (0, 1, 5, 20, 60):
        pairs = [(random.randrange(15), random.randrange(15)) for _ in range(size)]
        left, wanted = pairs, set[int]()
        while left:
            counts = Counter(at for pair in left for at in set(pair))
            wanted.add(min(counts, key=lambda at: (-counts[at], at)))
            left = [pair for pair in left if wanted.isdisjoint(pair)]
        assert _cover(pairs) == wanted
