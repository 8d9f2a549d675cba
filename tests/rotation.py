"""Divide the tests by cost: into the slices that CI takes in turn, and into shards for several machines.

`--slice N` leaves out the expensive tests that are not in slice N. A test is expensive if `costs.txt` lists
it, so cheap tests and new ones always run. So do those with the marker `always`.
"""

from __future__ import annotations

import math
import zlib
from collections.abc import Collection, Mapping, Sequence

import pytest
from costs import read_costs

SLICE_SECONDS = 480
"""The processor time of a slice. It is what half an hour on two cores leaves beside the other tests."""


def deal(costs: Mapping[str, float], count: int) -> list[set[str]]:
    """Divide tests into `count` parts of nearly equal cost."""
    parts: list[set[str]] = [set() for _ in range(count)]
    spent = [0.0] * count
    for test in sorted(costs, key=lambda test: (-costs[test], test)):
        cheapest = spent.index(min(spent))
        parts[cheapest].add(test)
        spent[cheapest] += costs[test]
    return parts


def make_slices(costs: Mapping[str, float]) -> list[set[str]]:
    return deal(costs, max(1, math.ceil(sum(costs.values()) / SLICE_SECONDS)))


def take_shard(tests: Sequence[str], costs: Mapping[str, float], shard: str) -> set[str]:
    """Return one machine's tests. The cheap tests of a file stay together, since they share fixtures."""
    part, _, parts = shard.partition("/")
    if not (part.isdecimal() and parts.isdecimal() and 1 <= int(part) <= int(parts)):
        raise pytest.UsageError(f"--shard needs a part and a number of parts, such as 2/4: {shard}")
    index, count = int(part) - 1, int(parts)
    expensive = {test: costs[test] for test in tests if test in costs}
    cheap = {
        test
        for test in tests
        if test not in costs and zlib.crc32(test.partition("::")[0].encode()) % count == index
    }
    return deal(expensive, count)[index] | cheap


def keep_only(config: pytest.Config, items: list[pytest.Item], tests: Collection[str]) -> None:
    config.hook.pytest_deselected(items=[item for item in items if item.nodeid not in tests])
    items[:] = [item for item in items if item.nodeid in tests]


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--slice", type=int, metavar="N", help="of the expensive tests, run only this slice"
    )
    parser.addoption("--shard", metavar="I/N", help="run only part I of N, counted from 1")


@pytest.hookimpl(trylast=True)  # after `-m` has selected
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if (number := config.getoption("--slice")) is not None:
        costs = read_costs(config.rootpath)
        rotating = {
            item.nodeid: costs[item.nodeid]
            for item in items
            if item.nodeid in costs and not item.get_closest_marker("always")
        }
        slices = make_slices(rotating)
        left_out = rotating.keys() - slices[number % len(slices)]
        keep_only(config, items, {item.nodeid for item in items} - left_out)
    if (shard := config.getoption("--shard")) is not None:
        tests = [item.nodeid for item in items]
        keep_only(config, items, take_shard(tests, read_costs(config.rootpath), shard))
