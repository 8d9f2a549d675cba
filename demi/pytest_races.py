"""The pytest hooks of `--demi-races`. They are imported only when that option is given."""

from __future__ import annotations

import os
from collections.abc import Generator
from typing import Any

import msgspec
import pytest

from demi.core.errors import DemiError
from demi.webapp.scenes.messages import RaceOptions, SceneReport
from demi.webapp.scenes.session import RaceSession

PLUGIN_NAME = "demi-races"


class RacePlugin:
    """Under pytest-xdist each worker races its own tests, and the controller merges their reports."""

    def __init__(self, config: pytest.Config, arguments: Any) -> None:
        if arguments.demi_races_runs is not None and arguments.demi_races_runs < 1:
            raise pytest.UsageError("--demi-races-runs must be at least 1")
        self._config = config
        options = RaceOptions.from_arguments(
            str(config.invocation_params.dir),
            arguments.demi_races_runs,
            arguments.demi_races_exhaustive,
            arguments.demi_races_host,
        )
        try:
            self._session = RaceSession(options)
        except DemiError as error:
            raise pytest.UsageError(f"demi: {error}") from None
        self._session.hook_unittest()
        self.recorder = self._session.recorder
        self._report = SceneReport()
        self._lines: list[str] = []

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_protocol(self) -> None:
        """Start the race scheduler before the first test runs."""
        self._session.start_scheduler()

    @pytest.hookimpl(wrapper=True, trylast=True)
    def pytest_runtest_call(self, item: pytest.Item) -> Generator[None, object, object]:
        """Start recording the requests of a test."""
        file = os.path.relpath(item.path, self._config.invocation_params.dir)
        self.recorder.begin_test(f"{file}::{str(item.nodeid).partition('::')[2]}")
        return (yield)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(
        self, call: pytest.CallInfo[None]
    ) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        """Stop recording a test once its call phase has a result."""
        report = yield
        if call.when == "call":
            self.recorder.end_test(report.passed)
        return report

    @pytest.hookimpl(optionalhook=True)
    def pytest_testnodedown(self, node: object) -> None:
        """Merge the report of a finished pytest-xdist worker."""
        if data := getattr(node, "workeroutput", {}).get(PLUGIN_NAME):
            self._report.add(msgspec.msgpack.decode(data, type=SceneReport))

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        """Finish racing, then pass the report to the xdist controller or prepare the summary and
        exit code.
        """
        self._report.add(self._session.finish())
        if hasattr(self._config, "workeroutput"):
            self._config.workeroutput[PLUGIN_NAME] = msgspec.msgpack.encode(self._report)
        elif not self._session.is_replay and not self._config.option.collectonly:
            from demi.console.races import report_races

            options = self._config.option
            given = {"out": options.demi_save, "strict": options.demi_strict}
            self._lines, exit_code = report_races(
                self._report, given, options.demi_profile, options.verbose > 0
            )
            if session.exitstatus == pytest.ExitCode.OK:
                session.exitstatus = exit_code

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        """Print the summary of the races."""
        if self._lines:
            terminalreporter.section("demi: races")
            for line in self._lines:
                terminalreporter.write_line(line)
