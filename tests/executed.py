"""`pytest -p tests.executed` records the modules whose functions each test executes, for `--since`.

The option has to come before any that imports demi. Child processes count if they inherit the environment,
unless they start inside a confined run. What a shared fixture executes counts for each test that uses it.
"""

from __future__ import annotations

import atexit
import builtins
import os
import sysconfig
import tempfile
from collections import defaultdict
from collections.abc import Generator
from contextlib import suppress
from importlib.machinery import SourceFileLoader
from pathlib import Path
from typing import Any

import pytest

from . import module_records, probes

ROOT = Path.cwd()
MODULES = sorted(
    file.relative_to(ROOT).as_posix()
    for top in ("demi", "targets")
    for file in (ROOT / top).rglob("*.py")
)
START_HOOK = (
    f"import os, _frozen_importlib_external as loaders; file = {probes.__file__!r};"
    f" {probes.VARIABLE!r} in os.environ and os.access(file, os.R_OK)"
    " and exec(loaders.SourceFileLoader('', file).get_code(''), {'__name__': '__start__'})\n"
)
"""The line of a .pth file that installs the probes in child processes."""


def prepare_children() -> None:
    """Compile the changed modules once for all processes, and have Python load them."""
    for module in MODULES:
        file = ROOT / "demi" / module.removeprefix("demi/")
        with suppress(SyntaxError):  # Importing the module reports it.
            probes.load_code(SourceFileLoader("", str(file)), ROOT, may_write=True)
    hook = Path(sysconfig.get_path("purelib"), "demi-test-probes.pth")
    draft = hook.with_suffix(f".{os.getpid()}")
    draft.write_text(START_HOOK, "utf-8")
    draft.replace(hook)


def start_probes() -> None:
    """Give this process and its children a file of marks of their own."""
    descriptor, path = tempfile.mkstemp(prefix="test-probes-")
    os.ftruncate(descriptor, probes.SIZE)
    os.close(descriptor)
    owner = os.getpid()
    atexit.register(lambda: os.getpid() == owner and os.unlink(path))
    if not os.environ.get(probes.VARIABLE, "").startswith(f"{ROOT}\n"):  # else a worker of xdist
        prepare_children()
        probes.install(ROOT, path)
    probes.map_marks(path)
    os.environ[probes.VARIABLE] = f"{ROOT}\n{path}"


class ModuleRecorder:
    """Reads the marks where tests run, and stores them where they are reported."""

    def __init__(self) -> None:
        self.slots = {module: probes.find_slot(module) for module in MODULES}
        self.of_test: set[str] = set()
        self.of_fixture: defaultdict[str, set[str]] = defaultdict(set)
        self.records: dict[str, bytes | None] = {}

    def take_marks(self) -> set[str]:
        """Return the modules that were executed since the last call, and add them to the test's."""
        marks = getattr(builtins, probes.MARKS)
        modules = {module for module, slot in self.slots.items() if marks[slot]}
        for module in modules:
            marks[self.slots[module]] = 0
        self.of_test |= modules
        return modules

    def pytest_runtest_logstart(self) -> None:
        self.take_marks()
        self.of_test = set()

    @pytest.hookimpl(wrapper=True)
    def pytest_fixture_setup(self, fixturedef: pytest.FixtureDef[Any]) -> Generator[None, Any, Any]:
        if fixturedef.scope == "function":
            return (yield)
        self.take_marks()
        try:
            return (yield)
        finally:
            self.of_fixture[fixturedef.argname] |= self.take_marks()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, item: pytest.Function) -> Generator[None, Any, Any]:
        report = yield
        if report.when == "teardown":
            self.take_marks()
            shared = [self.of_fixture[name] for name in item.fixturenames]
            report.modules = module_records.pack(self.of_test.union(*shared))
        return report

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if module_records.is_over_budget(
            report
        ):  # It has not run, so its record is as good as before.
            return
        if not report.passed:  # It has not shown what it executes, so it runs again next time.
            self.records[report.nodeid] = None
        elif report.when == "teardown":
            self.records.setdefault(report.nodeid, report.modules)

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if not hasattr(session.config, "workerinput"):
            module_records.write(ROOT, self.records)


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(ModuleRecorder())


start_probes()
