"""Random calls of UDP sockets give the same in `demi/machine/udp.py` and on the loopback device.

All sockets are made by the test, and it sends to their ports and to one that it keeps free.
"""

from __future__ import annotations

import errno
import os
import select
import socket
import time
from typing import Any

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from demi.machine.tcp import MachinePorts
from demi.machine.udp import UdpSocket, find_receiver
from tests.machine.test_tcp_as_linux import ALL_BITS, SETTLES, unused_ports

NEAR = "127.0.0.1", "127.0.0.2"


class Linux:
    """Its sockets, non-blocking."""

    def __init__(self) -> None:
        self.all: list[socket.socket | None] = []
        self.ports = [0, *unused_ports(2)]

    def call(self, word: str, at: int, *args: Any) -> Any:
        if word == "make":
            one = socket.socket(type=socket.SOCK_DGRAM)
            one.setblocking(False)
            self.all.append(one)
            return "made"
        there = self.all[at]
        assert there is not None
        try:
            return self._call(word, there, at, *args)
        except OSError as error:
            return errno.errorcode[error.errno or 0]

    def _call(self, word: str, one: socket.socket, at: int, *args: Any) -> Any:
        if word in ("bind", "connect"):
            return getattr(one, word)((args[0], self.ports[args[1]]))
        if word == "sendto":
            return one.sendto(bytes([at]) * args[2], (args[0], self.ports[args[1]]))
        if word == "send":
            return one.send(bytes([at]) * args[0])
        if word in ("recv", "peek"):
            data, (host, _) = one.recvfrom(args[0], socket.MSG_PEEK if word == "peek" else 0)
            return data, host
        if word == "shutdown":
            return one.shutdown(args[0] - 1)
        if word == "error":
            return one.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        if word == "reuse":
            return one.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if word == "names":
            return one.getsockname()[0], one.getpeername()[0]
        self.all[at] = None
        return one.close()

    def bits(self) -> list[int]:
        """What poll says of each."""
        asked = select.poll()
        for one in self.all:
            if one is not None:
                asked.register(one, ALL_BITS)
        said = dict(asked.poll(0))
        return [said.get(one.fileno(), 0) & ALL_BITS for one in self.all if one is not None]


class Near(UdpSocket):
    """A socket whose datagrams arrive at once."""

    def post(self, data: bytes, address: Any) -> None:
        own = address[0] if self.local[0] == "0.0.0.0" else self.local[0]
        sender = "127.0.0.1" if self.local[0] == "0.0.0.0" else own, self.local[1]
        found = find_receiver(self.ports.datagrams.get(address[1], ()), address, sender)
        if found is not None:
            found.buffer.append((data, sender))
        elif address == self.remote:
            self.error = errno.ECONNREFUSED


class Model:
    """The same calls on one simulated machine."""

    def __init__(self, ports: list[int]) -> None:
        self.machine = MachinePorts((), lambda *message: None)
        self.all: list[Near | None] = []
        self.ports = ports

    def call(self, word: str, at: int, *args: Any) -> Any:
        if word == "make":
            self.all.append(Near(self.machine))
            return "made"
        one = self.all[at]
        assert one is not None
        found = self._call(word, one, at, *args)
        return errno.errorcode[-found] if type(found) is int and found < 0 else found

    def _call(self, word: str, one: Near, at: int, *args: Any) -> Any:
        if word in ("bind", "connect"):
            return getattr(one, word)((args[0], self.ports[args[1]])) or None
        if word == "sendto":
            return one.send(bytes([at]) * args[2], (args[0], self.ports[args[1]]))
        if word == "send":
            return one.send(bytes([at]) * args[0])
        if word in ("recv", "peek"):
            found = one.receive(args[0], word == "peek")
            return found if isinstance(found, int) else (found[0], found[1][0])
        if word == "shutdown":
            return one.shutdown(args[0]) or None
        if word == "error":
            return one.blame()
        if word == "reuse":
            one.reuse = True
            return None
        if word == "names":
            return (one.local[0], one.remote[0]) if one.connected else -errno.ENOTCONN
        self.all[at] = None
        return one.close()

    def bits(self) -> list[int]:
        return [one.bits for one in self.all if one is not None]


WHICH, PORT, SIZE = st.integers(0, 7), st.integers(1, 2), st.integers(1, 9)
CALLS = st.one_of(
    st.tuples(st.sampled_from(("make", "close", "error", "names", "reuse")), WHICH),
    st.tuples(st.sampled_from(("send", "recv", "recv", "peek")), WHICH, SIZE),
    st.tuples(st.just("shutdown"), WHICH, st.integers(1, 3)),
    st.tuples(st.just("bind"), WHICH, st.sampled_from((*NEAR, "0.0.0.0")), PORT),
    st.tuples(st.just("connect"), WHICH, st.sampled_from(NEAR), PORT),
    st.tuples(st.just("sendto"), WHICH, st.sampled_from(NEAR), PORT, SIZE),
)
BOUND = [("make", 0), ("bind", 0, NEAR[0], 1), ("make", 0), ("connect", 1, NEAR[0], 1)]


@pytest.mark.slow
@settings(
    max_examples=int(os.environ.get("EXAMPLES", "150")),
    deadline=None,
    derandomize=True,
    database=None,
    suppress_health_check=list(HealthCheck),
)
@given(st.sampled_from(([], BOUND)), st.lists(CALLS, min_size=1, max_size=25))
def test_random_calls_give_the_same(begin: Any, calls: list[tuple[Any, ...]]) -> None:
    linux = Linux()
    model = Model(linux.ports)
    said: list[str] = []
    try:
        for word, which, *args in [*begin, *calls]:
            at = which
            if word != "make":
                there = [i for i, one in enumerate(model.all) if one is not None]
                if not there:
                    continue
                at = there[which % len(there)]
            one = model.all[at] if word != "make" else None
            if word in ("recv", "peek") and one is not None and one.shut & 1 and not one.buffer:
                continue  # a call that waits ends there, which these do not
            wants, gives = linux.call(word, at, *args), model.call(word, at, *args)
            said.append(f"{word}({at}, {args}): {wants}")
            assert gives == wants, said
            until = time.monotonic() + SETTLES
            while linux.bits() != model.bits() and time.monotonic() < until:
                time.sleep(0.0005)
            assert model.bits() == linux.bits(), said
    finally:
        for one in linux.all:
            if one is not None:
                one.close()


def test_those_that_share_a_port_share_its_senders() -> None:
    """Which of them hears a sender is a matter of a hash, and the same for all that it sends."""
    machine = MachinePorts((), lambda *message: None)
    near: list[UdpSocket] = [Near(machine) for _ in range(2)]
    with socket.socket(type=socket.SOCK_DGRAM) as one, socket.socket(type=socket.SOCK_DGRAM) as two:
        for made in (one, two):
            made.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        one.bind((NEAR[0], 0))
        port = one.getsockname()[1]
        two.bind(one.getsockname())
        real = [_heard_by(one, two, port) for _ in range(20)]
    for sock in near:
        sock.shares = True
        assert sock.bind((NEAR[0], port)) == 0
    ours = [
        find_receiver(near, (NEAR[0], port), (NEAR[0], 50_000 + sender)) for sender in range(20)
    ]
    assert {*real} == {0, 1}
    assert {near.index(found) for found in ours if found is not None} == {0, 1}


def _heard_by(one: socket.socket, two: socket.socket, port: int) -> int:
    """Which of two hears all that a new socket sends."""
    with socket.socket(type=socket.SOCK_DGRAM) as sender:
        for _ in range(3):
            sender.sendto(b"x", (NEAR[0], port))
    found = [at for at, sock in enumerate((one, two)) if select.select([sock], [], [], 0)[0]]
    assert len(found) == 1
    for _ in range(3):
        (one, two)[found[0]].recv(1)
    return found[0]
