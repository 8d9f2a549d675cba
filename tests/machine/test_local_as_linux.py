"""Random calls of pipes and Unix sockets give the same in `demi/machine` and on this Linux.

Results, errors and what poll says of every end are compared after each call.  SEEDS=5000 tries more.
"""

from __future__ import annotations

import errno
import fcntl
import os
import random
import select
import socket
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from demi.machine.pipes import Pipe, PipeEnd
from demi.machine.unix import DATAGRAM, PACKETS, STREAM, UnixSocket

SEEDS = int(os.environ.get("SEEDS", "150"))
BITS = select.POLLIN | select.POLLOUT | select.POLLERR | select.POLLHUP | select.POLLRDHUP
FIONREAD = 0x541B
SIZES = 1, 5, 700, 3_000, 4_096, 5_000, 30_000, 60_000, 90_000
ANY_FIRST = {"ENOTCONN", "EPIPE", "EMSGSIZE"}  # versions of Linux look for these in another order
CALLS = [
    "make",
    "bind",
    "listen",
    "connect",
    "connect",
    "accept",
    "send",
    "send",
    "send",
    "recv",
    "recv",
    "recv",
    "peek",
    "send_to",
    "shut",
    "close",
    "error",
    "peer",
    "pair",
]


def bits_of(numbers: list[int]) -> list[int]:
    asked = select.poll()
    for number in numbers:
        asked.register(number, BITS)
    found = dict(asked.poll(0))
    return [found.get(number, 0) for number in numbers]


class LinuxSockets:
    """Names are files in a folder."""

    def __init__(self, folder: Path, kind: int) -> None:
        self.folder, self.kind = folder, kind
        self.all: list[socket.socket] = []
        self.bound: list[socket.socket] = []

    def keep(self, *made: socket.socket) -> str:
        for one in made:
            one.setblocking(False)
            self.all.append(one)
        return "made"

    def call(self, word: str, at: int, size: int, name: str) -> Any:
        if word == "make":
            return self.keep(socket.socket(socket.AF_UNIX, self.kind))
        if word == "pair":
            return self.keep(*socket.socketpair(socket.AF_UNIX, self.kind))
        one, path = self.all[at], str(self.folder / name)
        calls: dict[str, Callable[[], Any]] = {
            "bind": lambda: (one.bind(path), self.bound.append(one))[1],
            "listen": lambda: one.listen(9),
            "connect": lambda: one.connect(path),
            "accept": lambda: self.keep(one.accept()[0]),
            "send": lambda: one.send(bytes(size)),
            "send_to": lambda: one.sendto(bytes(size), path),
            "recv": lambda: len(one.recv(size)),
            "peek": lambda: len(one.recv(size, socket.MSG_PEEK)),
            "shut": lambda: one.shutdown(size % 3),
            "error": lambda: one.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR),
            "peer": lambda: Path(one.getpeername()).name,
            "close": lambda: self.close(at),
        }
        try:
            return calls[word]()
        except OSError as error:
            return errno.errorcode[error.errno or 0].replace("ENOENT", "ECONNREFUSED")

    def close(self, at: int) -> None:
        one = self.all.pop(at)
        if one in self.bound:  # so that the name is free again, as in the model
            Path(one.getsockname()).unlink()
        one.close()

    def bits(self) -> list[int]:
        return bits_of([one.fileno() for one in self.all])


class OurSockets:
    def __init__(self, kind: int) -> None:
        self.kind = kind
        self.names: dict[str, UnixSocket] = {}
        self.all: list[UnixSocket] = []

    def call(self, word: str, at: int, size: int, name: str) -> Any:
        found = self._call(word, at, size, name)
        if isinstance(found, UnixSocket):
            self.all.append(found)
            return "made"
        if isinstance(found, bytes):
            return len(found)
        if type(found) is int and found < 0:
            return errno.errorcode[-found]
        return found if word in ("send", "send_to", "error", "peer") else None

    def _call(self, word: str, at: int, size: int, name: str) -> Any:
        if word in ("make", "pair"):
            one = UnixSocket(self.names, self.kind)
            if word == "pair":
                self.all.append(UnixSocket(self.names, self.kind))
                self.all[-1].pairs(one)
            return one
        one = self.all[at]
        calls: dict[str, Callable[[], Any]] = {
            "bind": lambda: one.bind(name),
            "listen": one.listen,
            "connect": lambda: one.connect(name),
            "accept": one.accept,
            "send": lambda: one.send(bytes(size)),
            "send_to": lambda: one.send(bytes(size), name),
            "recv": lambda: one.recv(size),
            "peek": lambda: one.recv(size, True),
            "shut": lambda: one.shutdown(size % 3 + 1),
            "error": one.blame,
            "peer": lambda: one.remote if one.connected else -errno.ENOTCONN,
            "close": lambda: self.all.pop(at).close(),
        }
        return calls[word]()

    def bits(self) -> list[int]:
        return [one.bits & BITS for one in self.all]


@pytest.mark.slow_after(1)
@pytest.mark.parametrize("kind", [STREAM, DATAGRAM, PACKETS])
def test_unix_sockets(kind: int, tmp_path: Path) -> None:
    for seed in range(SEEDS):
        draw = random.Random(seed)
        folder = tmp_path / str(seed)
        folder.mkdir()
        linux, ours = LinuxSockets(folder, kind), OurSockets(kind)
        done = []
        begin = [["pair"], ["make", "make", "bind", "listen", "connect", "accept"], ["make"]][
            seed % 3
        ]
        for count, word in enumerate([*begin, *draw.choices(CALLS, k=25)]):
            first = count < len(begin)
            if not (first or linux.all):
                break
            at = int(word == "connect") if first else draw.randrange(len(linux.all))
            call = word, at, draw.choice(SIZES), "a" if first else draw.choice("ab")
            real = linux.call(*call), linux.bits()
            done.append((call, real))
            found = ours.call(*call)
            if {found, real[0]} <= ANY_FIRST:
                found = real[0]
            assert (found, ours.bits()) == real, f"seed {seed}: {done}"
        for one in linux.all:
            one.close()


class LinuxPipe:
    """Its ends: the one to read first."""

    def __init__(self) -> None:
        self.ends = [*os.pipe2(os.O_NONBLOCK)]

    def call(self, word: str, size: int) -> int:
        try:
            if word == "write":
                return os.write(self.ends[1], bytes(size))
            if word == "read":
                return len(os.read(self.ends[0], size))
            return int.from_bytes(fcntl.ioctl(self.ends[0], FIONREAD, bytes(4)), "little")
        except OSError as error:
            return -(error.errno or 0)

    def close(self, at: int) -> None:
        os.close(self.ends.pop(at))

    def bits(self) -> list[int]:
        return bits_of(self.ends)


class OurPipe:
    def __init__(self) -> None:
        self.pipe = Pipe()
        self.ends = [PipeEnd(self.pipe, reads=at == 0, writes=at == 1) for at in (0, 1)]

    def call(self, word: str, size: int) -> int:
        if word == "write":
            return self.ends[1].send(bytes(size))
        found = self.ends[0].recv(size) if word == "read" else self.pipe.size
        return len(found) if isinstance(found, bytes) else found

    def close(self, at: int) -> None:
        self.ends.pop(at).close()

    def bits(self) -> list[int]:
        return [one.bits for one in self.ends]


def test_pipes() -> None:
    for seed in range(SEEDS):
        draw = random.Random(seed)
        linux, ours = LinuxPipe(), OurPipe()
        done = []
        for _ in range(40):
            call = draw.choice(["write", "write", "read", "size"]), draw.choice(SIZES)
            real = linux.call(*call), linux.bits()
            done.append((call, real))
            assert (ours.call(*call), ours.bits()) == real, f"seed {seed}: {done}"
        at = seed % 2
        linux.close(at)
        ours.close(at)
        assert ours.bits() == linux.bits(), f"seed {seed}: {done}"
        linux.close(0)
