"""The confinement itself: what a confined child can and cannot do to servers and files of the test."""

from __future__ import annotations

import contextlib
import ctypes
import errno
import json
import mmap
import os
import select
import signal
import socket
import sqlite3
import subprocess
import sys
import tempfile
import time
import traceback
from pathlib import Path

import pytest

from demi.confinement import decisions, landlock, seccomp
from demi.confinement.blocked import BlockedConnection
from demi.confinement.channel import call_outside
from demi.confinement.child import current_enforcement, fork_confined
from demi.confinement.policy import Policy
from demi.confinement.syscalls import syscall

from .blocked_connections import collect_blocked
from .conftest import needs_confinement, snapshot

pytestmark = needs_confinement


def confined(function, **policy):
    """Return what a function returns in a confined child; it must be JSON."""
    reader, writer = os.pipe()
    ended = fork_confined(Policy(**policy))
    if ended is None:
        try:
            os.write(writer, json.dumps([function()]).encode())
        except BaseException:
            os.write(writer, json.dumps(traceback.format_exc()).encode())
        os._exit(0)
    os.close(writer)
    with open(reader) as file:
        answer = json.load(file)
    assert isinstance(answer, list), answer
    return answer[0]


def fails(action, *arguments) -> bool:
    try:
        action(*arguments)
    except OSError, sqlite3.Error:
        return True
    return False


def was_reached(server: socket.socket) -> bool:
    return bool(select.select([server], [], [], 0)[0])


@pytest.fixture(params=["current", "abi 1", "abi 3", "unsupervised"])
def kernel(request, monkeypatch):
    """Use only what an older kernel has."""
    if request.param.startswith("abi"):
        version = min(int(request.param[-1]), landlock.abi_version())
        monkeypatch.setattr(landlock, "abi_version", lambda: version)
    if request.param == "unsupervised":
        monkeypatch.setattr(seccomp, "can_supervise", lambda: False)
    return request.param


@pytest.fixture(params=["tcp", "udp", "unix", "unix datagram", "abstract"])
def server(request):
    family = socket.AF_INET if request.param in ("tcp", "udp") else socket.AF_UNIX
    is_datagram = request.param in ("udp", "unix datagram")
    kind = socket.SOCK_DGRAM if is_datagram else socket.SOCK_STREAM
    with socket.socket(family, kind) as made, tempfile.TemporaryDirectory() as folder:
        path = "\0" * (request.param == "abstract") + f"{folder}/socket"
        made.bind(("127.0.0.1", 0) if family == socket.AF_INET else path)
        if not is_datagram:
            made.listen()
        yield made


def send_in_every_way(family, kind, address) -> list[bool]:
    def connect():
        client = socket.socket(family, kind)
        client.connect(address)
        client.send(b"x")

    flags = socket.MSG_FASTOPEN if (family, kind) == (socket.AF_INET, socket.SOCK_STREAM) else 0
    return [
        fails(connect),
        fails(lambda: socket.socket(family, kind).sendto(b"x", flags, address)),
        fails(lambda: socket.socket(family, kind).sendmsg([b"x"], [], flags, address)),
    ]


def test_nothing_reaches_a_server_outside(server, kernel):
    target = server.family, server.type, server.getsockname()
    assert confined(lambda: send_in_every_way(*target)) == [True] * 3
    assert not was_reached(server)
    confined(lambda: send_in_every_way(*target), restrict_connections=False)
    assert was_reached(server)


def test_a_listed_endpoint_is_reached(server):
    address = server.getsockname()
    endpoint = "@" + address[1:].decode() if isinstance(address, bytes) else address
    target = server.family, server.type, address
    assert confined(lambda: send_in_every_way(*target), endpoints=[endpoint])[0] is False
    assert was_reached(server)


def test_endpoints_without_a_supervisor_are_reported_as_not_enforced(monkeypatch):
    monkeypatch.setattr(seccomp, "can_supervise", lambda: False)
    with socket.create_server(("127.0.0.1", 0)) as own:
        assert not confined(
            lambda: current_enforcement().connections, endpoints=[own.getsockname()]
        )


def test_a_server_inside_is_reached():
    def talk():
        with socket.create_server(("127.0.0.1", 0)) as own:
            socket.create_connection(own.getsockname()).send(b"hello")
            return own.accept()[0].recv(5).decode()

    assert confined(talk) == "hello"


def test_a_blocked_connection_names_its_address_and_line():
    with socket.create_server(("127.0.0.1", 0)) as outside:
        port = outside.getsockname()[1]
        address = bytes([socket.AF_INET, 0, *port.to_bytes(2, "big"), 127, 0, 0, 1]) + bytes(8)

        def dial():
            with collect_blocked() as blocked, socket.socket() as client:
                result = ctypes.CDLL(None).connect(client.fileno(), address, len(address))
                line = sys._getframe().f_lineno - 1
            return result, line, [[one.host, one.port, one.where] for one in blocked]

        result, line, blocked = confined(dial)
    assert result == -1
    assert blocked == [["127.0.0.1", port, f"{os.path.relpath(__file__)}:{line}"]]


def test_a_blocked_lookup_names_the_host(monkeypatch):
    query = bytes(12) + b"\x02db\x07example\x00\x00\x01\x00\x01"
    with socket.socket(type=socket.SOCK_DGRAM) as resolver:
        resolver.bind(("127.0.0.1", 0))
        address = resolver.getsockname()
        monkeypatch.setattr(decisions, "_DNS_PORT", address[1])

        def look_up():
            with collect_blocked() as blocked, socket.socket(type=socket.SOCK_DGRAM) as client:
                client.connect(address)
                assert fails(client.send, query) and fails(client.sendmsg, [query])
            return [one.address for one in blocked]

        assert confined(look_up) == ["db.example"]
        assert not was_reached(resolver)


@pytest.mark.parametrize(
    ("connection", "kind"),
    [
        (BlockedConnection("127.0.0.1", 40000, packages=("psycopg", "sqlalchemy")), "postgres"),
        (BlockedConnection("db", 3306), "mysql"),
        (BlockedConnection(path="/run/postgresql/.s.PGSQL.5433"), "postgres"),
        (BlockedConnection("payments.example", 443, packages=("pycurl",)), ""),
    ],
)
def test_the_kind_of_server_is_recognized(connection, kind):
    assert connection.server_kind == kind


def changes_to(folder: Path):
    file = folder / "kept.txt"
    return {
        "write": lambda: file.write_text("changed"),
        "create": (folder / "new").touch,
        "truncate": lambda: os.truncate(file, 0),
        "truncate on open": lambda: os.open(file, os.O_RDONLY | os.O_TRUNC),
        "chmod": lambda: file.chmod(0o600),
        "fchmod": lambda: os.fchmod(os.open(file, os.O_RDONLY), 0o600),
        "chown": lambda: os.chown(file, os.getuid(), os.getgid()),
        "utime": lambda: os.utime(file, (1, 1)),
        "xattr": lambda: os.setxattr(file, "user.note", b"x"),
        "mkdir": (folder / "sub").mkdir,
        "symlink": lambda: (folder / "link").symlink_to("x"),
        "sqlite": lambda: sqlite3.connect(folder / "new.db").execute("create table t (x)"),
        "subprocess": lambda: subprocess.call(["rm", "-f", file], stderr=subprocess.DEVNULL),
        "hard link": lambda: os.link(file, Path(tempfile.gettempdir(), "second-name")),
        "move": lambda: file.rename(Path(tempfile.gettempdir(), "moved")),
        "remove": file.unlink,
    }


def test_nothing_outside_changes(tmp_path, kernel):
    (tmp_path / "kept.txt").write_text("kept")
    before = snapshot(tmp_path)

    def change():
        link = Path(tempfile.gettempdir(), "link")
        link.symlink_to(tmp_path)
        for folder in (tmp_path, link):
            for action in changes_to(folder).values():
                fails(action)

    confined(change)
    assert snapshot(tmp_path) == before


def test_a_writable_folder_can_be_changed(tmp_path):
    (tmp_path / "kept.txt").write_text("kept")

    def change():
        actions = changes_to(tmp_path)
        del actions["xattr"], actions["subprocess"], actions["move"]  # unsupported, or final
        return [name for name, action in actions.items() if fails(action)]

    assert confined(change, writable=[tmp_path]) == []
    assert not (tmp_path / "kept.txt").exists()


def test_inherited_descriptors_are_disarmed(tmp_path):
    (tmp_path / "data").write_bytes(b"kept")
    with contextlib.ExitStack() as stack:
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        pooled = stack.enter_context(socket.create_connection(listener.getsockname()))
        accepted = stack.enter_context(listener.accept()[0])
        log = stack.enter_context(open(tmp_path / "log", "ab", buffering=0))
        data = stack.enter_context(open(tmp_path / "data", "r+b", buffering=0))
        mapped = stack.enter_context(mmap.mmap(data.fileno(), 4))
        before = snapshot(tmp_path)

        def use():
            mapped[:] = b"lost"
            log.write(b"line")
            return fails(pooled.send, b"DELETE"), data.read().decode(), fails(data.write, b"x")

        assert confined(use) == [True, "kept", True]
        assert snapshot(tmp_path) == before
        assert not was_reached(accepted)
        assert confined(lambda: pooled.send(b"x"), keep_descriptors=[pooled.fileno()]) == 1
        assert accepted.recv(9) == b"x"


def test_io_uring_is_unavailable():
    def set_up():
        with pytest.raises(OSError) as caught:
            syscall("io_uring_setup", 1, ctypes.create_string_buffer(120))
        return caught.value.errno

    assert confined(set_up) == errno.ENOSYS


def test_only_processes_inside_can_be_signalled(kernel):
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as outside:

        def signal_both():
            if not current_enforcement().signals:
                return None
            inside = subprocess.Popen(["cat"], stdin=subprocess.PIPE)
            inside.terminate()
            return inside.wait(), fails(os.kill, outside.pid, signal.SIGTERM)

        assert confined(signal_both) in ([-signal.SIGTERM, True], None)
    assert outside.returncode == 0


def write_text(path: Path, text: str) -> int:
    return path.write_text(text)


def test_demi_writes_through_the_supervisor(tmp_path):
    def write():
        missing = fails(call_outside, write_text, tmp_path / "no" / "folder", "")
        return call_outside(write_text, tmp_path / "trace", "text"), missing

    assert confined(write) == [4, True]
    assert (tmp_path / "trace").read_text() == "text"


def test_the_caller_stays_free(tmp_path):
    folder = confined(tempfile.gettempdir)
    assert not os.path.exists(folder)
    assert not current_enforcement().connections
    (tmp_path / "file").touch()


WORKER = """
import os, signal, sys, tempfile, time
from demi.confinement.child import confine
from demi.confinement.policy import Policy
confine(Policy())
seen = []
signal.signal(signal.SIGINT, lambda *_: seen.append(1))
open(os.path.join(tempfile.gettempdir(), ".env"), "w").close()
print(tempfile.gettempdir(), flush=True)
while not seen:
    time.sleep(0.01)
time.sleep(0.4)
sys.exit(10 + len(seen))
"""


@pytest.mark.parametrize(
    ("send", "number", "code"),
    [
        (os.kill, signal.SIGINT, 11),
        (os.killpg, signal.SIGINT, 11),
        (os.killpg, signal.SIGKILL, -9),
        (os.kill, signal.SIGKILL, -9),
    ],
)
def test_a_signal_arrives_once_and_nothing_stays(send, number, code):
    command = [sys.executable, "-c", WORKER]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, process_group=0) as worker:
        folder = Path(worker.stdout.readline().strip())
        assert (folder / ".env").exists()
        send(worker.pid, number)
        assert worker.stdout.read() == ""  # The child has ended, too.
    assert worker.returncode == code
    for _ in range(2000):
        if not folder.exists():
            break
        time.sleep(0.01)
    assert not folder.exists()
