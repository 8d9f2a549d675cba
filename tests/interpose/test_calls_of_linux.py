"""Calls of sockets and pipes in programs with threads and in processes give what they give on Linux."""

from __future__ import annotations

import ast
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from needs import require

from demi.interpose.processes.programs.program import Server
from demi.interpose.processes.world import ProcessWorld
from demi.interpose.threads.program import Program
from demi.interpose.threads.world import ThreadsWorld

PROGRAM = """
import os, select, socket, sys, threading

SEEN = []

def drains():
    reader, writer = os.pipe()
    os.set_blocking(reader, False)
    os.write(writer, b"wake up")
    try:
        while True:
            SEEN.append(os.read(reader, 4))
    except BlockingIOError:
        SEEN.append((os.get_blocking(reader), os.get_blocking(writer)))

def waits_for_all():
    one, other = socket.socketpair()
    rest = threading.Thread(target=lambda: [one.sendall(b"ab"), one.sendall(b"cd"), one.close()])
    rest.start()
    SEEN.append(other.recv(4, socket.MSG_WAITALL))
    SEEN.append(other.recv(4, socket.MSG_WAITALL))

def whole_messages():
    one, other = socket.socketpair(socket.AF_UNIX, socket.SOCK_DGRAM)
    one.send(b"ab")
    one.send(b"cd")
    SEEN.extend((other.recv(9), other.recv(1)))

def once():
    one, other = socket.socketpair()
    asked = select.epoll()
    asked.register(other, select.EPOLLIN | select.EPOLLONESHOT)
    one.send(b"x")
    SEEN.extend(len(asked.poll(0)) for _ in range(2))
    asked.modify(other, select.EPOLLIN | select.EPOLLONESHOT)
    SEEN.append(len(asked.poll(0)))

def one_peer():
    made = [socket.socket(type=socket.SOCK_DGRAM) for _ in range(3)]
    one, peer, stranger = made
    for box in made:
        box.bind(("127.0.0.1", 0))
        box.settimeout(5)
    one.connect(peer.getsockname())
    stranger.sendto(b"me", one.getsockname())
    peer.sendto(b"hello", one.getsockname())
    SEEN.append(one.recv(9))

def two_addresses():
    first = socket.create_server(("127.0.0.1", 0))
    port = first.getsockname()[1]
    second = socket.create_server(("127.0.0.2", port))
    for address in ("127.0.0.2", "127.0.0.3"):
        with socket.socket() as client:
            SEEN.append(client.connect_ex((address, port)))
    second.settimeout(5)
    SEEN.append(second.accept()[1][0])

def nobody():
    with socket.socket(type=socket.SOCK_DGRAM) as free:
        free.bind(("127.0.0.1", 0))
        address = free.getsockname()
    one = socket.socket(type=socket.SOCK_DGRAM)
    one.connect(address)
    one.settimeout(5)
    one.send(b"x")
    try:
        one.recv(1)
    except OSError as error:
        SEEN.append(error.errno)

def unread():
    listener = socket.create_server(("127.0.0.1", 0))
    one, size = socket.create_connection(listener.getsockname()), 20_000_000
    other, _ = listener.accept()
    writer = threading.Thread(target=lambda: [one.sendall(bytes(size)), one.close()])
    writer.start()
    writer.join(0.5)
    SEEN.append(writer.is_alive())
    while data := other.recv(1 << 20):
        size -= len(data)
    writer.join()
    SEEN.append(size)

if __name__ == "__main__":
    globals()[sys.argv[1]]()
    print("seen", SEEN, flush=True)
"""


def by_threads(file: Path, name: str) -> Any:
    world = ThreadsWorld(
        {"n1": Program(f"{file}:{name}")}, observe=lambda threads, modules: modules["calls"].SEEN[:]
    )
    try:
        while world.enabled():
            world.take(world.enabled()[0])
        return world.observe().state(0)
    finally:
        world.close()


def by_processes(file: Path, name: str) -> Any:
    require("ptrace")
    world = ProcessWorld({"n1": Server([sys.executable, "-S", str(file), name], ends=True)})
    try:
        world.reset(0)
        while world.enabled():
            world.take(world.enabled()[0])
        return ast.literal_eval(world.outputs[0].lines[-1].partition("seen ")[2])
    finally:
        world.close()


@pytest.mark.slow_after(3)
@pytest.mark.parametrize("run", [by_threads, by_processes])
@pytest.mark.parametrize(
    ("name", "wanted"),
    [
        ("drains", [b"wake", b" up", (False, True)]),
        ("waits_for_all", [b"abcd", b""]),
        ("whole_messages", [b"ab", b"c"]),
        ("once", [1, 0, 1]),
        ("one_peer", [b"hello"]),
        ("two_addresses", [0, 111, "127.0.0.1"]),
        ("nobody", [111]),
        ("unread", [True, 0]),
    ],
)
def test_a_call_gives_what_it_gives_on_linux(
    tmp_path: Path, run: Callable[[Path, str], Any], name: str, wanted: list[Any]
) -> None:
    if run is by_processes and name == "whole_messages":
        pytest.skip("a pair of datagram sockets is a stream in processes")
    file = tmp_path / "calls.py"
    file.write_text(PROGRAM)
    real: dict[str, Any] = {"__name__": "calls"}
    exec(PROGRAM, real)
    real[name]()
    assert real["SEEN"] == wanted
    assert run(file, name) == wanted
