"""Files of a threaded program are on a disk of its node, and a crash keeps what its kind says."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

import pytest

from demi.core.errors import TargetError
from demi.core.events import External, Kind
from demi.interpose.threads.program import Program
from demi.interpose.threads.world import ThreadsWorld

TEXT = """
import fcntl, glob, os, pathlib, shutil, tempfile
OUT = []
FOLDER = "/var/lib/shop"
def serve():
    os.makedirs(FOLDER, exist_ok=True)
    OUT.append([(os.path.basename(name), open(name).read()) for name in sorted(glob.glob(FOLDER + "/*"))])
def put(name, text, synced):
    with tempfile.NamedTemporaryFile("w", dir=FOLDER, delete=False) as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        file.write(text)
        file.flush()
        if synced:
            os.fsync(file.fileno())
    os.replace(file.name, os.path.join(FOLDER, name))
    if synced:
        folder = os.open(FOLDER, os.O_RDONLY)
        os.fsync(folder)
        os.close(folder)
def tools():
    with tempfile.TemporaryDirectory() as folder:
        path = pathlib.Path(folder, "a")
        path.write_text("one")
        shutil.copy(path, folder + "/b")
        with open(path, "a+b") as file:
            file.write(b" two")
            file.seek(0)
            OUT.append([file.read(), sorted(os.listdir(folder)), os.path.getsize(path), path.exists()])
    fd, name = tempfile.mkstemp()
    with os.fdopen(fd, "wb") as file: file.write(b"three")
    OUT.append([os.path.exists(folder), pathlib.Path(name).read_bytes()])
"""


@pytest.fixture
def world(tmp_path: Path) -> Any:
    (tmp_path / "keeps.py").write_text(TEXT)
    program = Program(f"{tmp_path / 'keeps.py'}:serve")
    world = ThreadsWorld(
        {"n1": program, "n2": program},
        observe=lambda threads, modules: modules["keeps"].OUT[-1],
        inputs={
            "put": lambda modules, args: modules["keeps"].put(*args),
            "tools": lambda modules, args: modules["keeps"].tools(),
        },
    )
    yield world
    world.close()


def do(world: ThreadsWorld, kind: Kind, label: str = "", args: Any = None) -> None:
    (event,) = world.offer((External(kind, ("n1",), label, args),))
    step = world.take(event)
    assert step.failure is None, step.failure


@pytest.mark.slow_after(1)
@pytest.mark.parametrize(
    ("crash", "left"),
    [("", [["a", "1"], ["b", "2"]]), ("power_loss", [["a", "1"]]), ("torn_write", None)],
)
def test_a_restart_finds_what_the_crash_left(
    crash: str, left: list[list[str]] | None, world: ThreadsWorld
) -> None:
    seen = set()
    for seed in range(20 if left is None else 2):
        world.reset(seed)
        do(world, Kind.INJECT, "put", ["a", "1", True])
        do(world, Kind.INJECT, "put", ["b", "2", False])
        do(world, Kind.INJECT if crash else Kind.CRASH, crash)
        assert not world.alive(0)
        do(world, Kind.RESTART)
        found = [list(one) for one in world.observe().state(0)]
        seen.add(repr(found))
        assert world.observe().state(1) == []
    if left is None:
        assert repr([["a", "1"]]) in seen and repr([["a", "1"], ["b", "2"]]) in seen
        assert repr([["a", "1"], ["b", ""]]) in seen  # the name was written, its content was not
    else:
        assert seen == {repr(left)}
    assert not os.path.exists("/var/lib/shop")


def test_the_standard_library_works_on_it(world: ThreadsWorld) -> None:
    do(world, Kind.INJECT, "tools")
    assert world.observe().state(0) == [False, b"three"]


@pytest.mark.slow
def test_a_crash_of_an_unknown_kind_is_refused(world: ThreadsWorld) -> None:
    with pytest.raises(TargetError, match="no input 'flood'") as caught:
        do(world, Kind.INJECT, "flood")
    assert "power_loss" in caught.value.remedy
