"""Crash and restart with unsynced writes lose exactly what the disk mode says."""

from __future__ import annotations

import contextlib
import fcntl
import glob
import os
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from aio_programs import do, ext
from hypothesis import given, settings
from hypothesis import strategies as st

from demi.core.events import External, Kind
from demi.interpose.asyncio.host import Host, Service
from demi.interpose.asyncio.world import AsyncioWorld
from demi.machine.disk import Disk
from demi.machine.durability import PowerLoss

NAMES = ("/a", "/b")
OPS = st.lists(
    st.one_of(
        st.tuples(
            st.just("write"), st.sampled_from(NAMES), st.integers(0, 6), st.binary(max_size=4)
        ),
        st.tuples(st.just("cut"), st.sampled_from(NAMES), st.integers(0, 6), st.just(b"")),
        st.tuples(st.just("sync"), st.sampled_from(NAMES), st.just(0), st.just(b"")),
    ),
    max_size=12,
)


def applied(old: bytes, op: str, at: int, data: bytes) -> bytes:
    """A second, naive account of a write or cut."""
    if op == "cut":
        return (old + bytes(at))[:at]
    if at > len(old):
        old += bytes(at - len(old))
    return old[:at] + data + old[at + len(data) :]


@pytest.mark.slow
@given(OPS, st.sampled_from(["process", "power", "torn"]), st.randoms(use_true_random=False))
def test_a_crash_keeps_what_its_mode_says(ops: list[Any], mode: str, rng: Any) -> None:
    disk = Disk()
    now: dict[str, bytes] = {}
    synced: dict[str, bytes] = {}
    for op, name, at, data in ops:
        file = disk.files.get(name) or disk.create(name)
        now.setdefault(name, b"")
        if op == "sync":
            disk.sync(file)
            synced = {one: b"" for one in now if not now[one]} | synced | {name: now[name]}
        else:
            file.write(at, data) if op == "write" else file.cut(at)
            now[name] = applied(now[name], op, at, data)
    losses = {"process": None, "power": PowerLoss(), "torn": PowerLoss(rng.randrange)}
    disk.crash(losses[mode], rng.randrange)
    left = {name: bytes(file.data) for name, file in disk.files.items()}
    if mode == "process":
        assert left == now
    elif mode == "power":
        assert left == synced
    else:
        assert set(synced) <= set(left) <= set(now)
        for name, data in left.items():
            # The file has one sector. It has the old or the new size, and the old or the new data.
            old, new = synced.get(name, b""), now[name]
            assert data in (new, new[: len(old)], applied(old, "cut", len(new), b""))


async def reader(host: Host) -> None:
    """What its directory holds when it starts."""
    os.makedirs("/data", exist_ok=True)
    host.state = {name: Path("/data", name).read_bytes() for name in os.listdir("/data")}


def use(host: Host, args: Any) -> None:
    """System calls, as a program makes them."""
    for op, name, other, at, text in args:
        path, data = f"/data/{name}", text.encode("latin-1")
        there = os.path.exists(path)
        if op == "append":
            with open(path, "ab") as file:
                file.write(data)
        elif op == "write":
            with open(path, "r+b" if there else "w+b") as file:
                file.seek(at)
                file.write(data)
        elif op == "sync directory":
            directory = os.open("/data", os.O_RDONLY)
            os.fsync(directory)
            os.close(directory)
        elif there:
            if op == "sync":
                with open(path, "r+b") as file:
                    os.fsync(file.fileno())
            elif op == "cut":
                os.truncate(path, at)
            elif op == "rename":
                os.replace(path, f"/data/{other}")
            else:
                os.remove(path)


def survives(ops: list[Any]) -> dict[str, bytes]:
    """What a node should find after a crash, by a second account of the same calls."""
    files: dict[str, bytes] = {}
    for op, name, other, at, text in ops:
        old = files.get(name, b"")
        if op in ("append", "write"):
            files[name] = applied(old, "write", len(old) if op == "append" else at, text.encode())
        elif name not in files:
            continue
        elif op == "cut":
            files[name] = applied(old, "cut", at, b"")
        elif op == "rename":
            files[other] = files.pop(name)
        elif op == "remove":
            del files[name]
    return files


@pytest.fixture(scope="module")
def reading() -> Iterator[AsyncioWorld]:
    made = AsyncioWorld({"k": Service(reader)}, inputs={"use": use})
    yield made
    made.close()


CALLS = st.lists(
    st.tuples(
        st.sampled_from(
            ["append", "append", "write", "cut", "sync", "sync directory", "rename", "remove"]
        ),
        st.sampled_from("ab"),
        st.sampled_from("ab"),
        st.integers(0, 5),
        st.text("xyz", min_size=1, max_size=3),
    ),
    max_size=10,
)


@pytest.mark.slow
@settings(deadline=None, derandomize=True, database=None, max_examples=150)
@given(ops=CALLS)
def test_a_node_finds_again_what_its_crash_leaves(reading: AsyncioWorld, ops: list[Any]) -> None:
    world = reading
    world.reset(1)
    do(world, ext(Kind.INJECT, "k", label="use", args=[list(op) for op in ops]))
    assert world.observe().state(0) == {}
    do(world, ext(Kind.CRASH, "k"))
    do(world, ext(Kind.RESTART, "k"))
    assert world.observe().state(0) == survives(ops)


async def keeper(host: Host) -> None:
    """Counts its starts in a file, and writes a second one without fsync."""
    starts = 0
    if os.path.exists("/data/starts"):
        starts = int(Path("/data/starts").read_text())
    os.makedirs("/data", exist_ok=True)
    with open("/data/starts.tmp", "w") as file:
        file.write(str(starts + 1))
        file.flush()
        os.fsync(file.fileno())
    os.replace("/data/starts.tmp", "/data/starts")
    directory = os.open("/data", os.O_RDONLY)
    os.fsync(directory)
    os.close(directory)
    with open("/data/notes", "ab") as notes:
        notes.write(b"x")
    host.state = (starts, sorted(os.listdir("/data")), Path("/data/notes").read_bytes())


@pytest.fixture
def world() -> Iterator[AsyncioWorld]:
    made = AsyncioWorld({"k": Service(keeper)})
    yield made
    made.close()


@pytest.mark.parametrize(
    ("crash", "notes"),
    [(ext(Kind.CRASH, "k"), b"xx"), (ext(Kind.INJECT, "k", label="power_loss"), b"x")],
)
def test_a_service_finds_its_synced_files_again(
    world: AsyncioWorld, crash: External, notes: bytes
) -> None:
    world.reset(1)
    assert world.observe().state(0) == (0, ["notes", "starts"], b"x")
    do(world, crash)
    assert world.observe().state(0) is None
    do(world, ext(Kind.RESTART, "k"))
    assert world.observe().state(0) == (1, ["notes", "starts"], notes)
    assert not os.path.exists("/data")


def test_a_crash_runs_no_clean_up() -> None:
    ran = []

    async def careful(host: Host) -> None:
        try:
            await host.loop.create_future()
        finally:
            ran.append(host.name)

    world = AsyncioWorld({"k": Service(careful)})
    try:
        do(world, ext(Kind.CRASH, "k"))
        assert ran == []
    finally:
        world.close()


def test_directories_are_walked_as_on_a_real_disk() -> None:
    async def walker(host: Host) -> None:
        os.makedirs("/data/deep/er")
        Path("/data/deep/er/one.txt").write_text("1")
        Path("/data/two.txt").write_text("2")
        with contextlib.suppress(OSError):
            os.rmdir("/data/deep")
        host.state = (
            [(at, sorted(inside), names) for at, inside, names in os.walk("/data")],
            sorted(glob.glob("/data/**/*.txt", recursive=True)),
            sorted(str(path) for path in Path("/data").rglob("*.txt")),
            sorted(entry.name for entry in os.scandir("/data") if entry.is_file()),
        )

    world = AsyncioWorld({"k": Service(walker)})
    try:
        both = ["/data/deep/er/one.txt", "/data/two.txt"]
        assert world.observe().state(0) == (
            [
                ("/data", ["deep"], ["two.txt"]),
                ("/data/deep", ["er"], []),
                ("/data/deep/er", [], ["one.txt"]),
            ],
            both,
            both,
            ["two.txt"],
        )
    finally:
        world.close()


def test_descriptors_of_files_can_be_locked_doubled_and_read_anywhere() -> None:
    async def main(host: Host) -> None:
        fd = os.open("/var/log/one", os.O_RDWR | os.O_CREAT)
        fcntl.flock(fd, fcntl.LOCK_EX)
        os.write(fd, b"0123456789")
        os.pwrite(fd, b"ab", 3)
        os.write(os.dup(fd), b"!")
        with open("/var/log/one", "rb") as file:
            host.state = (os.pread(fd, 4, 2), file.read(), file.mode)

    world = AsyncioWorld({"a": Service(main)})
    try:
        assert world.observe().state(0) == (b"2ab5", b"012ab56789!", "rb")
    finally:
        world.close()


def test_temporary_files_are_on_the_disk_of_the_node_and_go_with_their_block() -> None:
    async def uses(host: Host) -> None:
        with tempfile.NamedTemporaryFile("w") as file, tempfile.TemporaryDirectory() as folder:
            file.write("x")
            file.flush()
            host.state = (file.name, Path(file.name).read_text(), os.path.isdir(folder))
        host.state = (*host.state, os.path.exists(file.name), os.path.exists(folder))

    world = AsyncioWorld({"n": Service(uses, lambda state: state)})
    try:
        seen = []
        for _ in range(2):
            world.reset(1)
            seen.append(world.observe().state(0))
        assert seen[0] == seen[1]
        assert seen[0][0].startswith("/tmp/tmp")
        assert seen[0][1:] == ("x", True, False, False)
    finally:
        world.close()
