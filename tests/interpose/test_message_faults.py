"""What a network does to bytes and datagrams, and a program must expect, however its calls come in."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from needs import require

import demi
from demi.core.events import Event, External, Kind
from demi.interpose.asyncio.host import Service
from demi.interpose.asyncio.world import AsyncioWorld
from demi.interpose.processes.programs.program import Server
from demi.interpose.processes.world import ProcessWorld
from demi.interpose.threads.program import Program
from demi.interpose.threads.world import ThreadsWorld

PROGRAM = """
import socket, sys

def reads():
    with socket.create_server(("", 7070)) as listener:
        peer, _ = listener.accept()
        while data := peer.recv(100):
            print("read", data.decode(), flush=True)

def writes(server):
    with socket.create_connection((server, 7070)) as peer:
        peer.sendall(b"0123456789")
        peer.recv(1)

def measures():
    with socket.create_server(("", 7070)) as listener:
        peer, _ = listener.accept()
        while data := peer.recv(100_000):
            print("read", len(data), flush=True)

def writes_much(server):
    with socket.create_connection((server, 7070)) as peer:
        peer.sendall(bytes(1000))
        peer.sendall(bytes(5000))
        peer.recv(1)

def hears():
    with socket.socket(type=socket.SOCK_DGRAM) as box:
        box.bind(("", 7070))
        while True:
            print("read", box.recv(100).decode(), flush=True)

def tells(server):
    with socket.socket(type=socket.SOCK_DGRAM) as box:
        for word in (b"a", b"b", b"c"):
            box.sendto(word, (server, 7070))
        box.recv(1)
"""


async def reads(host: Any) -> None:
    async def handle(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while data := await reader.read(100):
            print("read", data.decode())

    await asyncio.start_server(handle, "0.0.0.0", 7070)


async def writes(host: Any) -> None:
    reader, writer = await asyncio.open_connection("n0", 7070)
    writer.write(b"0123456789")
    await reader.read(1)


async def measures(host: Any) -> None:
    async def handle(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while data := await reader.read(100_000):
            print("read", len(data))

    await asyncio.start_server(handle, "0.0.0.0", 7070)


async def writes_much(host: Any) -> None:
    reader, writer = await asyncio.open_connection("n0", 7070)
    writer.write(bytes(1000))
    writer.write(bytes(5000))
    await reader.read(1)


async def hears(host: Any) -> None:
    class Prints(asyncio.DatagramProtocol):
        def datagram_received(self, data: bytes, addr: Any) -> None:
            print("read", data.decode())

    await asyncio.get_running_loop().create_datagram_endpoint(Prints, ("0.0.0.0", 7070))


async def tells(host: Any) -> None:
    box, _ = await asyncio.get_running_loop().create_datagram_endpoint(
        asyncio.DatagramProtocol, ("0.0.0.0", 0)
    )
    for word in (b"a", b"b", b"c"):
        box.sendto(word, ("n0", 7070))


def services(folder: Path, one: str, other: str) -> AsyncioWorld:
    return AsyncioWorld({"n0": Service(globals()[one]), "n1": Service(globals()[other])})


def threads(folder: Path, one: str, other: str) -> ThreadsWorld:
    made = {}
    for name, call in (("n0", f"{one}()"), ("n1", f"{other}('n0')")):
        file = folder / f"program_{name}.py"
        file.write_text(f"{PROGRAM}\ndef main():\n    {call}\n")
        made[name] = Program(f"{file}:main")
    return ThreadsWorld(made)


def processes(folder: Path, one: str, other: str) -> ProcessWorld:
    require("ptrace")
    made = {}
    for name, call in (("n0", f"{one}()"), ("n1", f"{other}('n0')")):
        file = folder / f"process_{name}.py"
        file.write_text(f"{PROGRAM}\n{call}\n")
        made[name] = Server([sys.executable, "-S", str(file)])
    return ProcessWorld(made)


@pytest.fixture(params=[services, threads, processes])
def make(request: Any, tmp_path: Path) -> Iterator[Callable[..., Any]]:
    worlds = []

    def build(one: str, other: str) -> Any:
        worlds.append(request.param(tmp_path, one, other))
        return worlds[-1]

    yield build
    for world in worlds:
        world.close()


def read(
    world: Any, faults: list[External], choose: Callable[[Any], Event], seed: int = 0
) -> list[str]:
    """What the first node reads, where each fault happens as soon as it can."""
    world.reset(seed)
    pending, said = world.offer(faults), []
    for _ in range(40):
        now = [event for event in pending if world.allowed(event)]
        events = [event for event in world.enabled() if event not in pending]
        if not now and not events:
            break
        step = world.take(now[0] if now else choose(events))
        pending = [event for event in pending if event not in now[:1]]
        said += [str(line).rpartition("read ")[2] for line in step.log if "read " in str(line)]
    assert not pending
    return said


@pytest.mark.slow_after(1)
def test_a_stream_has_no_boundaries(make: Any) -> None:
    world = make("reads", "writes")
    assert read(world, [], min) == ["0123456789"]
    assert read(world, [demi.pieces("n1", "n0")], min) == ["01234", "56789"]
    assert read(world, [demi.pieces("n1", "n0")] * 2, min) == ["01234", "56", "789"]


@pytest.mark.slow_after(1)
def test_in_every_second_run_the_first_packet_of_a_long_message_is_read_alone(make: Any) -> None:
    world = make("measures", "writes_much")
    assert read(world, [], min) == ["1000", "1448", "3552"]
    assert read(world, [], min, seed=1) == ["1000", "5000"]


@pytest.mark.slow_after(1)
def test_datagrams_are_lost_doubled_and_overtaken(make: Any) -> None:
    def last(events: Any) -> Event:
        return max(event for event in events if event[0] == Kind.DELIVER)

    world = make("hears", "tells")
    assert read(world, [], min) == ["a", "b", "c"]
    assert read(world, [], last) == ["c", "b", "a"]
    assert read(world, [demi.drop("n1", "n0")], min) == ["b", "c"]
    assert read(world, [demi.duplicate("n1", "n0")], min) == ["a", "b", "c", "a"]
