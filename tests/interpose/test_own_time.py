"""A watchdog counts computing and blocking, but not the wait for a processor."""

from types import SimpleNamespace

import pytest

from demi.interpose.asyncio.watchdog import Watchdog
from demi.interpose.python import own_time
from demi.interpose.threads.watchdog import TICK_SECONDS, WallBudget

CASES = [(1.0, 0, True), (0.3, 0, True), (0.0, 1, True), (0.01, 0, False)]
pytestmark = pytest.mark.parametrize(
    ("share", "blocks", "is_stopped"), CASES, ids=["loops", "shares", "blocks", "starves"]
)


@pytest.fixture(autouse=True)
def usage(monkeypatch, share, blocks):
    counts = SimpleNamespace(ru_utime=0.0, ru_stime=0.0, ru_nvcsw=1)

    def advance(who):
        counts.ru_utime += share * TICK_SECONDS
        counts.ru_nvcsw += blocks
        return counts

    monkeypatch.setattr(own_time, "getrusage", advance)


def test_a_step_of_a_thread(is_stopped):
    budget = WallBudget(10 * TICK_SECONDS)
    assert any(budget.tick(None) for _ in range(20)) == is_stopped


def test_a_run_of_asyncio(is_stopped):
    late = []
    watchdog = Watchdog(1000, 10 * TICK_SECONDS, late.append)
    for watchdog.ticks in range(1, 21):
        watchdog.alarm(TICK_SECONDS, None)
    assert bool(late) == is_stopped
