"""A pytest plug-in that waits after collection, and then runs the one test that demi has chosen."""

from __future__ import annotations

from collections.abc import Generator
from typing import Any

import demi_holds
import pytest
from _pytest.runner import runtestprotocol

_endings: list[tuple[str, BaseException | None, str]] = []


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
    elif report.skipped:
        reason = report.longrepr[-1] if isinstance(report.longrepr, tuple) else "expected to fail"
        _endings.append(("skipped", None, reason.removeprefix("Skipped: ")))


@pytest.hookimpl(tryfirst=True)
def pytest_runtestloop(session: pytest.Session) -> None:
    """Run the chosen test. If there is none to choose, let pytest say why."""
    options = session.config.option
    is_broken = session.testsfailed and not options.continue_on_collection_errors
    if is_broken or options.collectonly or not session.items:
        return
    item = session.items[demi_holds.wait_for_test([item.nodeid for item in session.items])]
    try:
        item.ihook.pytest_runtest_protocol(item=item, nextitem=None)
    except BaseException as error:
        _endings.append(("failed", error, ""))
    demi_holds.report(*min(_endings, key=lambda ending: ending[0], default=("passed", None, "")))
