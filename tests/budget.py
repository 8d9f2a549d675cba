"""Keep `--since` within `--budget` CPU seconds, and spend those on the tests that say most about a change.

The selection goes by `costs.txt`, which may be wrong. So the run also measures itself, and skips each test
that no longer fits.
"""

from __future__ import annotations

import time
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any

import psutil
import pytest
from costs import cpu_seconds, read_costs
from module_records import OVER_BUDGET, is_over_budget
from rotation import keep_only

BUDGET_SECONDS = 600
FAST_TEST_SECONDS = 0.1
"""The assumed cost of a default test that `costs.txt` does not list, and the least of any test."""
NEW_SLOW_TEST_SECONDS = 3.0
"""The assumed cost of a slow test that it does not list, which is about the mean of those that it does."""
COLLECTION_SECONDS_PER_TEST = 0.002
"""What each worker spends before its first test, for each test of the suite."""
MEASURING_INTERVAL_SECONDS = 1.0
"""Measuring reads every process of the machine, which costs more than many a test."""


def rank(costs: Mapping[str, float], electorates: Iterable[Collection[str]]) -> list[str]:
    """Return the tests that say most about a change for their cost first.

    Each changed file has one vote, which its tests share, so a file that few tests execute gets all of them.
    Within 600 seconds, this order has selected 82 of the 97 concerned tests that 159 commits had to edit.
    """
    votes: defaultdict[str, float] = defaultdict(float)
    for tests in electorates:
        for test in tests:
            votes[test] += 1 / len(tests)
    by_value = sorted(costs, key=lambda test: (-votes[test] / costs[test], costs[test], test))
    # Every function gets one case before any gets a second.
    earlier_cases: Counter[str] = Counter()
    turns = {}
    for test in by_value:
        function = test.partition("[")[0]
        turns[test] = earlier_cases[function]
        earlier_cases[function] += 1
    return sorted(by_value, key=lambda test: turns[test])


def fill(ranked: Sequence[str], costs: Mapping[str, float], seconds: float) -> list[str]:
    chosen = []
    for test in ranked:
        if costs[test] <= seconds:
            chosen.append(test)
            seconds -= costs[test]
    return chosen


def order_files(ranked: Sequence[str], workers: int) -> list[str]:
    """Return the files of some tests in the order to run them. A file's tests share fixtures, so they stay
    together. Each worker begins with one stretch of the list, so the best files are dealt among those.
    """
    files = [*dict.fromkeys(test.partition("::")[0] for test in ranked)]
    return [file for worker in range(workers) for file in files[worker::workers]]


class Budget:
    """Selects and measures where tests run, and reports where they are reported: with xdist, elsewhere."""

    def __init__(self, config: pytest.Config) -> None:
        self.config = config
        self.seconds: float = config.getoption("--budget")
        self.costs: dict[str, float] = {}
        self.remarks: list[str] = []
        self.is_worker = hasattr(config, "workerinput")
        self.spent = 0.0
        self.measured_at = float("-inf")

    def select(
        self,
        items: list[pytest.Item],
        concerned: Collection[str],
        electorates: Iterable[Collection[str]],
    ) -> None:
        """Leave those of the concerned items that fit, in the order in which they should run."""
        recorded = read_costs(self.config.rootpath)
        for item in items:
            if item.nodeid in concerned:
                assumed = NEW_SLOW_TEST_SECONDS if item.get_closest_marker("slow") else 0.0
                self.costs[item.nodeid] = max(FAST_TEST_SECONDS, recorded.get(item.nodeid, assumed))
        workers = self.config.workerinput["workercount"] if self.is_worker else 1
        collection = workers * len(items) * COLLECTION_SECONDS_PER_TEST
        chosen = fill(rank(self.costs, electorates), self.costs, self.seconds - collection)
        keep_only(self.config, items, {*chosen})
        places = {file: place for place, file in enumerate(order_files(chosen, workers))}
        items.sort(key=lambda item: places[item.nodeid.partition("::")[0]])

        planned = sum(self.costs[test] for test in chosen)
        remark = (
            f"Selected {len(chosen)} of {len(self.costs)} concerned tests, for about {planned:.0f}"
            f" CPU seconds and {collection:.0f} to collect them."
        )
        if left_out := len(self.costs) - len(chosen):
            rest = sum(self.costs.values()) - planned
            remark += (
                f" The budget leaves out {left_out}, of {rest:.0f} seconds; BUDGET=inf runs all."
            )
        self.remarks.append(remark)
        if self.is_worker:
            self.config.workeroutput["budget"] = self.remarks

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self, item: pytest.Item) -> None:
        if time.monotonic() - self.measured_at >= MEASURING_INTERVAL_SECONDS:
            process = psutil.Process()
            self.spent = cpu_seconds(process.parent() if self.is_worker else process)
            self.measured_at = time.monotonic()
        if self.spent + self.costs[item.nodeid] > self.seconds:
            item.user_properties.append(OVER_BUDGET)
            pytest.skip("the budget is spent")

    @pytest.hookimpl(optionalhook=True)
    def pytest_testnodedown(self, node: Any) -> None:
        # A worker that has crashed has no output. All others have made the same selection.
        self.remarks = getattr(node, "workeroutput", {}).get("budget", self.remarks)

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        for remark in self.remarks:
            terminalreporter.write_line(remark)
        if skipped := sum(map(is_over_budget, terminalreporter.stats.get("skipped", ()))):
            terminalreporter.write_line(
                f"The budget was spent early, which left out {skipped} more. COSTS=1 renews the costs."
            )
        terminalreporter.write_line(f"Spent {cpu_seconds():.0f} of {self.seconds:g} CPU seconds.")
