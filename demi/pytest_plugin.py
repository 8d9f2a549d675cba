"""The pytest plug-in: searches as tests, runs driven by hand, and traces as regression tests.

Every pytest run in an environment with demi loads this module, so it imports next to nothing. The work
is done by `testing.py`, which is imported when a test needs it. For the same reason it uses nothing that
an old pytest or pluggy lacks, such as `hookimpl(wrapper=True)` or `item.stash`.
"""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable, Generator, Iterator, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from demi.core.race_arguments import RACE_ARGUMENTS

if TYPE_CHECKING:
    from demi.core.target import Target
    from demi.testing import FailedTest, HandDriven, HuntRequest, PytestOptions

SECTION = "demi"  # the heading of demi's section in a failure's report
MARK = "demi_traces"
_PICTURE = "demi_picture"  # the attribute of a failed test that holds the picture of its trace
_TRACE = "demi_trace"
_RACES = "demi-races"
_INCONCLUSIVE = "demi_outcome", "inconclusive"  # a property of a test whose search proves nothing


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add demi's options. Each overrides the corresponding argument of a test."""
    group = parser.getgroup("demi", "searching for failing interleavings")
    group.addoption("--demi-seed", metavar="N", help="The seed of the first run, or random.")
    group.addoption("--demi-runs", metavar="N", help="The number of runs of each search.")
    group.addoption(
        "--demi-update",
        action="store_true",
        help="Record a trace again if it no longer replays exactly but still shows its violation.",
    )
    group.addoption(
        "--demi-races",
        action="store_true",
        help="Race the writing requests of passing tests, on a private copy of their database.",
    )
    for name, keywords in RACE_ARGUMENTS.items():
        group.addoption(name, **keywords)


@pytest.hookimpl(tryfirst=True)
def pytest_load_initial_conftests(early_config: pytest.Config) -> None:
    """Start racing before a conftest.py can open a database."""
    arguments = early_config.known_args_namespace
    implied = (
        arguments.demi_races_exhaustive,
        arguments.demi_races_baseline,
        arguments.demi_races_since,
    )
    if arguments.demi_races or any(implied):
        from demi.pytest_races import RacePlugin

        early_config.pluginmanager.register(RacePlugin(early_config, arguments), _RACES)


@pytest.fixture
def demi_race(request: pytest.FixtureRequest) -> Callable[..., object]:
    """`demi_race(first, second)` calls functions in order. With --demi-races, they are also raced."""
    from demi.webapp.scenes.capture.functions import call_functions

    plugin = request.config.pluginmanager.get_plugin(_RACES)
    return lambda *functions: call_functions(plugin.recorder if plugin else None, functions)


def pytest_configure(config: pytest.Config) -> None:
    """Register the mark, and make a replay that tests nothing fail its test."""
    config.addinivalue_line("filterwarnings", "error::demi.core.errors.NothingTested")
    config.addinivalue_line(
        "markers", f"{MARK}(place, target='', expect='passed'): replay each recorded trace"
    )


def test(
    *,
    target: str | Target,
    runs: int | None = None,
    strategy: str | None = None,
    seed: int | None = None,
    depth: int | None = None,
    steps: int | None = None,
    max_time: float | str | None = None,
    bug: str = "",
    set: Mapping[str, object] | None = None,
    expect: str = "",
    settings: Mapping[str, object] | None = None,
    strict: bool | None = None,
) -> Callable[[Callable[..., Any]], Callable[..., None]]:
    """Turn a function into a test that searches a target, and fails with the minimized trace.

    Use it as `@demi.test(target="raft", runs=200)`. The arguments are those of `demi.fuzz`, and
    `set` is another name for `settings`. With `strict`, possible violations and notes fail the
    test, too.

    The function may be `async`, and may return invariants that replace the target's own. If one of
    its arguments has the name of a setting of the target, it sets that setting, whether it comes
    from `parametrize` or from Hypothesis's `@given`.
    """
    from demi.core.flags import parse_flag

    strict = None if strict is None else parse_flag("strict", strict)
    named = {"runs": runs, "strategy": strategy, "seed": seed, "depth": depth, "steps": steps}
    given = {
        k: v for k, v in {**named, "max_time": max_time, "strict": strict}.items() if v is not None
    }

    def decorate(function: Callable[..., Any]) -> Callable[..., None]:
        """Wrap a test function so that it runs a search, also inside Hypothesis's wrapper."""
        hypothesis = getattr(function, "hypothesis", None)
        if (
            hypothesis is not None
        ):  # `@given` was applied first, so search once for each of its examples
            hypothesis.inner_test = decorate(hypothesis.inner_test)
            return function

        @functools.wraps(function)
        def search(*args: object, **kwargs: object) -> None:
            """Call the test function for its invariants, and search the target with them."""
            from demi.testing import HuntRequest

            invariants = function(*args, **kwargs)
            if inspect.iscoroutine(invariants):
                import asyncio

                invariants = asyncio.run(invariants)
            request = HuntRequest(
                target, bug, {**(set or {}), **(settings or {})}, expect, given, kwargs
            )
            _run_search(request, invariants, function)

        return search

    return decorate


vars(test)["__test__"] = False  # `from demi import test` in a test file is no test


def _options(config: pytest.Config) -> PytestOptions:
    """Collect demi's command-line options from pytest's configuration."""
    from demi.testing import PytestOptions

    given = {
        key: value
        for key, option in (
            ("seed", "seed"),
            ("runs", "runs"),
            ("out", "save"),
            ("strict", "strict"),
        )
        if (value := config.getoption(f"--demi-{option}")) is not None
    }
    update = config.getoption("--demi-update")
    return PytestOptions(config.rootpath, config.getoption("--demi-profile"), given, update)


def _fail(item: pytest.Item, failed: FailedTest) -> None:
    """Fail a test with a violation's message, keeping the trace's picture for the report."""
    setattr(item, _PICTURE, failed.picture)
    pytest.fail(failed.message, pytrace=False)


# The running test. A fixture cannot provide it, since all examples of `@given` would share one.
_running: list[pytest.Item] = []


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, object]:
    """Remember which test is running."""
    _running.append(item)
    try:
        yield
    finally:
        _running.pop()


def _run_search(request: HuntRequest, invariants: Any, function: Callable[..., object]) -> None:
    """Run the search of a test that is decorated with `@demi.test`."""
    from demi.core.errors import DemiError, InconclusiveError, UsageError
    from demi.testing import PassedTest, error_text, hunt_for

    if not _running:
        raise UsageError("@demi.test works only under pytest", remedy="call demi.fuzz instead")
    item = _running[-1]
    try:
        place = _target_spec(request.target, function, item.config)
        report = hunt_for(request, _options(item.config), invariants, place)
    except DemiError as error:
        if isinstance(error, InconclusiveError):
            item.user_properties.append(_INCONCLUSIVE)
        pytest.fail(error_text(error), pytrace=False)
    item.user_properties[:] = [entry for entry in item.user_properties if entry[0] != SECTION]
    if isinstance(report, PassedTest):  # with Hypothesis, the last example's notes remain
        item.user_properties.extend((SECTION, line) for line in report.notes)
    else:
        _fail(item, report)


def _target_spec(target: object, function: Callable[..., object], config: pytest.Config) -> str:
    """Return a name such as `tests/test_lock.py:TARGET` for a target object of the test's module."""
    names = [name for name, value in function.__globals__.items() if value is target]
    path = Path(inspect.getsourcefile(function) or "")
    root = config.rootpath
    if not names or not path.is_relative_to(root):
        return ""
    return f"{path.relative_to(root)}:{names[0]}"


@pytest.fixture
def demi_world(request: pytest.FixtureRequest) -> Iterator[Callable[..., HandDriven]]:
    """Start a run that the test drives by hand, as in
    `demi_world("raft").take("n1!election#1")`.

    Settings of the target are given as keyword arguments, or as `settings={...}`.
    """
    made: list[HandDriven] = []

    def drive(target: str | Target, *, seed: int = 0, bug: str = "", **named: object) -> HandDriven:
        """Start a run of a target that the test drives by hand."""
        from demi.testing import drive

        several = named.get("settings")
        settings = {**named, **several} if isinstance(several, Mapping) else named
        if settings is not named:
            del settings["settings"]
        made.append(drive(target, _options(request.config), seed, bug, settings))
        return made[-1]

    yield drive
    for world in made:
        world.close()


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Generate one test for each trace that a `demi_traces` mark names."""
    mark = metafunc.definition.get_closest_marker(MARK)
    if mark is None:
        return
    from demi.core.errors import DemiError
    from demi.testing import error_text
    from demi.trace.codec import stem, trace_files

    if not mark.args:
        pytest.fail(f"demi: {MARK} needs a directory of traces", pytrace=False)
    try:
        files = [
            file for place in mark.args for file in trace_files(place, metafunc.config.rootpath)
        ]
    except DemiError as error:
        pytest.fail(error_text(error), pytrace=False)
    if _TRACE not in metafunc.fixturenames:
        metafunc.fixturenames.append(_TRACE)
    metafunc.parametrize(_TRACE, files, ids=[stem(file) for file in files])


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> None:
    """Replay the trace of a test before its own body."""
    mark = pyfuncitem.get_closest_marker(MARK)
    if mark is None:
        return
    from demi.core.errors import DemiError
    from demi.testing import error_text, replay_as_test

    path = Path(str(pyfuncitem.callspec.params[_TRACE]))
    target = mark.kwargs.get("target", "")
    expect = mark.kwargs.get("expect", "passed")
    try:
        failed = replay_as_test(path, _options(pyfuncitem.config), target, expect)
    except DemiError as error:
        pytest.fail(error_text(error), pytrace=False)
    if failed is not None:
        _fail(pyfuncitem, failed)


def pytest_sessionfinish(session: pytest.Session) -> None:
    """End with exit code 5, as `demi fuzz` does, if the only failures are inconclusive searches."""
    terminal = session.config.pluginmanager.get_plugin("terminalreporter")
    if terminal is not None and session.exitstatus == pytest.ExitCode.TESTS_FAILED:
        failed = [*terminal.stats.get("failed", ()), *terminal.stats.get("error", ())]
        properties = [map(tuple, getattr(report, "user_properties", ())) for report in failed]
        if failed and all(_INCONCLUSIVE in entries for entries in properties):
            session.exitstatus = pytest.ExitCode.NO_TESTS_COLLECTED


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Print what happened in each search that found no failure."""
    for report in terminalreporter.stats.get("passed", ()):
        for name, line in getattr(report, "user_properties", ()):
            if name == SECTION:
                terminalreporter.write_line(f"{SECTION}: {report.nodeid}: {line}")


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, Any]:
    """Add the trace's picture, and the example that Hypothesis generated, to a failure's report."""
    outcome = yield
    picture = getattr(item, _PICTURE, "")
    if picture and outcome.excinfo is None and (report := outcome.get_result()).failed:
        drawn = getattr(call.excinfo.value, "__notes__", []) if call.excinfo else []
        report.sections.append((SECTION, "\n".join([*drawn, picture])))
