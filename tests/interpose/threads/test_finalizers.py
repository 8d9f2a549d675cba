"""What garbage does on its way out happens in its node, at the end of a step, and the same in each run."""

from __future__ import annotations

import gc
from pathlib import Path

import pytest

from demi.core.errors import ContractError
from demi.core.events import External, Kind, number
from demi.interpose.framing.base import Lines
from demi.interpose.threads.program import Program
from demi.interpose.threads.world import ThreadsWorld

TALKS = """
import socket, weakref, threading
GOT = []
def serve():
    server = socket.create_server(("", 7))
    while True:
        connection, _ = server.accept()
        threading.Thread(target=hear, args=(connection,)).start()
def hear(connection):
    for line in connection.makefile("rb"):
        GOT.append(line.decode().strip())
        connection.sendall(line)
class Client:
    def __init__(self):
        self.me = self  # only the collector finds it
        self.socket = socket.create_connection(("server", 7))
    def __del__(self):
        self.socket.sendall(b"bye\\n")
        GOT.append(self.socket.recv(9).decode().strip())
        raise ValueError("after the last word")
def idle(): pass
def ask():
    client = Client()
    client.socket.sendall(b"ask\\n")
    client.socket.recv(9)
class Ring: pass
def wait():
    ring = Ring()
    ring.me = ring
    ring.watch = weakref.ref(ring, lambda gone: threading.Event().wait())
    KEPT.append(ring.watch)
KEPT = []
"""


def made(folder: Path) -> ThreadsWorld:
    (folder / "talks.py").write_text(TALKS)
    return ThreadsWorld(
        {
            name: Program(f"{folder / 'talks.py'}:{main}")
            for name, main in (("client", "idle"), ("server", "serve"))
        },
        observe=lambda threads, modules: tuple(modules["talks"].GOT),
        inputs={
            "ask": lambda modules, args: modules["talks"].ask(),
            "wait": lambda modules, args: modules["talks"].wait(),
        },
        decoder=lambda port: Lines(),
    )


def played(world: ThreadsWorld) -> list[tuple[str, tuple[str, ...]]]:
    """(label, log) of each step, the first enabled event each time."""
    world.reset(1)
    world.offer(number((External(Kind.INJECT, ("client",), "ask"),) * 2))
    steps = []
    while enabled := world.enabled():
        label = world.label(enabled[0])
        steps.append((label, tuple(world.take(enabled[0]).log)))
    return steps


def test_a_finalizer_talks_and_waits_as_a_thread_of_its_node(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    world = made(tmp_path)
    steps = played(world)
    assert [label for label, _ in steps].count("bye") == 4  # each goodbye and its echo
    assert world.observe().state(0) == ("bye", "bye")
    assert world.observe().state(1) == ("ask", "bye", "ask", "bye")
    said = "stderr: Exception ignored in Client.__del__: ValueError: after the last word"
    assert [log for _, log in steps if log] == [(said,), (said,)]
    noise = [Ring() for _ in range(5_000)]  # how much was allocated in between decides nothing
    noise.clear()
    assert played(world) == steps
    world.close()
    gc.collect()
    assert capfd.readouterr() == ("", "")


class Ring:
    """Garbage of ours."""

    def __init__(self) -> None:
        self.me = self


def test_what_the_collector_runs_itself_may_not_wait(tmp_path: Path) -> None:
    world = made(tmp_path)
    (event,) = world.offer((External(Kind.INJECT, ("client",), "wait"),))
    with pytest.raises(
        ContractError, match="code called by the garbage collector would wait"
    ) as caught:
        world.take(event)
    assert caught.value.where.startswith("talks.wait.<locals>.<lambda>:")
    world.close()
