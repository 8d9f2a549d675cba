"""A module that is imported inside a function does not make the first run differ from the others."""

from __future__ import annotations

import importlib
import random
from pathlib import Path

import pytest

from demi.interpose.asyncio.host import Service
from demi.interpose.asyncio.world import AsyncioWorld
from demi.interpose.threads.program import Program
from demi.interpose.threads.world import ThreadsWorld

DRAWS = "import random\nrandom.random()\n"
SERVICE = """
import random
async def main(host):
    import draws_a
    try:
        from nowhere import nothing
    except ImportError:
        host.state = random.random()
"""
PROGRAM = """
import random
SAW = []
def main():
    from draws_b import random
    SAW.append(random.random())
    print("this is", object())
"""


def test_a_service_draws_the_same_in_the_first_run(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.syspath_prepend(tmp_path)
    (tmp_path / "draws_a.py").write_text(DRAWS)
    (tmp_path / "late_service.py").write_text(SERVICE)
    world = AsyncioWorld({"a": Service(importlib.import_module("late_service").main)})
    try:
        world.reset(1)
        first = world.observe().state(0)
        world.reset(1)
        assert world.observe().state(0) == first != 0
    finally:
        world.close()


def test_a_library_that_another_one_imports_late_draws_nothing_from_the_host(tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(tmp_path)
    (tmp_path / "draws_c.py").write_text(DRAWS + "random.Random()\nimport os\nos.urandom(8)\n")

    async def main(host):
        importlib.import_module("draws_c")  # which demi cannot import in advance
        host.state = random.random()

    world = AsyncioWorld({"a": Service(main)})
    try:
        world.reset(1)
        first = world.observe().state(0)
        world.reset(1)
        assert world.observe().state(0) == first != 0
    finally:
        world.close()


def test_a_thread_draws_and_prints_the_same_in_the_first_run(tmp_path: Path) -> None:
    (tmp_path / "draws_b.py").write_text(DRAWS)
    (tmp_path / "late_program.py").write_text(PROGRAM)
    world = ThreadsWorld(
        {"a": Program(f"{tmp_path / 'late_program.py'}:main", path=(str(tmp_path),))},
        observe=lambda threads, modules: tuple(modules["late_program"].SAW),
    )
    try:
        seen = []
        for _ in range(2):
            step = world.reset(1)
            seen.append((world.observe().state(0), step.log))
        assert seen[0] == seen[1]
        assert seen[0][1] == ("stdout: this is <object object at 0x...>",)
    finally:
        world.close()
