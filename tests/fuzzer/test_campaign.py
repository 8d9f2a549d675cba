"""What a hunt knows between its blocks: rows of refused runs, and who makes what slow blocks gave back."""

from __future__ import annotations

from typing import Any, Self

import pytest
from systems import LOCK_PROFILE, lock

from demi.core.errors import ContractError
from demi.core.exercise import Exercise
from demi.core.invariant import Detail, Violation
from demi.fuzzer.plan import FuzzPlan
from demi.fuzzer.results import REFUSED_MAX, Block, BlockTally, FoundRun
from demi.fuzzer.run import BLOCK_RUNS, RunSpan, drain_events, search
from demi.scheduler.outcome import ExitReason


def block(first: int, last: int, refused: range) -> Block:
    """Runs first..last-1, some of which the program made impossible."""
    ends = [None if number in refused else ExitReason.STEPS for number in range(first, last)]
    errors = [(number, ContractError("no")) for number in refused]
    return Block(first, last, last, [1] * (last - first), ends, refused=errors)


def test_a_row_of_refused_runs_is_seen_whole_when_a_hunt_goes_on() -> None:
    """It ends behind 20 in a row, also where it was interrupted after the first ten of them."""
    campaign = BlockTally(200, 1)
    campaign.add(block(0, 40, range(30, 40)))
    before = campaign.settled()
    assert before.runs == 30
    later = BlockTally(200, 1, before=before)
    later.add(block(30, 80, range(30, 80)))
    assert later.limit() == 30 + REFUSED_MAX
    assert later.result(interrupted=False, timed_out=False).gave_up


@pytest.mark.parametrize(("certain", "winner"), [(2, 2), (9, 9), (15, 15), (16, 3)])
@pytest.mark.parametrize("order", [1, -1])
def test_a_certain_violation_soon_after_a_possible_one_takes_its_place(
    certain: int, winner: int, order: int
) -> None:
    failure = Violation("broken", Detail((), "broken"), 0)
    blocks = [block(number, number + 1, range(0)) for number in range(20)]
    blocks[3].found = [FoundRun(3, 3, failure.with_condition("a timer is early"), 1)]
    blocks[certain].found = [FoundRun(certain, certain, failure, 1)]
    campaign = BlockTally(200, 1, further_runs=12)
    for one in blocks[::order]:
        campaign.add(one)
    result = campaign.result(interrupted=False, timed_out=False)
    assert ([run.number for run in result.found], result.runs) == ([winner], winner + 1)
    assert campaign.limit() == min(certain, 15) + 1


class Half:
    """An engine that does the first ten runs of each block, and answers the latest block first."""

    slots, task_seconds = 3, 1.0

    def __init__(self) -> None:
        self.tasks: list[RunSpan] = []
        self.given: list[int] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.tasks.clear()

    def submit(self, task: RunSpan) -> None:
        self.tasks.append(task)
        self.given.append(task.first)

    def answers(self, seconds: float) -> list[tuple[RunSpan, Any]]:
        done, self.tasks = self.tasks[::-1], []
        found = []
        for span in done:
            end = min(span.first + 10, span.last)
            part = block(span.first, end, range(0))
            part.last = span.last
            found.append((span, part))
        return found


def test_what_blocks_gave_back_is_made_lowest_first() -> None:
    """So the lowest violation is known as soon as can be."""
    engine = Half()
    plan = FuzzPlan(LOCK_PROFILE, "random")
    done = drain_events(search(lock, plan, runs=3 * BLOCK_RUNS, seconds=0, engine=engine))
    assert done.runs == 3 * BLOCK_RUNS
    firsts = [0, BLOCK_RUNS, 2 * BLOCK_RUNS]
    assert engine.given[:6] == [*firsts, *(first + 10 for first in firsts)]
    assert sorted(engine.given) == list(range(0, 3 * BLOCK_RUNS, 10))


@pytest.mark.parametrize(("passing", "limit"), [(None, 8), (0, 200), (7, 200)])
def test_the_first_runs_end_at_their_pause_only_if_none_has_passed(passing, limit) -> None:
    campaign = BlockTally(200, 1, each=True, pause=8)
    for number in range(8):
        one = block(number, number + 1, range(0))
        one.activity = [(number, Exercise(passed_runs=int(number == passing)))]
        campaign.add(one)
    assert campaign.limit() == limit
