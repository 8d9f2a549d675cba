"""What holds for all tests: properties are tried on the same examples every time.

A default run must say the same twice, on a busy machine too; `--hypothesis-profile search` draws new
examples, and twice as many, for a longer look, as `make everything` does.  Ctrl-C and hanging up work in
what they start, even where the tests run in the background of a shell or under nohup, which ignore them.

Worlds that a test leaves open are closed after it: an open world keeps the collector of garbage switched
off, so each test would be slower than the last.

The collector looks only at what the present test has made.  All that was there before is frozen, and stays
so when a world or the viewer is closed: else the next collections look through all that every test module
and library holds, a second each time.
"""

import gc
import os
import signal
from collections.abc import Generator
from pathlib import Path
from typing import Any

import changes
import costs
import needs
import psutil
import pytest
import rotation
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers

from demi.cli.main import YOUNG_OBJECTS
from demi.confinement import scope
from demi.core.world import World
from demi.interpose.python.process_setup import SilentFinalizers
from demi.scheduler.execute import Subject

for number in (signal.SIGINT, signal.SIGHUP):
    if signal.getsignal(number) is signal.SIG_IGN:
        signal.signal(number, lambda *_: None)  # ignored here, but children get the default

settings.register_profile(
    "same",
    max_examples=50,
    deadline=None,
    derandomize=True,
    database=None,
    suppress_health_check=[HealthCheck.too_slow],  # it measures wall time
)
settings.register_profile("search", deadline=None)
settings.load_profile("same")
# Hypothesis would also draw the constants of all loaded modules, and has no setting against that.
# The examples would then depend on the tests before them, and each worker would first parse all of demi.
providers.is_local_module_file = lambda path: False

# Bytes until all is looked through after all; the modules of a controller take 40 MB.
GROWTH = 100 * 2**20
unfreeze, gc.unfreeze = gc.unfreeze, lambda: None
gc.set_threshold(YOUNG_OBJECTS)
used = [0]  # bytes, when that was done last


def pytest_addoption(pluginmanager: pytest.PytestPluginManager) -> None:
    for plugin in (needs, costs, rotation, changes):
        pluginmanager.register(plugin)


@pytest.hookimpl(wrapper=True)  # before the plugin `needs` reads the markers
def pytest_collection_modifyitems(items: list[pytest.Item]) -> Generator[None]:
    """Every test of the process runtime needs to trace processes. Mark those of the confinement, too."""
    folder = Path(__file__).parent / "interpose" / "processes"
    for item in items:
        if item.path.is_relative_to(folder):
            item.add_marker(pytest.mark.needs("ptrace"))
        if item.path.parent.name == "confinement":
            item.add_marker("confinement")
    return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, Any, Any]:
    """Modules are no garbage: looking for some among them took a sixth of collecting the tests."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.enable()


@pytest.hookimpl(wrapper=True)
def pytest_pyfunc_call() -> Generator[None, Any, Any]:
    """Close the worlds that a test has made itself and left open."""
    worlds: list[World] = []
    make = Subject.__post_init__

    def remember(subject: Subject) -> None:
        make(subject)
        worlds.append(subject.world)

    Subject.__post_init__ = remember  # type: ignore[method-assign]
    try:
        return (yield)
    finally:
        Subject.__post_init__ = make  # type: ignore[method-assign]
        for world in worlds:
            world.close()


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_setup() -> Generator[None, Any, Any]:
    """What was there before a test is no garbage of its programs."""
    if (now := psutil.Process().memory_info().rss) > used[0] + GROWTH:
        unfreeze()
        used[0] = now
    with SilentFinalizers():  # Programs under test are stopped with their sessions and files open.
        gc.collect()
    gc.freeze()
    return (yield)


@pytest.fixture(autouse=True)
def worker_stays_free() -> Generator[None]:
    """Fail the test that declares its worker to be a command's own process.

    The next target would confine that worker for good, and the tests after it would fail or hang.
    """
    worker = os.getpid()
    yield
    was_owned, scope._process.is_owned = scope._process.is_owned, False
    if os.getpid() != worker:
        os._exit(1)  # Only a new worker is free again; xdist starts one, and names this test.
    assert not was_owned, "this test has called own_process() in pytest's own process"


@pytest.fixture
def only_required_checkpoints(monkeypatch: pytest.MonkeyPatch) -> None:
    """Leave out the checkpoints that are placed by real time, for a test that counts restores."""
    for name in ("INTERVAL_SECONDS", "BRANCH_SECONDS"):
        monkeypatch.setattr(f"demi.interpose.processes.checkpoints.branching.{name}", float("inf"))
