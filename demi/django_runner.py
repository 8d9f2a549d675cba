"""Race the requests of Django's own test command.

    python manage.py test --testrunner demi.django_runner.RaceRunner

The runner extends the one that the project's `TEST_RUNNER` setting names.
"""

from __future__ import annotations

import os
import sys
import unittest
from argparse import ArgumentParser
from importlib import import_module
from typing import Any

from demi.core.errors import DemiError
from demi.webapp.scenes.messages import RaceOptions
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
        """Add the `--demi-races-*` and `--demi-strict` options to `manage.py test`."""
        super().add_arguments(parser)
        parser.add_argument(
            "--demi-races-runs",
            type=int,
            metavar="N",
            help="The most concurrent runs for each request of a test.",
        )
        parser.add_argument(
            "--demi-races-exhaustive",
            action="store_true",
            help="Try every order of conflicting statements, not only those with one preemption.",
        )
        parser.add_argument(
            "--demi-races-host",
            action="append",
            metavar="HOST",
            help="Allow copies on this database server although it is not local; repeatable.",
        )
        parser.add_argument(
            "--demi-races-baseline",
            action="store_true",
            help="Add today's findings to demi-baseline.toml, so that later runs fail only on new ones.",
        )
        parser.add_argument(
            "--demi-races-since",
            metavar="REF",
            help="Race only the requests that run a file which has changed since this git reference.",
        )
        parser.add_argument(
            "--demi-races-skip",
            metavar="PATTERN",
            help="Never repeat the requests whose method and path match this regular expression.",
        )
        parser.add_argument(
            "--demi-races-without",
            action="append",
            metavar="CHECKS",
            help="Leave out some of faults, tasks and clients, separated by commas.",
        )
        parser.add_argument(
            "--demi-strict",
            action="store_true",
            default=None,
            help="Let possible violations and notes fail a test, too.",
        )

    def __init__(self, *arguments: Any, **options: Any) -> None:
        # Parallel test processes would share one channel to the scheduler.
        super().__init__(*arguments, **options | {"parallel": 0})
        self._demi_arguments = options

    def run_tests(self, *arguments: Any, **options: Any) -> Any:
        """Run the project's tests while recording their requests, then race those and print a summary."""
        given = self._demi_arguments
        is_script = os.path.basename(sys.argv[0]) == "manage.py"
        try:
            race_options = RaceOptions.from_arguments(os.getcwd(), given)
            race_options.manage_py = os.path.relpath(sys.argv[0]) if is_script else "manage.py"
            session = RaceSession(race_options)
        except DemiError as error:
            raise import_module("django.core.management").CommandError(f"demi: {error}") from None
        session.hook_unittest()
        session.start_scheduler()
        real_run = unittest.TestCase.run

        def run(case: unittest.TestCase, result: Any = None) -> Any:
            """Run one test case while recording its requests."""
            module = sys.modules.get(type(case).__module__)
            session.recorder.begin_test(case.id(), getattr(module, "__file__", "") or "")
            try:
                return real_run(case, result)
            finally:
                session.recorder.end_test(has_passed=False)

        unittest.TestCase.run = run  # type: ignore[method-assign,assignment]
        try:
            failures = super().run_tests(*arguments, **options)
        finally:
            # Also after Ctrl-C, so that no race is lost.
            exit_code = self._report_races(session)
        if exit_code and not failures:
            sys.exit(exit_code)
        return failures

    def _report_races(self, session: RaceSession) -> int:
        """Finish racing, save the races and print their summary. Return the exit code."""
        report, given = session.finish(), self._demi_arguments
        if session.is_replay:
            return 0
        from demi.console.races import report_races

        verbose = given.get("verbosity", 1) > 1
        lines, exit_code = report_races(
            report,
            {"strict": given.get("demi_strict")},
            "",
            verbose,
            bool(given.get("demi_races_baseline")),
        )
        print("\ndemi: races", *lines, sep="\n")
        return exit_code
