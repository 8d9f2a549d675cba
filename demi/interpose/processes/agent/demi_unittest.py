"""Stands for `python -m unittest`: waits after loading the tests, and runs the one that demi has chosen."""

from __future__ import annotations

import os
import sys
import unittest
from collections.abc import Iterator
from typing import Any

import demi_holds


class _Result(unittest.TestResult):
    """Keeps the exceptions, of which the base class keeps only the text."""

    first_error: BaseException | None = None

    def _exc_info_to_string(self, err: Any, test: object) -> str:
        self.first_error = self.first_error or err[1]
        return ""

    def _announce(self) -> None:
        if not self.wasSuccessful():
            demi_holds.announce_failure(self.first_error)

    def addError(self, *arguments: Any) -> None:
        super().addError(*arguments)
        self._announce()

    def addFailure(self, *arguments: Any) -> None:
        super().addFailure(*arguments)
        self._announce()

    def addSubTest(self, *arguments: Any) -> None:
        super().addSubTest(*arguments)
        self._announce()


def _flatten(suite: Any) -> Iterator[unittest.TestCase]:
    for member in suite:
        yield from _flatten(member) if isinstance(member, unittest.TestSuite) else [member]


def run_chosen(suite: unittest.TestSuite) -> None:
    """Run the chosen test with the fixtures of its class and module. Return if it is another runner's."""
    tests = [*_flatten(suite)]
    if errors := unittest.defaultTestLoader.errors:
        demi_holds.is_chosen("unittest", [], ["a module"])
        sys.exit("\n".join(map(str, errors)))
    names = [test.id() for test in tests]
    if not demi_holds.is_chosen("unittest", names):
        return
    index = demi_holds.wait_for_test(names)
    test = tests[index]
    if demi_holds.native_test is not None:
        earlier = [one for one in tests[:index] if type(one).__module__ == type(test).__module__]
        unittest.TestSuite(earlier).run(_Result())
    result = _Result()
    unittest.TestSuite([test]).run(result)
    if not result.wasSuccessful():
        demi_holds.report("failed", result.first_error, "it was expected to fail")
    elif result.skipped or result.expectedFailures:
        reason = result.skipped[0][1] if result.skipped else "expected to fail"
        demi_holds.report("skipped", message=reason)
    demi_holds.report("passed")


class _Runner:
    run = staticmethod(run_chosen)


if __name__ == "__main__":
    sys.path[0] = os.getcwd()
    runner: Any = _Runner()
    unittest.main(module=None, argv=["python -m unittest", *sys.argv[1:]], testRunner=runner)
