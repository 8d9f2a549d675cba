"""Race the requests of Django's own test command.

    python manage.py test --testrunner demi.django_runner.RaceRunner

The runner extends the one that the project's `TEST_RUNNER` setting names.
"""

from __future__ import annotations

import os
import sys
import unittest
from argparse import ArgumentParser
from collections.abc import Callable, Mapping, Sequence
from importlib import import_module
from typing import Any

from demi.core.errors import DemiError
from demi.core.race_arguments import RACE_ARGUMENTS
from demi.engine.suites.races import read_race_options
from demi.webapp.scenes.handover import RunnerReport, hand_over
from demi.webapp.scenes.runners import discovery_root, is_selected
from demi.webapp.scenes.session import RaceSession

_DEFAULT_RUNNER = "django.test.runner.DiscoverRunner"


def _configured_runner() -> Any:
    """Return the test runner class that the Django project's settings name."""
    name = import_module("django.conf").settings.TEST_RUNNER
    module, _, attribute = (
        _DEFAULT_RUNNER if name.startswith(f"{__name__}.") else name
    ).rpartition(".")
    return getattr(import_module(module), attribute)


class RaceRunner(_configured_runner()):  # type: ignore[misc]
    """A Django test runner that races the requests of passing tests, on top of the project's runner."""

    @classmethod
    def add_arguments(cls, parser: ArgumentParser) -> None:
        """Add demi's options to `manage.py test`."""
        super().add_arguments(parser)
        for name, keywords in RACE_ARGUMENTS.items():
            parser.add_argument(name, **keywords)

    def __init__(self, *arguments: Any, **options: Any) -> None:
        # Parallel test processes would share one channel to the scheduler.
        super().__init__(*arguments, **options | {"parallel": 0})
        self._demi_arguments = options

    def run_tests(self, *arguments: Any, **options: Any) -> Any:
        """Run the project's tests while recording their requests, then race those and print a summary."""
        run_tests = super().run_tests
        labels = arguments[0] if arguments else ()
        return _race(self._demi_arguments, lambda: run_tests(*arguments, **options), labels or ())


def run_raced(runner: Any, options: Sequence[str], run_tests: Callable[[], Any]) -> Any:
    """Race the tests of a runner that a project's own script has made. `options` are demi's arguments."""
    parser = ArgumentParser()
    for name, keywords in RACE_ARGUMENTS.items():
        parser.add_argument(name, **keywords)
    runner.parallel = 0
    build_suite = runner.build_suite

    def build_selected(*arguments: Any, **keywords: Any) -> Any:
        tests = build_suite(*arguments, **keywords)
        return runner.test_suite(test for test in tests if is_selected(test.id()))

    runner.build_suite = build_selected
    return _race(vars(parser.parse_args(options)) | {"verbosity": runner.verbosity}, run_tests)


def _race(
    given: Mapping[str, Any], run_tests: Callable[[], Any], labels: Sequence[str] = ()
) -> Any:
    """Call `run_tests` while recording requests, race them, and return its number of failures."""
    is_script = os.path.basename(sys.argv[0]) == "manage.py"
    try:
        race_options = read_race_options(os.getcwd(), given)
        race_options.manage_py = os.path.relpath(sys.argv[0]) if is_script else "manage.py"
        session = RaceSession(race_options)
        session.start_scheduler()
    except DemiError as error:
        raise import_module("django.core.management").CommandError(f"demi: {error}") from None
    if session.is_replay:
        sys.path[:0] = [*dict.fromkeys(filter(None, map(discovery_root, labels)))]
    session.hook_unittest()
    real_run = unittest.TestCase.run

    def run(case: unittest.TestCase, result: Any = None) -> Any:
        """Run one test case while recording its requests."""
        if type(case).__name__ == "_FailedTest":  # unittest's stand-in for what it cannot find
            session.recorder.report.errors.add(
                f"Django's runner cannot load {case._testMethodName}"
            )
        module = sys.modules.get(type(case).__module__)
        session.recorder.begin_test(case.id(), getattr(module, "__file__", "") or "")
        try:
            return real_run(case, result)
        finally:
            session.recorder.end_test(has_passed=False)

    unittest.TestCase.run = run  # type: ignore[method-assign,assignment]
    try:
        failures = run_tests()
    finally:
        # Also after Ctrl-C, so that no race is lost.
        exit_code = _report_races(session, given)
    if exit_code and not failures:
        sys.exit(exit_code)
    return failures


def _report_races(session: RaceSession, given: Mapping[str, Any]) -> int:
    """Finish racing, save the races and print their summary. Return the exit code."""
    report = session.finish()
    if session.is_replay:
        return 0
    runner = RunnerReport(
        report,
        given.get("verbosity", 1) > 1,
        bool(given.get("demi_races_baseline")),
        given.get("demi_save"),
        given.get("demi_strict"),
        given.get("demi_profile") or "",
    )
    if hand_over(runner):
        return 0
    from demi.console.races import report_in_runner

    lines, exit_code = report_in_runner(runner)
    print("\ndemi: races", *lines, sep="\n")
    return exit_code
