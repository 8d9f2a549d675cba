"""Divide the tests by cost: into the slices that CI takes in turn, and into shards for several machines.

`--slice N` leaves out the tests of `costs.txt` that are not in slice N. A test without a recorded cost always
runs, and so do those with the marker `always`.

Tests with the marker `soak` run only with `--soak`, which runs nothing else.
"""

from __future__ import annotations

import math
import zlib
from collections.abc import Collection, Mapping, Sequence

import pytest
from costs import read_costs

SLICE_SECONDS = 120
"""The processor time of a slice. It is what 15 minutes on two cores leave beside the other tests."""


def deal(costs: Mapping[str, float], count: int) -> list[set[str]]:
    """Divide tests into `count` parts of nearly equal cost."""
    parts: list[set[str]] = [set() for _ in range(count)]
    spent = [0.0] * count
    for test in sorted(costs, key=lambda test: (-costs[test], test)):
        cheapest = spent.index(min(spent))
        parts[cheapest].add(test)
        spent[cheapest] += costs[test]
    return parts


def make_slices(costs: Mapping[str, float], count: int = 0) -> list[set[str]]:
    return deal(costs, max(1, count or math.ceil(sum(costs.values()) / SLICE_SECONDS)))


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
        "--slice", type=int, metavar="N", help="of the tests with a cost, run only this slice"
    )
    parser.addoption("--slices", type=int, default=0, metavar="COUNT", help="make this many slices")
    parser.addoption("--soak", action="store_true", help="run the long forms of the tests instead")
    parser.addoption("--shard", metavar="I/N", help="run only part I of N, counted from 1")


@pytest.hookimpl(trylast=True)  # after `-m` has selected
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    wants_soak = config.getoption("--soak")
    wanted = {item.nodeid for item in items if bool(item.get_closest_marker("soak")) == wants_soak}
    keep_only(config, items, wanted)
    if (number := config.getoption("--slice")) is not None:
        costs = read_costs(config.rootpath)
        rotating = {
            item.nodeid: costs[item.nodeid]
            for item in items
            if item.nodeid in costs and not item.get_closest_marker("always")
        }
        slices = make_slices(rotating, config.getoption("--slices"))
        left_out = rotating.keys() - slices[number % len(slices)]
        keep_only(config, items, {item.nodeid for item in items} - left_out)
    if (shard := config.getoption("--shard")) is not None:
        tests = [item.nodeid for item in items]
        keep_only(config, items, take_shard(tests, read_costs(config.rootpath), shard))
