"""Prepare the runs of one scenario for comparison with each other."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Any

from demi.history.serial import (
    MEMORY,
    OTHERS,
    PLAIN,
    RESEEDED,
    TABLE,
    Order,
    Scenario,
    ServiceRun,
)
from demi.history.serial_runs import SequentialRuns
from demi.racing.comparison import Allowances, Comparison, collect_ids
from demi.racing.excuses import is_bookkeeping_variable
from demi.racing.generated import GeneratedValues, learn_generated

UNKNOWN_CLOCK_TOLERANCE_SECONDS = 3600.0
UNSEEDED_TOLERANCE_SECONDS = 120.0
"""The least tolerance where randomness is not controlled, since times may then contain jitter."""


class UnsteadyScenario(Exception):
    """Equal sequential runs give different statuses, so they cannot serve as a specification."""


def response_name(scenario: Scenario, position: int) -> str:
    """Return the key, such as `buy #0`, of a concurrent request's response in the dictionary of a run's
    comparable parts.
    """
    return f"{scenario.at_once[position]['operation']} #{position}"


def read_names(scenario: Scenario) -> list[str]:
    """Return the keys of the final reads' responses in the dictionary of a run's comparable parts."""
    start = len(scenario.at_once)
    return [f"{read['operation']} #{index}" for index, read in enumerate(scenario.then, start)]


def state_names(*runs: ServiceRun) -> list[str]:
    """Return the names of all tables, variables and effects of some runs."""
    return sorted({result.operation for run in runs for result in run.then if result.is_state})


class ScenarioRuns:
    """The sequential runs of one scenario, and what they show about generated values."""

    def __init__(self, runs: SequentialRuns, scenario: Scenario, seeded: bool) -> None:
        """Prepare for a scenario; if `seeded`, a request has the same random stream in every run."""
        self.scenario = scenario
        self._runs = runs
        self._seeded = seeded
        self._generated: dict[tuple[Order, ...], GeneratedValues] = {}
        self._state_changes: dict[tuple[Order, Order], bool] = {}

    def get(self, order: Order, variant: int = PLAIN) -> ServiceRun:
        """Return the run that sends the scenario's concurrent requests one at a time in `order`, making
        it on first use.
        """
        return self._runs.get(self.scenario, order, variant)

    @property
    def ignored_paths(self) -> set[str]:
        """The paths whose numbers comparisons skip, because they differ between equal sequential runs."""
        return {path for generated in self._generated.values() for path in generated.ignored}

    def compare_exactly(self, seen: ServiceRun, expected: ServiceRun) -> Comparison:
        """Compare two runs, allowing only for the clock. This needs no further runs."""
        first, second = self._documents(seen, expected)
        tolerance = self._tolerance(seen, expected)
        return Comparison(first, second, Allowances(tolerance=tolerance))

    def compare(
        self, seen: ServiceRun, expected: ServiceRun, *orders: Order, any_duration: bool = False
    ) -> Comparison:
        """Compare two runs, tolerating the ids of new rows and the values that vary when the sequential
        `orders` are repeated.
        """
        first, second, initial = self._documents(seen, expected, self.get(()))
        old_ids = collect_ids(initial)
        new_ids = dict[str, set[int]]()
        for document in (first, second):
            for name, ids in collect_ids(document).items():
                new_ids.setdefault(name, set()).update(ids - old_ids.get(name, set()))
        # A response may mention an old record by `id`, so it counts only where no state has ids.
        stored = {name: new_ids[name] for name in state_names(seen, expected) if name in new_ids}
        allowances = Allowances(
            self._learn(orders),
            stored if any(stored.values()) else new_ids,
            seen.references,
            self._tolerance(seen, expected),
            self._seeded,
            any_duration,
        )
        return Comparison(first, second, allowances)

    def changes_state(self, before: Order, after: Order) -> bool:
        """Return whether two sequential runs end in different states. Filling a cache changes nothing."""
        if (before, after) not in self._state_changes:
            first = self.get(before)
            second = self.get(after)
            stored = (
                name for name in state_names(first, second) if not is_bookkeeping_variable(name)
            )
            names = [*stored, *read_names(self.scenario)]
            self._state_changes[before, after] = bool(
                self.compare_exactly(first, second).differing(names)
                and self.compare(first, second, before, after).differing(names)
            )
        return self._state_changes[before, after]

    def _learn(self, orders: tuple[Order, ...]) -> GeneratedValues:
        """Find the generated values by repeating these orders, with caching. Raises UnsteadyScenario."""
        if orders not in self._generated:
            pairs = []
            for order in orders:
                plain = self.get(order)
                for variant in (*OTHERS, RESEEDED) if self._seeded else OTHERS:
                    other = self.get(order, variant)
                    if _statuses(plain) == _statuses(other):
                        first, second = self._documents(plain, other)
                        pairs.append((first, second, variant == RESEEDED))
                    elif variant != RESEEDED:
                        raise UnsteadyScenario
            self._generated[orders] = learn_generated(pairs)
        return self._generated[orders]

    def _tolerance(self, first: ServiceRun, second: ServiceRun) -> float:
        """Return the time that both runs span, plus a second for times that are rounded."""
        if first.clock is None or second.clock is None:
            return UNKNOWN_CLOCK_TOLERANCE_SECONDS
        span = max(first.clock[1], second.clock[1]) - min(first.clock[0], second.clock[0])
        return span + (1.0 if self._seeded else UNSEEDED_TOLERANCE_SECONDS)

    def _documents(self, *runs: ServiceRun) -> list[dict[str, object]]:
        """Return the comparable parts of each run, without the rows that all of them have."""
        documents = []
        for run in runs:
            reads = [result.body for result in run.then if not result.is_state]
            document = dict(zip(read_names(self.scenario), reads, strict=False))
            document.update(
                {result.operation: result.body for result in run.then if result.is_state}
            )
            for position, result in enumerate(run.at_once):
                if result is not None:
                    document[response_name(self.scenario, position)] = result.body
            documents.append(document)
        for name in state_names(*runs):
            # A table that is created on first use may be missing, which is the same as empty.
            empty: Any = None if name.startswith(MEMORY) else []
            values = [document.get(name, empty) for document in documents]
            if name.startswith(TABLE) and all(isinstance(rows, list) for rows in values):
                values = _drop_common_rows(values)
            elif name.startswith(MEMORY) and all(value == values[0] for value in values):
                values = [None] * len(values)
            for document, value in zip(documents, values, strict=True):
                document[name] = value
        return documents


def _drop_common_rows(tables: Sequence[list[Any]]) -> list[list[Any]]:
    """Remove the rows that all tables have equally often. Equal rows are the same object."""
    if all(rows is tables[0] for rows in tables):
        return [[] for _ in tables]
    counts = [Counter(map(id, rows)) for rows in tables]
    changed = {key for other in counts[1:] for key, _ in counts[0].items() ^ other.items()}
    return [[row for row in rows if id(row) in changed] for rows in tables]


def _statuses(run: ServiceRun) -> list[int | None]:
    """Return the status codes of all responses of a run."""
    responses = (result for result in run.then if not result.is_state)
    return [
        None if result is None else result.status
        for result in (*run.first, *run.at_once, *responses)
    ]
