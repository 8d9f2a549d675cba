"""Copies of programs that were started: the same runs as without them, and nothing that is left."""

from __future__ import annotations

import os
import select
import signal
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from demi.core.events import External, Kind
from demi.interpose.processes.fork_server import Copies
from demi.interpose.processes.program import Server
from demi.interpose.processes.world import ProcessWorld

SERVER = """
import asyncio, os, random, signal, time, uuid

async def answer(reader, writer):
    asked = await reader.readline()
    print(asked, time.time(), random.random(), uuid.uuid4(), flush=True)
    with open("kept", "ab") as file:
        file.write(asked)
    writer.write(b"%d\\n" % os.path.getsize("kept"))
    writer.close()

async def main():
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, print)
    import colorsys  # in a loop that has descriptors
    server = await asyncio.start_server(answer, "", 700)
    print(BEGAN, os.getpid(), os.fstat(0).st_ino, hash("x"), random.random(), uuid.uuid4(), flush=True)
    await server.serve_forever()

BEGAN = time.time()
asyncio.run(main())
"""
CLIENT = """
import os, random, socket, time, uuid
began = time.time(), os.getpid(), os.getppid(), hash("x"), random.random(), uuid.uuid4()
with socket.create_connection(("{n1}", 700)) as server:
    server.sendall(b"hello\\n")
    print(*began, time.time(), uuid.uuid4(), server.recv(9))
"""
SOMETHING = External(Kind.INJECT, ("c1",), "ask")


def world_of(programs: Path) -> ProcessWorld:
    return ProcessWorld(
        {"n1": Server([sys.executable, "server.py"], files={"server.py": SERVER}), "c1": Server()},
        inputs={
            "ask": lambda args: [sys.executable, "-S", "-c", CLIENT],
            "add": lambda args: "./counter add {n1} 700",
        },
        beside=programs,
    )


def runs(programs: Path) -> list[object]:
    """All that can be seen in some runs with a crash."""
    world, seen = world_of(programs), []
    given = [
        SOMETHING, External(Kind.INJECT, ("c1",), "add"), SOMETHING, External(Kind.CRASH, ("n1",)),
        External(Kind.RESTART, ("n1",)), SOMETHING,
    ]  # fmt: skip
    try:
        for seed in (0, 1, 32, 33):
            seen.append((world.reset(seed).log, world.now, world.digest()))
            for nth, external in enumerate(given, 1):
                world.offer([replace(external, nth=nth)])
                while events := [one for one in world.enabled() if one[0] != Kind.TIMER]:
                    step = world.take(events[0])
                    seen.append((step.log, step.sent, step.armed, world.now, world.digest()))
        return [*seen, world.kernel.traps]
    finally:
        world.close()


def test_runs_with_copies_are_those_without(
    programs: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    started, start = [], Copies.start

    def count(copies: Copies, *given: object) -> object:
        started.append(given[1])
        return start(copies, *given)

    monkeypatch.setattr(Copies, "start", count)
    with_them = runs(programs)
    assert len(started) >= 8
    monkeypatch.setattr(Copies, "find", lambda *given: None)
    assert with_them == runs(programs)


ENDED = """
import sys
from pathlib import Path
sys.path.insert(0, sys.argv[1])
from test_copies import world_of
world = world_of(Path(sys.argv[2]))
for seed in range(2):
    world.reset(seed)
print(*world.kernel.copies.tids, flush=True)
input()
"""


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGINT])
def test_no_copy_outlives_demi(programs: Path, number: int) -> None:
    command = [sys.executable, "-c", ENDED, str(Path(__file__).parent), str(programs)]
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
    ) as process:
        assert process.stdout is not None
        copies = [os.pidfd_open(int(one)) for one in process.stdout.readline().split()]
        assert copies
        process.send_signal(number)
        for one in copies:
            assert select.select([one], [], [], 20)[0], "a copy outlives its supervisor"
            os.close(one)


def test_a_world_that_is_closed_or_forgotten_has_no_copies(programs: Path) -> None:
    for closes in (True, False):
        world = world_of(programs)
        world.reset(0)
        copies = [os.pidfd_open(one) for one in world.kernel.copies.tids]
        assert copies
        if closes:
            world.close()
        else:
            world.kernel.copies._finalizer()
        for one in copies:
            assert select.select([one], [], [], 0)[0]
            os.close(one)
        world.close()


@pytest.mark.skipif(os.getuid() != 0, reason="only root may make mounts")
def test_copies_keep_nothing_that_their_node_wrote() -> None:
    writes = "import socket; open('/tmp/large', 'w').write('x' * 9999); input()"
    world = ProcessWorld({"n1": Server([sys.executable, "-c", writes])})
    try:
        left = []
        for seed in range(2):
            world.reset(seed)
            assert world._place is not None
            for tid in world.kernel.copies.tids:
                layers = Path(f"/proc/{tid}/root{world._place.seen_as}/layers")
                left.append([one.name for one in layers.rglob("large")])
        assert ["large"] in left[: len(left) // 2]
        assert not any(left[len(left) // 2 :])
    finally:
        world.close()


@pytest.mark.skipif(os.getuid() != 0, reason="only root may become somebody else")
def test_programs_that_give_up_root_begin_anew() -> None:
    gives_up = "import os, time; os.setuid(65534); print(os.getcwd(), time.time()); input()"
    world = ProcessWorld({"n1": Server([sys.executable, "-u", "-c", gives_up])})
    try:
        assert world.reset(0).log == world.reset(1).log
    finally:
        world.close()


def test_copies_end_with_the_seeds_that_they_are_for(programs: Path) -> None:
    world = world_of(programs)
    try:
        world.reset(0)
        copies = [os.pidfd_open(one) for one in world.kernel.copies.tids]
        world.reset(1)
        assert copies
        assert not any(select.select([one], [], [], 0)[0] for one in copies)
        world.reset(32)
        assert all(select.select([one], [], [], 0)[0] for one in copies)
        for one in copies:
            os.close(one)
    finally:
        world.close()
