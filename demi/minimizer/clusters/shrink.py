"""Shrink the list of a cluster's faults, operations and waits. This is the whole algorithm.

After any edit the servers draw other timeouts, so all later elections are rolled anew. Even a right edit
therefore fails only now and then, and the more seldom the longer its list is. So the loop always tries the
edit with the lowest *price*: the cost of its run, doubled for each miss so far. The first one that fails
gives the next list, and the loop ends when every edit is dearer than a few runs of that.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import islice
from typing import NamedTuple

from demi.core.events import FILL
from demi.faults.recognize import is_fault
from demi.history.clusters.steps import LONG_WAIT_SECONDS, InjectionStep, Step, StepList
from demi.scheduler.clusters.variations import choose_offset

GROUPS_PER_RUN = 3
"""An edit is given up at the price of one run of the present list for every so many of its steps."""
BATCH = 8
"""So many tries are announced together, so that further workers can begin them."""
PROBES = 3
"""Outside the loop, a list or script counts as passing only after so many rolls. It is a guess."""
START_COST = 20
FILL_COST = 10
IDLE_SECOND_COST = 2
"""The unit of cost is one operation. Besides its writes, a fill reads them back and gets a checkpoint. The
numbers are those of small Raft stores."""


class Edit(NamedTuple):
    """A list to try in the place of the present one.

    Attributes:
        name: Its misses are remembered under this, also when the present list has changed.
        is_proof: It lacks a single step, so it is tried once at any price, to show that this is needed.
        doubt: It is priced as if it had missed so often.
        rolls: The number of misses that doubles its price. It is high for an edit that needs much luck even
            if it is right, and below 1 for one whose first miss nearly refutes it.
        is_in_place: It only takes steps away, and leaves the others at their times.
    """

    name: Hashable
    steps: StepList
    is_proof: bool = False
    doubt: float = 0
    rolls: float = 1
    is_in_place: bool = False


Edits = Iterator[Edit]
TryInTurn = Callable[[Sequence[StepList]], int | None]
"""Runs some lists until one fails, and returns its index."""


def list_fills(steps: Iterable[Step]) -> list[InjectionStep]:
    injections = (step for step in steps if isinstance(step, InjectionStep))
    return [step for step in injections if step.external.label == FILL]


def count_writes(fill: InjectionStep) -> int:
    return min(int(fill.external.args["writes"]), fill.writes + 1)


def count_groups(run: StepList) -> int:
    return len({step.group for step in (*run.injections, *run.operations)})


def list_front(run: StepList) -> tuple[Step, ...]:
    """Return the steps up to the largest fill. A list that begins with them continues from a checkpoint."""
    fills = list_fills(run.steps)
    if not fills or run.follows_steps:  # The elections of a chain come before its fill.
        return ()
    group = max(fills, key=count_writes).group
    last = [fill for fill in fills if fill.group == group][-1]
    return run.start, *run.steps[: run.steps.index(last) + 1]


def estimate_cost(run: StepList, front: Sequence[Step] = ()) -> float:
    """`front` is that of a list which has been run."""
    steps = run.start, *run.steps
    later = steps[len(front) :] if steps[: len(front)] == tuple(front) else steps
    seconds = run.end.seconds - (later[0] if later else run.end).seconds
    fill_cost = sum(FILL_COST + count_writes(fill) for fill in list_fills(later))
    return START_COST + len(later) + fill_cost + IDLE_SECOND_COST * seconds


def roll(run: StepList, number: int) -> StepList:
    """Return a list that meets other timeouts, since it goes on from its front at another moment.

    No moment changes what a server draws after a restart, so a list without a front gets other draws too.
    """
    *_, earlier = run.start, *(front := list_front(run))
    later = run.steps[max(0, len(front) - 1) :]
    if not (number and later):
        return run
    offset = choose_offset(number)
    lead = later[0].seconds - earlier.seconds
    # Rolls must not add up to a wait that the story would tell.
    is_short = not front and lead <= LONG_WAIT_SECONDS
    shifted = run.shifted(later[0].position, offset - lead if is_short else offset)
    return shifted if front else replace(shifted, draws=run.draws + number)


class Shrinker:
    """Remembers the misses of one minimization."""

    def __init__(self, try_in_turn: TryInTurn) -> None:
        self._try_in_turn = try_in_turn
        self._misses = Counter[Hashable]()
        self._has_failed = False
        self._removals: dict[str, StepList] = {}
        """For the `repr` of a list, the failing one that an edit in place has made from it."""

    def follow_removals(self, run: StepList) -> StepList:
        """Return the smallest failing list that edits in place alone have made from one."""
        while (smaller := self._removals.get(repr(run))) is not None:
            run = smaller
        return run

    def shrink(
        self, run: StepList, list_edits: Callable[[StepList], Edits], *, may_roll: bool = True
    ) -> None:
        """Try ever smaller lists, from one that fails. An edit that changes nothing would fail for ever."""
        while True:
            edits = (edit for edit in list_edits(run) if edit.steps != run)
            if not (smaller := self.find_failing(run, edits, may_roll=may_roll)):
                return
            run = smaller

    def find_failing(
        self, run: StepList, edits: Iterable[Edit], *, may_roll: bool = True
    ) -> StepList | None:
        """Return the first list that fails, in the order of the prices. `run` need not fail itself."""
        tries = self._order(run, edits, may_roll)
        while batch := [*islice(tries, BATCH)]:
            found = self._try_in_turn([edit.steps for edit in batch])
            self._misses.update(edit.name for edit in batch[:found])
            if found is not None:
                self._has_failed = True
                if batch[found].is_in_place:
                    self._removals[repr(run)] = batch[found].steps
                return batch[found].steps
        return None

    def _order(self, run: StepList, edits: Iterable[Edit], may_roll: bool) -> Edits:
        """Yield the tries as they follow each other if all miss."""
        front = list_front(run) if self._has_failed else ()
        distinct = {repr(edit.steps): edit for edit in reversed([*edits])}
        left = {edit.name: edit for edit in reversed(distinct.values())}
        costs = {name: estimate_cost(edit.steps, front) for name, edit in left.items()}
        misses = self._misses.copy()
        limit = estimate_cost(run, front) * max(1.0, count_groups(run) / GROUPS_PER_RUN)
        tried: set[Hashable] = set()

        def price(name: Hashable) -> float:
            return float(costs[name] * 2 ** (misses[name] / left[name].rolls + left[name].doubt))

        while left:
            edit = left[name := min(left, key=price)]
            is_first = name not in tried
            # Without a fault there is no election to roll.
            can_roll = may_roll and any(is_fault(step.external) for step in edit.steps.injections)
            is_due = is_first and (edit.is_proof or not misses[name])
            if not is_due and (price(name) > limit or not (is_first or can_roll)):
                del left[name]
                continue
            # Without a roll, the run stays the same up to the edit, and so keeps its luck.
            if is_first:
                yield edit
            else:
                yield edit._replace(steps=roll(edit.steps, misses[name]), is_in_place=False)
            tried.add(name)
            misses[name] += 1
