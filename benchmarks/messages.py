"""What a message and a new connection cost, in each way of intercepting that has sockets.

    python benchmarks/messages.py

Three nodes pass a line around a ring, over TCP or UDP; or a client connects, closes and connects again.  CPU
time of demi and of the programs together.  The file uses the public interface alone, so that a released demi
runs it, too: `beside.py SOURCE --only message --only connection`.
"""

from __future__ import annotations

import asyncio
import socket
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

PORT = 7000
NODES = "n0", "n1", "n2"
MESSAGES, CONNECTIONS = 1000, 100  # of one measurement


# ---- the programs; as processes they are this file, with the name of one and of its node


def following(name: str) -> tuple[str, int]:
    return NODES[(NODES.index(name) + 1) % len(NODES)], PORT


def connected(name: str) -> socket.socket:
    while True:
        try:
            return socket.create_connection(following(name))
        except OSError:  # it has not started yet
            time.sleep(0.1)


def streams(name: str) -> None:
    server = socket.create_server(("0.0.0.0", PORT))
    out, (inn, _) = connected(name), server.accept()
    if name == NODES[0]:
        out.sendall(b"x\n")
    while data := inn.recv(64):
        out.sendall(data)


def datagrams(name: str) -> None:
    own = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    own.bind(("0.0.0.0", PORT))
    to = socket.gethostbyname(following(name)[0]), PORT
    if name == NODES[-1]:
        own.sendto(b"x", to)
    while True:
        own.sendto(own.recv(64), to)


def connections(name: str) -> None:
    if name == NODES[0]:
        time.sleep(0.1)  # until it is measured
        for _ in range(CONNECTIONS):
            with connected(name) as made:
                made.sendall(b"x\n")
                made.recv(64)
    server = socket.create_server(("0.0.0.0", PORT))
    while True:
        with server.accept()[0] as taken:
            taken.recv(64)


async def connections_of_asyncio(host: Any) -> None:
    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readline()
        writer.close()

    if host.name != NODES[0]:
        await asyncio.start_server(serve, "0.0.0.0", PORT)
        return
    await asyncio.sleep(0.1)
    for _ in range(CONNECTIONS):
        reader, writer = await asyncio.open_connection(*following(host.name))
        writer.write(b"x\n")
        await reader.read()
        writer.close()


# ---- measuring


def world_of(way: str, program: str) -> Any:
    import demi

    if way == "asyncio":
        return demi.AsyncioWorld(dict.fromkeys(NODES, demi.Service(connections_of_asyncio)))
    if way == "threads":
        return demi.ThreadsWorld(dict.fromkeys(NODES, demi.Program(f"{__file__}:{program}")))
    files = {"messages.py": Path(__file__).read_text("utf-8")}
    command = [sys.executable, "-S", "messages.py", program]
    return demi.ProcessWorld({name: demi.Server([*command, name], files=files) for name in NODES})


def used() -> float:
    """CPU seconds of this process and of those that it has started."""
    import psutil

    others = 0
    for child in psutil.Process().children(recursive=True):
        others += int(Path(f"/proc/{child.pid}/schedstat").read_text("ascii").split()[0])
    return time.process_time() + others / 1e9


def cost(way: str, program: str) -> float:
    """CPU seconds of one message, or of one connection with its message."""
    world = world_of(way, program)
    clock = used if way == "processes" else time.process_time

    def take(most: int) -> int:
        for done in range(most):
            if not (events := world.enabled()):
                return done
            step = world.take(events[0])
            assert step.failure is None, step.failure
        return most

    try:
        world.reset(1)
        if program == "connections":
            began = clock()
            assert take(20 * CONNECTIONS) >= 2 * CONNECTIONS
            return (clock() - began) / CONNECTIONS
        take(100)  # the ring is closed
        began = clock()
        assert take(MESSAGES) == MESSAGES
        return (clock() - began) / MESSAGES
    finally:
        world.close()


PIECES: dict[str, Callable[[], float]] = {
    f"{way}: {what}": partial(cost, way, program)
    for way in ("asyncio", "threads", "processes")
    for program, what in {
        "streams": "a message over a stream",
        "datagrams": "a message as a datagram",
        "connections": "a new connection",
    }.items()
    if way != "asyncio" or program == "connections"  # its rings are in asyncio_programs.py
}

if __name__ == "__main__":
    if len(sys.argv) > 1:
        globals()[sys.argv[1]](sys.argv[2])
    else:
        for name, measure in PIECES.items():
            print(f"{name:40}{min(measure() for _ in range(5)) * 1e6:8.1f} us")
