"""What threaded programs and processes hear of a peer that is gone, and of addresses: as on Linux."""

from __future__ import annotations

import errno
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from needs import require

from demi.core.events import Event, External, Kind
from demi.interpose.processes.programs.program import Server
from demi.interpose.processes.world import ProcessWorld
from demi.interpose.threads.program import Program
from demi.interpose.threads.world import ThreadsWorld
from demi.machine.tcp import MachinePorts, TcpSocket

PEERS = """
import os, socket, struct, sys, time

PAUSE = float(sys.argv[1]) if __name__ == "__main__" else 1

def serve(how, address="", port=7070):
    with socket.create_server((address, int(port))) as listener:
        while True:
            peer, _ = listener.accept()
            kept = [peer]
            while how == "patient":
                kept.append(listener.accept())
            if how != "unread":
                peer.recv(100)
            if how == "half":
                peer.sendall(b"half")
                listener.accept()
            if how == "unread":
                time.sleep(PAUSE)
            peer.close()

def ask(how, server, port=7070):
    said = []
    for attempt in range(2 if how == "again" else 1):
        peer = socket.socket() if not attempt else peer
        try:
            if how == "patient":
                time_ = struct.pack("ll", int(PAUSE), int(PAUSE % 1 * 1e6))
                peer.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, time_)
            peer.connect((server, int(port)))
            peer.sendall(b"hello")
            if how == "writes":
                for _ in range(5):
                    time.sleep(PAUSE)
                    peer.sendall(b"more")
                    said.append("sent")
            while data := peer.recv(100):
                said.append(data.decode())
            said.append("end")
        except OSError as error:
            said.append(type(error).__name__)
    print(*said, flush=True)
    socket.create_server(("127.0.0.1", 0)).accept()

def alone():
    said, (reader, writer), (one, other) = [], os.pipe(), socket.socketpair()
    os.close(reader)
    other.close()
    for write in (lambda: os.write(writer, b"x"), lambda: one.send(b"x"), lambda: one.recv(1)):
        try:
            said.append(str(write()))
        except OSError as error:
            said.append(type(error).__name__)
    print(*said, flush=True)
    socket.create_server(("127.0.0.1", 0)).accept()

def rises(reuse, port=7070):
    taken = 0
    while True:
        listener = socket.socket()
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, int(reuse))
        try:
            listener.bind(("", int(port)))
            break
        except OSError:
            taken += 1
            time.sleep(25)
    listener.listen()
    print("taken", taken, flush=True)
    peer, _ = listener.accept()
    peer.recv(100)
    peer.sendall(b"half")
    listener.accept()

if __name__ == "__main__":
    {"serve": serve, "ask": ask, "alone": alone, "rises": rises}[sys.argv[2]](*sys.argv[3:])
"""


@pytest.fixture
def peers(tmp_path: Path) -> Path:
    file = tmp_path / "peers.py"
    file.write_text(PEERS)
    return file


def threads(file: Path, *commands: list[str]) -> ThreadsWorld:
    """Each command is what a node runs."""
    made = {}
    for at, words in enumerate(commands):
        part = file.with_name(f"peers{at}.py")
        part.write_text(f"{PEERS}\ndef main():\n    {words[0]}(*{words[1:]!r})\n")
        made[f"n{at}"] = Program(f"{part}:main")
    return ThreadsWorld(made)


def processes(file: Path, *commands: list[str]) -> ProcessWorld:
    require("ptrace")
    start = [sys.executable, "-S", str(file), "1"]
    return ProcessWorld({f"n{at}": Server([*start, *one]) for at, one in enumerate(commands)})


@pytest.fixture(params=[threads, processes])
def make(request: Any) -> Iterator[Callable[..., Any]]:
    worlds = []

    def build(*args: Any) -> Any:
        worlds.append(request.param(*args))
        return worlds[-1]

    yield build
    for world in worlds:
        world.close()


def named(world: Any, event: Event) -> str:
    return f"{world.names[event[2]]}>{world.names[event[1]]}:{world.label(event)}"


def play(world: Any, most: int = 60) -> tuple[list[str], list[str]]:
    """Take the first event again and again; (names of messages, what was printed)."""
    names, said = [], []
    while (enabled := world.enabled()) and most:
        most -= 1
        if enabled[0][0] == Kind.DELIVER:
            names.append(named(world, enabled[0]))
        said += [str(line).rpartition(": ")[2] for line in world.take(enabled[0]).log]
    return names, said


HEARD = {
    "writes": "sent BrokenPipeError",
    "reads": "end",
    "unread": "ConnectionResetError",
    "patient": "BlockingIOError",
    "again": "ConnectionRefusedError ConnectionRefusedError",
}


@pytest.mark.slow_after(2)
@pytest.mark.parametrize("how", HEARD)
def test_a_peer_that_is_gone_is_heard_of_as_on_linux(
    how: str, peers: Path, make: Callable[..., Any]
) -> None:
    world = make(peers, ["serve", how], ["ask", how, "n0", *(["1"] if how == "again" else [])])
    world.reset(0)
    assert play(world)[1] == [HEARD[how]]


@pytest.mark.parametrize("how", HEARD)
def test_linux_says_the_same(how: str, peers: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = str(free.getsockname()[1])
    start = [sys.executable, "-S", str(peers), "0.2"]
    server = subprocess.Popen([*start, "serve", how, "127.0.0.1", port]) if how != "again" else None
    try:
        for _ in range(100 if server else 0):  # until it listens
            with socket.socket() as one:
                if one.connect_ex(("127.0.0.1", int(port))) == 0:
                    break
            time.sleep(0.1)
        client = subprocess.Popen(
            [*start, "ask", how, "127.0.0.1", port], stdout=subprocess.PIPE, text=True
        )
        assert client.stdout is not None
        try:
            assert client.stdout.readline().strip() == HEARD[how]
        finally:
            client.kill()
            client.communicate()
    finally:
        if server is not None:
            server.kill()
            server.wait()


INSIDE = "BrokenPipeError BrokenPipeError b''"


def test_a_pipe_and_a_pair_say_at_once_that_nobody_reads(
    peers: Path, make: Callable[..., Any]
) -> None:
    world = make(peers, ["serve", "reads"], ["alone"])
    step = world.reset(0)
    assert [str(line).removeprefix("stdout: ") for line in step.log] == [INSIDE]
    command = [sys.executable, "-S", str(peers), "1", "alone"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as real:
        assert real.stdout is not None
        said = real.stdout.readline().strip()
        real.kill()
    assert said == INSIDE  # on Linux


@pytest.mark.slow
def test_a_killed_program_ends_its_connections_and_a_machine_without_power_says_nothing(
    peers: Path, make: Callable[..., Any]
) -> None:
    world = make(peers, ["serve", "half"], ["ask", "half", "n0"])
    crash, power_loss = External(Kind.CRASH, ("n0",)), External(Kind.INJECT, ("n0",), "power_loss")
    for fault, names, said in ((crash, ["n0>n1:fin"], ["half end"]), (power_loss, [], [])):
        world.reset(0)
        assert len(play(world, 4)[0]) == 4  # connect, accepted, the question, the answer
        world.take(world.offer([fault])[0])
        assert play(world) == (names, said), fault


@pytest.mark.slow
@pytest.mark.parametrize("reuse", ["0", "1"])
def test_the_port_of_a_killed_server_is_taken_for_a_minute(
    reuse: str, peers: Path, make: Callable[..., Any]
) -> None:
    world = make(peers, ["rises", reuse], ["ask", "half", "n0"])
    power_loss = External(Kind.INJECT, ("n0",), "power_loss")
    for fault, taken in (
        (External(Kind.CRASH, ("n0",)), 0 if reuse == "1" else 3),
        (power_loss, 0),
    ):
        world.reset(0)
        play(world, 4)
        world.take(world.offer([fault])[0])
        play(world)
        step = world.take(world.offer([External(Kind.RESTART, ("n0",))])[0])
        said = [str(line).rpartition(": ")[2] for line in step.log] + play(world)[1]
        assert said == [f"taken {taken}"]


@pytest.mark.parametrize("reuse", [0, 1])
def test_linux_keeps_it_taken(reuse: int, peers: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    command = [sys.executable, "-S", str(peers), "1", "rises", str(reuse), str(port)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:
        assert server.stdout is not None and server.stdout.readline() == "taken 0\n"
        with socket.create_connection(("127.0.0.1", port)) as client:
            client.sendall(b"hello")
            assert client.recv(4) == b"half"
            server.kill()
            assert client.recv(4) == b""
    with socket.socket() as other:
        other.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, reuse)
        if reuse:
            other.bind(("", port))
        else:
            with pytest.raises(OSError, match="in use"):
                other.bind(("", port))


def test_what_was_sent_to_a_machine_without_power_is_sent_again_when_it_is_back(
    peers: Path, make: Callable[..., Any]
) -> None:
    world = make(peers, ["serve", "reads"], ["ask", "reads", "n0"])
    world.reset(0)
    assert named(world, world.enabled()[0]) == "n1>n0:connect"
    world.take(world.offer([External(Kind.INJECT, ("n0",), "power_loss")])[0])
    assert play(world, 1) == (["n1>n0:connect"], [])
    # Nobody answers. Only a process would give up, after two minutes.
    assert all(event[0] == Kind.TIMER for event in world.enabled())
    world.take(world.offer([External(Kind.RESTART, ("n0",))])[0])
    names, said = play(world)
    assert (names[:2], said) == (["n1>n0:connect", "n0>n1:accepted"], ["end"])


def test_who_listens_at_127_0_0_1_is_reached_by_its_own_node_only(
    peers: Path, make: Callable[..., Any]
) -> None:
    world = make(peers, ["serve", "reads", "127.0.0.1"], ["ask", "reads", "n0"])
    world.reset(0)
    names, said = play(world)
    assert names == ["n1>n0:connect", "n0>n1:refused"]
    why = "n0 listens on 127.0.0.1:7070, which other nodes cannot reach"
    assert said == [why, "ConnectionRefusedError"]


OWN, LOCAL, ALL = "10.0.0.1", "127.0.0.1", "0.0.0.0"


@pytest.mark.parametrize(
    ("first", "second", "free"),
    [
        (OWN, LOCAL, True),
        (LOCAL, OWN, True),
        (OWN, OWN, False),
        (ALL, LOCAL, False),
        (LOCAL, ALL, False),
        (LOCAL, "127.0.0.2", True),
        (LOCAL, LOCAL, False),
    ],
)
def test_a_port_is_taken_at_an_address(first: str, second: str, free: bool) -> None:
    machine = MachinePorts((OWN,), lambda *message: None)
    one, other = TcpSocket(machine), TcpSocket(machine)
    assert (one.bind((first, 80)), one.listen()) == (0, 0)
    assert other.bind((second, 80)) == (0 if free else -errno.EADDRINUSE)
    if free:
        other.listen()
        assert [machine.listener((at, 80)) for at in (first, second)] == [one, other]
        one.close()
        assert [machine.listener((at, 80)) for at in (first, second)] == [None, other]


LATER = """
import socket, time

def main():
    time.sleep(1)
    client = socket.socket()
    client.setblocking(False)
    print("connect", client.connect_ex(("n1", 7070)))
    time.sleep(99)

def idle():
    time.sleep(99)
"""


def test_who_does_not_wait_for_a_connection_hears_of_it_later(tmp_path: Path) -> None:
    (tmp_path / "later.py").write_text(LATER)
    program = f"{tmp_path / 'later.py'}"
    world = ThreadsWorld({"n0": Program(f"{program}:main"), "n1": Program(f"{program}:idle")})
    try:
        world.reset(0)
        (crash,) = world.offer([External(Kind.CRASH, ("n1",))])
        world.take(crash)
        assert f"connect {errno.EINPROGRESS}" in " ".join(play(world)[1])
    finally:
        world.close()
