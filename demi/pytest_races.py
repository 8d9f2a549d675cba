"""The pytest hooks of `--demi-races`. They are imported only when that option is given."""

from __future__ import annotations

import base64
import os
from collections.abc import Generator
from typing import Any

import msgspec
import pytest

from demi.core.errors import DemiError
from demi.core.invariant import Severity
from demi.engine.suites.races import read_race_options
from demi.webapp.scenes.handover import RunnerReport, hand_over
from demi.webapp.scenes.messages import SceneReport, Skip
from demi.webapp.scenes.runners import is_selected
from demi.webapp.scenes.session import RaceSession

PLUGIN_NAME = "demi-races"
_PART = "demi_races"
"""The attribute of a test's report that carries what was raced since the report before it."""


class RacePlugin:
    """Under pytest-xdist each worker races its own tests, and the controller merges their reports.

    These travel with the report of each test, so that a worker which crashes later does not take them along.
    """

    def __init__(self, config: pytest.Config, arguments: Any) -> None:
        self._config = config
        try:
            options = read_race_options(str(config.invocation_params.dir), vars(arguments))
            self._session = RaceSession(options)
        except DemiError as error:
            raise pytest.UsageError(f"demi: {error}") from None
        self._session.hook_unittest()
        self.recorder = self._session.recorder
        self._report = SceneReport()
        self._lines: list[str] = []
        self._announced: set[str] = set()

    @pytest.hookimpl(optionalhook=True)
    def pytest_configure_node(self, node: Any) -> None:
        """Tell a pytest-xdist worker where its races go as soon as they are found."""
        node.workerinput[PLUGIN_NAME] = self._session.spool_folder()

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)
    def pytest_cmdline_main(self, config: pytest.Config) -> Generator[None, object]:
        """Keep a replay in this process, whatever the project's own command asks of pytest-xdist."""
        if self._session.is_replay and hasattr(config.option, "numprocesses"):
            config.option.numprocesses = 0
            config.option.dist = "no"
            config.option.tx = []
        yield

    @pytest.hookimpl(hookwrapper=True)
    def pytest_collection(self) -> Generator[None, Any]:
        """Report the names of tests that do not exist."""
        outcome = yield
        if outcome.excinfo and isinstance(error := outcome.excinfo[1], pytest.UsageError):
            self._report.errors.update(f"pytest: {text}".partition("\n")[0] for text in error.args)

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        """Report a module that cannot be collected."""
        if report.failed:
            self._report.errors.add(f"pytest cannot collect {report.nodeid}")

    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        """Keep only the tests that a replay needs."""
        if self._session.is_replay:
            items[:] = [item for item in items if is_selected(self._name_of(item))]

    def _name_of(self, item: pytest.Item) -> str:
        """Return the name by which pytest selects a test in the folder where it was started."""
        file = os.path.relpath(item.path, self._config.invocation_params.dir)
        return f"{file}::{str(item.nodeid).partition('::')[2]}"

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_protocol(self) -> None:
        """Start the race scheduler before the first test runs."""
        spool = getattr(self._config, "workerinput", {}).get(PLUGIN_NAME, "")
        try:
            self._session.start_scheduler(spool)
        except DemiError as error:
            pytest.exit(str(error), pytest.ExitCode.INTERNAL_ERROR)

    @pytest.hookimpl(hookwrapper=True, trylast=True)
    def pytest_runtest_call(self, item: pytest.Item) -> Generator[None, object]:
        """Start recording the requests of a test."""
        self.recorder.begin_test(self._name_of(item), str(item.path))
        yield

    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtest_makereport(self, call: pytest.CallInfo[None]) -> Generator[None, Any]:
        """Race the requests of a test once its call phase has a result, and attach what that has found."""
        outcome = yield
        if call.when == "call" and outcome.excinfo is None:
            report = outcome.get_result()
            try:
                self.recorder.end_test(report.passed)
            except KeyboardInterrupt:
                # pluggy warns of any exception from here, and an old one would skip the other wrappers.
                if not hasattr(outcome, "force_exception"):
                    raise
                outcome.force_exception(KeyboardInterrupt())
                return
            if (part := self._session.take_report()) != SceneReport():
                setattr(report, _PART, base64.b64encode(msgspec.msgpack.encode(part)).decode())

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Merge what a test's report carries, and announce its new races."""
        if hasattr(self._config, "workerinput") or not (data := vars(report).pop(_PART, "")):
            return
        part = msgspec.msgpack.decode(base64.b64decode(data), type=SceneReport)
        self._report.add(part)
        terminal = self._config.pluginmanager.get_plugin("terminalreporter")
        for race in part.races:
            if self._session.baseline.covers(race.identity):
                continue
            if race.severity == Severity.FAILURE and race.fingerprint not in self._announced:
                self._announced.add(race.fingerprint)
                if terminal is not None:
                    terminal.write_line(
                        f"\ndemi: found {race.fingerprint}; its report follows the tests"
                    )

    @pytest.hookimpl(optionalhook=True)
    def pytest_testnodedown(self, node: object, error: object) -> None:
        """Merge the rest of a pytest-xdist worker's report, or note that it has crashed."""
        if data := getattr(node, "workeroutput", {}).get(PLUGIN_NAME):
            self._report.add(msgspec.msgpack.decode(data, type=SceneReport))
        elif error:
            reason = "the pytest-xdist worker that ran it has crashed"
            self._report.skips.add(Skip(reason, "a test", is_partial=True, is_failure=True))

    # First, because after Ctrl-C the fixtures are torn down in this hook, and that may raise.
    @pytest.hookimpl(tryfirst=True)
    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        """Finish racing, then pass the report to the xdist controller or prepare the summary and
        exit code.
        """
        self._report.add(self._session.finish())
        if hasattr(self._config, "workeroutput"):
            self._config.workeroutput[PLUGIN_NAME] = msgspec.msgpack.encode(self._report)
        elif not self._session.is_replay and not self._config.option.collectonly:
            options = self._config.option
            report = RunnerReport(
                self._report,
                options.verbose > 0,
                options.demi_races_baseline,
                options.demi_save,
                options.demi_strict,
                options.demi_profile,
            )
            if hand_over(report):
                return
            from demi.console.races import report_in_runner

            self._lines, exit_code = report_in_runner(report)
            if session.exitstatus == pytest.ExitCode.OK:
                session.exitstatus = exit_code

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        """Print the summary of the races."""
        lines = self._lines
        self._lines = []
        if lines:
            terminalreporter.section("demi: races")
            for line in lines:
                terminalreporter.write_line(line)

    def pytest_unconfigure(self) -> None:
        """Print the summary if pytest has printed none, as after a teardown that failed."""
        if terminal := self._config.pluginmanager.get_plugin("terminalreporter"):
            self.pytest_terminal_summary(terminal)
