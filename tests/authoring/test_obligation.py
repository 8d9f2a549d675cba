"""What an obligation remembers of a run: loops that a fair run can repeat, found at the cost of one step."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from demi.authoring.liveness import Owed, Past, starved_actions
from demi.core.events import Kind
from demi.core.invariant import Duty, Moment

DUTIES: tuple[Duty, ...] = tuple((int(Kind.DELIVER), node, 0, "m") for node in range(3))


def loop_of(moments: Sequence[Moment]) -> int:
    """By definition: from the first equal state on, nothing is due all the time and never taken."""
    first = next(at for at, one in enumerate(moments) if one.state == moments[-1].state)
    loop = moments[first:]
    if len(loop) == 1 or starved_actions(
        [one.due for one in loop], [one.taken for one in loop[1:]]
    ):
        return 0
    return len(loop) - 1


def moment(random: Random) -> Moment:
    due = tuple(duty for duty in DUTIES if random.random() < 0.6)
    return Moment(due, random.choice(DUTIES), bytes([random.randrange(6)]))


def test_loops_are_those_of_the_definition() -> None:
    random, found = Random(3), set[int]()
    for _ in range(200):
        owed, moments = Owed(Past(), 0), list[Moment]()
        for _ in range(12):
            moments.append(moment(random))
            owed, loop = owed.extend(moments[-1])
            assert loop == loop_of(moments)
            found.add(loop)
    assert found >= {0, 1, 2, 3, 4}


def test_a_search_may_go_on_from_any_earlier_point() -> None:
    random = Random(5)
    known = [(Owed(Past(), 0), ())]
    for _ in range(400):
        owed, moments = random.choice(known)
        longer = (*moments, moment(random))
        further, loop = owed.extend(longer[-1])
        assert loop == loop_of(longer)
        assert further.snapshot() == longer and owed.snapshot() == moments
        assert repr(further) == repr(Owed(Past(longer), len(longer)))
        known.append((further, longer))


def test_a_longer_run_costs_no_more_a_step() -> None:
    """Its past is kept once, and not copied by each step."""
    random = Random(7)
    first = Past()
    owed = Owed(first, 0)
    for _ in range(100):
        owed, _ = owed.extend(moment(random))
    assert owed._past is first and len(first.moments) == 100
