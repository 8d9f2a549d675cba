"""Check strictly whether some sequential order gives every response of a concurrent run.

This checker serves recorded histories; races of web applications are graded by `racing/grading.py`. The idea
is that of Line-Up (Burckhardt, Dern, Musuvathi and Tan, PLDI 2010): a program's sequential runs are its
specification.

These differences are allowed:

- Generated values, which are those that differ between equal runs with other seeds and clocks. Numbers and
  times are ignored there, and strings must correspond one to one.
- The ids of rows, and the order of lists.
- A request that is refused with one of `REFUSALS` may have done nothing.
- A DELETE may report either success or that the thing is gone.

There is no verdict if equal sequential runs give different statuses, or if a comparison takes too long.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import combinations

from demi.history.serial import (
    BACK_TO_BACK,
    OTHERS,
    PLAIN,
    TABLE,
    HttpResult,
    Scenario,
    SerialRun,
    ServiceRun,
    program_key,
)
from demi.history.serial_matching import RunMatcher, find_differences
from demi.history.serial_report import (
    ANSWERS,
    ERROR,
    STATE,
    OrderMismatch,
    SerialViolation,
    is_error,
)
from demi.history.serial_runs import AT_ONCE_MAX, SequentialRuns, possible_orders

REFUSALS = (409, 423, 425, 429, 503)  # statuses that say: nothing was done, try again


class SerialChecker:
    """Checks concurrent runs of a service against its sequential runs.

    Attributes:
        run: Makes a sequential run. Each is made only once.
        known: The `evidence` of an earlier checker, which replaces those runs.
        runs: The cache of sequential runs.
        unsteady: The scenarios that cannot be checked, because equal sequential runs gave different
            statuses.
    """

    def __init__(self, run: SerialRun | None, known: Mapping[str, object] | None = None) -> None:
        """Create a checker that makes sequential runs with `run`. `known` holds recorded ones, and must
        contain all that are needed if `run` is None.
        """
        self.run = run
        self.runs = SequentialRuns(run, known)
        self._generated: dict[str, set[str]] = {}
        self.unsteady: set[str] = set()

    def is_unsteady(self, program: Scenario) -> bool:
        """Return whether a scenario cannot be checked, because its sequential runs are nondeterministic."""
        return program_key(program) in self.unsteady

    def explain(self, program: Scenario, seen: ServiceRun) -> SerialViolation | None:
        """Return why no sequential order gives the observed run; None if one does or the check is
        impossible.
        """
        key = program_key(program)
        if key in self.unsteady or len(program.at_once) > AT_ONCE_MAX:
            return None
        why = self._search(program, seen, ())
        while why:  # only now is it worth to learn of each order what is generated in it
            learnt = self._learn(program, {mismatch.order for mismatch in why})
            if learnt is None:
                self.unsteady.add(key)
                return None
            if not learnt:
                break
            why = self._search(program, seen, ())
        if (
            why is None
            or self._fits_back_to_back(program, seen)
            or self._fits_without_refused(program, seen)
        ):
            return None
        why.sort(key=lambda mismatch: -mismatch.depth)
        return SerialViolation(program, seen, tuple(why), self._classify(program, seen, why))

    def _classify(self, program: Scenario, seen: ServiceRun, why: Sequence[OrderMismatch]) -> str:
        """Classify a violation as a server error, a wrong final state or incompatible responses."""
        serial = [self.serial(program, mismatch.order, PLAIN) for mismatch in why]
        for index, result in enumerate(seen.at_once):
            if is_error(result) and not any(is_error(run.at_once[index]) for run in serial):
                return ERROR
        return STATE if any(mismatch.in_state for mismatch in why) else ANSWERS

    def serial(self, scenario: Scenario, order: tuple[int, ...], variant: int) -> ServiceRun:
        """Return the sequential run of a scenario in a given order, running it only on first use."""
        return self.runs.get(scenario, order, variant)

    def _learn(self, program: Scenario, orders: Iterable[tuple[int, ...]]) -> bool | None:
        """Find generated values by repeating these orders.

        Returns whether new ones were found, or None if even the statuses differ.
        """
        places = self._generated.setdefault(program_key(program), set())
        before = len(places)
        for order in sorted(orders):
            plain = self.serial(program, order, PLAIN)
            for how in OTHERS:
                other = self.serial(program, order, how)
                for result, same in _pairs(plain, other, order):
                    if result is None or same is None or result.status != same.status:
                        return None
                    find_differences(result.body, same.body, result.operation, places)
        return len(places) > before

    # ---- orders

    def _search(
        self, program: Scenario, seen: ServiceRun, out: Sequence[int], how: int = PLAIN
    ) -> list[OrderMismatch] | None:
        """Return None if some order without the requests `out` explains the run, or else each
        order's mismatch.
        """
        generated = self._generated.setdefault(program_key(program), set())
        wrong: list[tuple[int, ...]] = []  # how orders begin that differ before their end
        why = []
        for order in possible_orders(seen, out):
            if any(order[: len(prefix)] == prefix for prefix in wrong):
                continue
            gave = self.serial(program, order, how)
            match = RunMatcher(generated)
            for index, (result, other) in enumerate(_pairs(seen, gave, order)):
                if result is None and other is None:
                    continue
                if result is None or other is None or not match.add_pair(result, other):
                    asked = index - len(seen.first)
                    in_state = asked >= len(order)
                    why.append(OrderMismatch(order, result, other, in_state, index))
                    if not in_state:
                        wrong.append(order[: max(0, asked) + 1])
                    break
            else:
                return None
        return why

    def _fits_back_to_back(self, program: Scenario, seen: ServiceRun) -> bool:
        """Return whether an order explains the run if background work may overlap the next request."""
        return self._search(program, seen, (), BACK_TO_BACK) is None

    def _fits_without_refused(self, program: Scenario, seen: ServiceRun) -> bool:
        """Return whether an order explains the run if some refused requests had no effect."""
        refused = [
            i for i, result in enumerate(seen.at_once) if result and result.status in REFUSALS
        ]
        return any(
            self._search(program, seen, out) is None
            for count in range(1, len(refused) + 1)
            for out in combinations(refused, count)
        )


def _pairs(
    run: ServiceRun, other: ServiceRun, order: Sequence[int]
) -> Iterator[tuple[HttpResult | None, HttpResult | None]]:
    """Pair up the results of two runs: the setup, the concurrent requests in `order`, and the final state."""
    yield from _zip_results(run.first, other.first)
    yield from ((run.at_once[index], other.at_once[index]) for index in order)
    if not run.then:
        return
    tables = [answer for answer in run.then if answer.operation.startswith(TABLE)]
    there = {
        answer.operation: answer for answer in other.then if answer.operation.startswith(TABLE)
    }
    yield from _zip_results(
        run.then[: len(run.then) - len(tables)], other.then[: len(other.then) - len(there)]
    )
    for answer in tables:  # one that is made at first use may be missing, which is as good as empty
        yield answer, there.pop(answer.operation, replace(answer, body=[]))
    yield from ((replace(answer, body=[]), answer) for answer in there.values())


def _zip_results(
    some: Sequence[HttpResult], others: Sequence[HttpResult]
) -> Iterator[tuple[HttpResult | None, HttpResult | None]]:
    """Pair up two sequences of results, padding the shorter one with None."""
    for index in range(max(len(some), len(others))):
        yield (
            some[index] if index < len(some) else None,
            others[index] if index < len(others) else None,
        )
