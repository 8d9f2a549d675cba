"""What each test costs in seconds of processor time. `--record-costs` enters it in `costs.txt`.

A machine that others use as well makes wall times worthless. Processes that a test has started count, ended
or not; what a fixture does counts for the test that asked for it first.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Generator, Mapping
from pathlib import Path
from typing import Any

import psutil
import pytest

TABLE = "tests/costs.txt"
EXPENSIVE_SECONDS = 1.0
"""A test that costs less is cheap, and the table lists it only if it is marked `slow`."""
HEADER = """\
# CPU seconds of each test that is slow or costs a second, except the soak. `COSTS=1` writes this file.
# A figure with ~ is an estimate. ~0.5 stands for a test that is only known to cost less than a second.
"""


def read_figures(root: Path) -> dict[str, str]:
    """Return the figure of each expensive test of a checkout as it is written, by the test's id."""
    figures = {}
    for number, line in enumerate((root / TABLE).read_text("utf-8").splitlines(), 1):
        if row := re.fullmatch(r" *(~?\d+(?:\.\d+)?) +(.+)", line):
            figures[row[2]] = row[1]
        elif line.strip() and not line.startswith("#"):
            problem = f"{TABLE}:{number} should have seconds and the id of a test; delete that line"
            raise pytest.UsageError(problem)
    return figures


def read_costs(root: Path) -> dict[str, float]:
    return {test: float(figure.lstrip("~")) for test, figure in read_figures(root).items()}


def record_costs(root: Path, costs: Mapping[str, float], slow: Collection[str]) -> None:
    """Enter measured costs in the table, and take out cheap default tests and those that were deleted."""
    figures = read_figures(root) | {test: f"{seconds:.1f}" for test, seconds in costs.items()}
    cheap = {test for test in costs if costs[test] < EXPENSIVE_SECONDS and test not in slow}
    lines = [
        f"{figure:>6}  {test}\n"
        for test, figure in sorted(figures.items())
        if test not in cheap and is_defined(root, test)
    ]
    (root / TABLE).write_text(HEADER + "".join(lines), "utf-8")


def is_defined(root: Path, test: str) -> bool:
    file, *_, function = test.partition("[")[0].split("::")
    return (root / file).is_file() and f"def {function}(" in (root / file).read_text("utf-8")


def cpu_seconds(process: psutil.Process | None = None) -> float:
    """Return the processor time of a process, or else of this one, and of all that it has started."""
    process = process or psutil.Process()
    total = sum(process.cpu_times()[:4])
    for child in process.children(recursive=True):
        try:
            total += sum(child.cpu_times()[:4])
        except psutil.Error:  # it has ended meanwhile, and counts next time
            continue
    return total


class CostRecorder:
    """Measures where tests run, and records where they are reported: with xdist, two processes."""

    def __init__(self) -> None:
        self.costs: dict[str, float] = {}
        self.incomplete: set[str] = set()
        self.slow: set[str] = set()
        self.before = 0.0

    def pytest_collection_finish(self) -> None:
        self.before = cpu_seconds()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(
        self, call: pytest.CallInfo[None]
    ) -> Generator[None, Any, pytest.TestReport]:
        report: pytest.TestReport = yield
        if call.when == "teardown":  # once for a test: it reads of each process of the machine
            now = cpu_seconds()
            report.cpu = now - self.before  # type: ignore[attr-defined]
            self.before = now
        return report

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if not report.passed:  # A test that was skipped or failed has not shown what it costs.
            self.incomplete.add(report.nodeid)
        if report.when == "teardown" and report.nodeid not in self.incomplete:
            self.costs[report.nodeid] = max(report.cpu, 0.1)
            if "slow" in report.keywords:
                self.slow.add(report.nodeid)

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if not hasattr(session.config, "workerinput"):
            record_costs(session.config.rootpath, self.costs, self.slow)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--record-costs", action="store_true", help=f"enter what the tests cost in {TABLE}"
    )


def pytest_configure(config: pytest.Config) -> None:
    if config.getoption("--record-costs") and not config.getoption("--soak"):
        config.pluginmanager.register(CostRecorder())
