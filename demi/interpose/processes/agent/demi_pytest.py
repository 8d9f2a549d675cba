"""A pytest plug-in that waits after collection, and then runs the one test that demi has chosen."""

from __future__ import annotations

import random
import sys
from collections.abc import Generator
from typing import Any

import demi_holds
import pytest
from _pytest.runner import runtestprotocol

_endings: list[tuple[str, BaseException | None, str]] = []
_broken: list[str] = []
_LASTING_SCOPES = "session", "package", "module"
_seed = random.seed
_is_seeded = _has_begun = False


def _note_seed(*arguments: Any, **options: Any) -> None:
    """Stand for `random.seed`. A project that has chosen its random numbers keeps them."""
    global _is_seeded  # noqa: PLW0603 - the plug-in is this module
    _is_seeded = True
    _seed(*arguments, **options)


random.seed = _note_seed


def _begin_test() -> None:
    """Mark the end of what the runs of a test share, unless that has been done."""
    global _has_begun  # noqa: PLW0603
    if not _has_begun:
        _has_begun = True
        if (chance := demi_holds.end_preparation()) and not _is_seeded:
            _seed(chance)


def _has_lasting_fixture(item: Any) -> bool:
    """Return whether a test uses a fixture of its project that pytest sets up once for many tests."""
    definitions = getattr(getattr(item, "_fixtureinfo", None), "name2fixturedefs", {}).values()
    return any(
        one.scope in _LASTING_SCOPES and not _is_installed(one.func)
        for versions in definitions
        for one in versions[-1:]
    )


def _is_installed(function: Any) -> bool:
    return "-packages/" in getattr(getattr(function, "__code__", None), "co_filename", "")


@pytest.hookimpl(hookwrapper=True, tryfirst=True)
def pytest_fixture_setup(fixturedef: Any) -> Generator[None, Any, None]:
    """Begin the test at its first own fixture. pytest sets up those of wider scopes before."""
    if fixturedef.scope not in _LASTING_SCOPES:
        _begin_test()
    yield


def _announce_early(item: Any, method: str) -> None:
    """pytest reports the failure of a `unittest.TestCase` only after its `tearDown`, which may hang."""
    add = getattr(item, method)

    def add_and_announce(test: object, raised: Any, *others: Any, **options: Any) -> None:
        add(test, raised, *others, **options)
        outcomes = pytest.skip.Exception, pytest.xfail.Exception, pytest.exit.Exception
        if not (isinstance(raised[1], outcomes) or item.get_closest_marker("xfail")):
            demi_holds.announce_failure(raised[1])

    setattr(item, method, add_and_announce)


@pytest.hookimpl(hookwrapper=True, trylast=True)
def pytest_runtest_call(item: Any) -> Generator[None, Any, None]:
    """Begin a test that has no fixture of its own."""
    for method in "addFailure", "addError":
        if hasattr(item, method):
            _announce_early(item, method)
    _begin_test()
    demi_holds.end_pause()
    yield
    demi_holds.note_pause()


@pytest.hookimpl(hookwrapper=True, trylast=True)
def pytest_runtest_setup() -> Generator[None, Any, None]:
    """Mark where pytest's own work before the test begins."""
    yield
    demi_holds.note_pause()


@pytest.hookimpl(hookwrapper=True, trylast=True)
def pytest_runtest_teardown() -> Generator[None, Any, None]:
    """Mark the end of pytest's own work after the test."""
    demi_holds.end_pause()
    yield


@pytest.hookimpl(hookwrapper=True, tryfirst=True)
def pytest_load_initial_conftests(early_config: Any) -> Generator[None, Any, None]:
    """Switch coverage off, whose tracer would displace the agent's."""
    early_config.known_args_namespace.no_cov = True
    yield


@pytest.hookimpl(hookwrapper=True, tryfirst=True)
def pytest_cmdline_main(config: Any) -> Generator[None, Any, None]:
    """Keep the tests in this process, although the project may configure xdist."""
    if hasattr(config.option, "numprocesses"):
        config.option.numprocesses, config.option.dist, config.option.tx = 0, "no", []
    config.option.tbstyle = "native"  # The other styles parse the source of every frame.
    yield


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(item: pytest.Item) -> bool:
    """Run a test with all its set-up and tear-down, and let no plug-in rerun it if it fails."""
    runtestprotocol(item, log=False, nextitem=None)
    return True


@pytest.hookimpl(hookwrapper=True, tryfirst=True)
def pytest_runtest_makereport(call: Any) -> Generator[None, Any, None]:
    """Remember each phase or subtest that has not passed."""
    report = (yield).get_result()
    if report.failed:
        error = call.excinfo.value if call.excinfo else None
        _endings.append(("failed", error, report.longreprtext))
        demi_holds.announce_failure(error, report.longreprtext)
    elif report.skipped:
        reason = report.longrepr[-1] if isinstance(report.longrepr, tuple) else "expected to fail"
        _endings.append(("skipped", None, reason.removeprefix("Skipped: ")))


def _run_predecessors(items: list[pytest.Item]) -> None:
    """Run the tests that come before the last of some in its file, whatever their outcomes."""
    own = [item for item in items if item.location[0] == items[-1].location[0]]
    for index, item in enumerate(own[:-1]):
        runtestprotocol(item, log=False, nextitem=own[index + 1])
    _endings.clear()


def _shorten_explanations(options: Any) -> None:
    """Let a failed comparison say only where its sides first differ.

    In CI and with `-v`, pytest adds a full diff. That can cost far more processor time than a run may
    use, so that demi would give up exactly the runs that fail.
    """
    options.verbose = min(getattr(options, "verbose", 0), 0)
    for name, module in [*sys.modules.items()]:
        if name.startswith("_pytest.assertion.") and hasattr(module, "running_on_ci"):
            vars(module)["running_on_ci"] = lambda: False


def pytest_collectreport(report: Any) -> None:
    """Remember a module that cannot be collected, so that its tests do not count as passed."""
    if report.failed:
        _broken.append(report.nodeid)


@pytest.hookimpl(tryfirst=True)
def pytest_runtestloop(session: pytest.Session) -> bool | None:
    """Run the chosen test. If there is none to choose, let pytest say why."""
    options = session.config.option
    is_broken = session.testsfailed and not options.continue_on_collection_errors
    if options.collectonly or not (session.items or is_broken):
        return None
    names = [] if is_broken else [item.nodeid for item in session.items]
    is_chosen = demi_holds.is_chosen("pytest", names, _broken)
    if is_broken:
        return None
    if not is_chosen:
        session.testsfailed = 0
        return True
    _shorten_explanations(options)
    demi_holds.note_fixtures([item.nodeid for item in session.items if _has_lasting_fixture(item)])
    index = demi_holds.wait_for_test(names)
    item = session.items[index]
    try:
        if demi_holds.native_test is not None:
            _run_predecessors(session.items[: index + 1])
        item.ihook.pytest_runtest_protocol(item=item, nextitem=None)
    except BaseException as error:
        _endings.append(("failed", error, ""))
    demi_holds.report(*min(_endings, key=lambda ending: ending[0], default=("passed", None, "")))
    return True
