"""`datetime` reads the clock of the node that runs and stays the type that it is, in every kind of world."""

from __future__ import annotations

import datetime
import importlib
import os
import pickle
import time
from pathlib import Path
from typing import Any

import pytest

from demi.core.errors import ContractError
from demi.interpose.asyncio.host import Host, Service
from demi.interpose.asyncio.world import AsyncioWorld
from demi.interpose.python import process_setup
from demi.interpose.threads.program import Program
from demi.interpose.threads.world import ThreadsWorld

TYPE, REAL = datetime.datetime, vars(datetime.datetime)["now"]
START = "2023-11-14T22:13:20"
TEXT = """
import datetime, pickle
from datetime import datetime as moment
OUT = []
class Own(moment): pass
def main():
    now = moment.now()
    assert type(now) is datetime.datetime and type(Own.now()) is Own
    assert moment.fromtimestamp(now.timestamp()) == now == moment.strptime(str(now), "%Y-%m-%d %H:%M:%S")
    OUT.append([now.isoformat(), moment.now(datetime.UTC).isoformat(), moment.utcnow().isoformat(),
                moment.today().isoformat(), datetime.date.today().isoformat(), pickle.dumps(now)])
"""
SAID = [
    START,
    START + "+00:00",
    START,
    START,
    "2023-11-14",
    pickle.dumps(TYPE.fromisoformat(START)),
]


@pytest.fixture(autouse=True)
def _elsewhere(monkeypatch: pytest.MonkeyPatch) -> Any:
    """On a machine that is not in UTC."""
    monkeypatch.setenv("TZ", "XYZ-7")
    time.tzset()
    yield
    monkeypatch.undo()
    time.tzset()


def test_in_a_threaded_program(tmp_path: Path) -> None:
    (tmp_path / "dates.py").write_text(TEXT)
    world = ThreadsWorld(
        {"n1": Program(f"{tmp_path / 'dates.py'}:main")},
        observe=lambda threads, modules: list(modules["dates"].OUT),
    )
    assert world.observe().state(0) == [SAID]
    world.close()


def test_in_a_service() -> None:
    async def main(host: Host) -> None:
        space: dict[str, Any] = {}
        exec(TEXT, space)
        space["main"]()
        host.state = space["OUT"]

    world = AsyncioWorld({"a": Service(main)})
    assert world.observe().state(0) == [SAID]
    world.close()


def test_the_real_clock_comes_back() -> None:
    process_setup.open_for_runs()
    process_setup.open_for_runs()
    assert vars(TYPE)["now"] is not REAL
    assert abs(TYPE.now().timestamp() - time.time()) < 60  # no node runs
    assert time.tzname[0] == "UTC"
    process_setup.close_for_runs()
    assert vars(TYPE)["now"] is not REAL
    process_setup.close_for_runs()
    assert vars(TYPE)["now"] is REAL and datetime.datetime is TYPE
    assert (os.environ["TZ"], time.tzname[0]) == ("XYZ-7", "XYZ")


def test_a_method_that_was_taken_from_the_type_before_is_named(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    text = "import datetime\nasync def stamp(host, clock=datetime.datetime.now): pass\n"
    (tmp_path / "stamping_service.py").write_text(text)
    monkeypatch.syspath_prepend(tmp_path)
    stamp = importlib.import_module("stamping_service").stamp
    with pytest.raises(ContractError, match="a default of stamp refers to a real clock"):
        AsyncioWorld({"a": Service(stamp)})
