"""The end of `life` is a limit of the run: what it cuts off is no deadlock."""

from __future__ import annotations

import asyncio
import importlib
from pathlib import Path
from typing import Any

import pytest

import demi

TICKER = """
import asyncio

async def serve():
    while True:
        await asyncio.sleep(0.1)
"""


async def own() -> None:
    """The program looks around itself: what it may find to do then is not known."""
    while True:
        await asyncio.sleep(0.1)


async def sleeps() -> None:
    """As many examples keep a server alive."""
    while True:
        await asyncio.sleep(3600)


async def nothing() -> None:
    """It waits for requests only."""


def hunt(keeps_alive: Any, answers: bool) -> demi.Hunt:
    """A desk that answers after a second, or never."""

    async def desk(host: Any) -> None:
        host.state = {"asked": 0, "done": 0}

        async def session(reader: Any, writer: Any) -> None:
            while await reader.readline():
                host.state["asked"] += 1
                await (asyncio.sleep(1) if answers else asyncio.Event().wait())
                host.state["done"] += 1
            writer.close()

        await asyncio.start_server(session, "0.0.0.0", 700)
        await keeps_alive()

    target = demi.services(
        "desk", {"desk": desk, "ann": None}, framing={700: demi.Lines()}, life=5, items=(1, 2)
    )

    @target.input("ann")
    async def ask() -> None:
        _, writer = await asyncio.open_connection("desk", 700)
        writer.write(b"hello\n")
        await asyncio.sleep(2)
        writer.close()

    @target.eventually
    def served(view: Any) -> str | None:
        desk = view["desk"]
        return "somebody waits" if desk and desk.done < desk.asked else None

    return demi.fuzz(target, runs=60, minimize=False, strategy="swarm")


@pytest.fixture(scope="module")
def library(tmp_path_factory: pytest.TempPathFactory) -> Any:
    folder: Path = tmp_path_factory.mktemp("lib") / "site-packages"
    folder.mkdir()
    (folder / "demi_test_ticker.py").write_text(TICKER)
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(folder)
        yield importlib.import_module("demi_test_ticker").serve


@pytest.mark.slow
@pytest.mark.parametrize(
    ("keeps_alive", "ticks"), [(own, True), (sleeps, False), (nothing, False), (None, True)]
)
def test_an_answer_that_would_have_come_is_none_that_never_does(
    keeps_alive: Any, ticks: bool, library: Any
) -> None:
    found = hunt(keeps_alive or library, answers=True)
    assert not found
    owed = found.activity.open_obligations.get("served", 0)
    assert (owed > 0) == ticks, "time passes, so some runs end while somebody waits"


@pytest.mark.slow_after(1)
@pytest.mark.parametrize(
    ("keeps_alive", "seen"), [(own, False), (sleeps, True), (nothing, True), (None, True)]
)
def test_an_answer_that_never_comes_is_seen_where_the_system_rests(
    keeps_alive: Any, seen: bool, library: Any
) -> None:
    found = hunt(keeps_alive or library, answers=False)
    assert [one.violation.fingerprint for one in found.violations] == ["served/deadlock"] * seen
    if not seen:
        assert set(found.ends) == {"end of time"}
