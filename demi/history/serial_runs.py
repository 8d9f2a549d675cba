"""A cache of sequential runs, which both serial checkers use."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import permutations
from typing import Any

from demi.history.serial import (
    MEMORY,
    TABLE,
    HttpResult,
    Order,
    Scenario,
    SerialRun,
    ServiceRun,
    program_key,
)

AT_ONCE_MAX = 5
"""The most concurrent requests whose orders are searched, which means 120 orders."""
SCENARIOS_MAX = 2000
"""The cache is emptied when it holds this many scenarios."""


class SequentialRunNotRecorded(KeyError):
    """A check without a backend needs a sequential run that its trace does not hold."""


class SequentialRuns:
    """A cache that makes each sequential run of a scenario only once.

    Equal rows of all runs share one object. A large table therefore costs memory only once, and the
    rows that changed can be found by identity.

    Args:
        run: The backend. Without one, only recorded runs are available.
        recorded: What `evidence` returned for an earlier cache.
    """

    def __init__(self, run: SerialRun | None, recorded: Mapping[str, Any] | None = None) -> None:
        """Create a cache that makes missing runs with `run`, preloaded with the `recorded` runs of an
        earlier check.
        """
        self.run = run
        self.count = 0
        """How many runs the backend has made."""
        self._rows: dict[str, Any] = {}
        self._latest_tables: dict[str, list[object]] = {}
        self._latest_variables: dict[str, HttpResult] = {}
        self._runs = {
            key: {name: self.share_rows(ServiceRun.of(data)) for name, data in runs.items()}
            for key, runs in (recorded or {}).items()
        }

    def get(self, scenario: Scenario, order: Order, variant: int) -> ServiceRun:
        """Return a sequential run. Raises SequentialRunNotRecorded if there is no backend to make it."""
        runs = self._runs.setdefault(program_key(scenario), {})
        name = f"{','.join(map(str, order))}/{variant}"
        if name not in runs:
            if self.run is None:
                raise SequentialRunNotRecorded(name)
            runs[name] = self.share_rows(self.run(scenario, order, variant))
            self.count += 1
        return runs[name]

    def trim(self) -> None:
        """Empty the cache if it is full. This must not happen in the middle of a comparison."""
        if self.run is not None and len(self._runs) >= SCENARIOS_MAX:
            self._runs.clear()
            self._rows.clear()
            self._latest_tables.clear()

    def evidence(self, scenario: Scenario) -> dict[str, object]:
        """Return the runs of a scenario as JSON data, from which its check can be repeated."""
        key = program_key(scenario)
        return {key: {name: run.as_data() for name, run in self._runs.get(key, {}).items()}}

    def share_rows(self, run: ServiceRun) -> ServiceRun:
        """Return the run with its table rows interned, so that equal rows of all cached runs are one
        object.
        """
        return replace(run, then=tuple(map(self._share_state, run.then)))

    def _share_state(self, result: HttpResult) -> HttpResult:
        """Return a piece of state with its rows, or its value, replaced by shared equal objects."""
        if result.operation.startswith(MEMORY):
            if self._latest_variables.get(result.operation) != result:
                self._latest_variables[result.operation] = result
            return self._latest_variables[result.operation]
        if not result.operation.startswith(TABLE) or not isinstance(result.body, list):
            return result
        rows = self._latest_tables.get(result.operation)
        if rows != result.body:
            rows = [self._rows.setdefault(repr(row), row) for row in result.body]
            self._latest_tables[result.operation] = rows
        return replace(result, body=rows)


def possible_orders(seen: ServiceRun, omitted: Sequence[int]) -> Iterator[Order]:
    """Yield the orders in which no request precedes one that had finished before it was sent.

    The first is the order in which the responses arrived, because it fits most often.
    """
    results = {
        position: result
        for position, result in enumerate(seen.at_once)
        if result is not None and position not in omitted
    }

    def respects_real_time(order: Order) -> bool:
        """Return whether no request comes after one that was sent only after it had finished."""
        return not any(
            0 < results[later].answered < results[earlier].sent
            for index, earlier in enumerate(order)
            for later in order[index + 1 :]
        )

    def arrival(position: int) -> tuple[float, int]:
        """Return a sort key that orders requests by when their responses arrived."""
        return results[position].answered or float("inf"), results[position].sent

    return filter(respects_real_time, permutations(sorted(results, key=arrival)))
