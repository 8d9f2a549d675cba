"""A cluster that does not start says why, and commands work as they do in a shell."""

import pytest

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]

SERVER = """
import os, socket, sys, time
host, port, peer, peer_port = sys.argv[1:]
own = socket.create_server((host, int(port)))
while socket.socket().connect_ex((peer, int(peer_port))):
    time.sleep(1)
clients = socket.create_server(("", int(os.environ["PORT"])))
while True:
    clients.accept()[0].close()
"""
TARGET = """
import socket, demi

def add(host, value):
    socket.create_connection((host, 8080)).close()

def read():
    return []

servers = {name: f"PORT=8080 sh -c 'exec python3 -S -m store.main {words}'" for name, words in (%r).items()}
target = demi.replicated("peers", servers, add=add, read=read, startup=5, recovery=3)
"""


@pytest.mark.parametrize(
    ("first", "second", "said"),
    [
        ("0.0.0.0 9001 localhost 9002", "0.0.0.0 9002 localhost 9001", "write {n2}:9002"),
        ("127.0.0.1 9001 {n2} 9001", "127.0.0.1 9001 {n1} 9001", "listen on 0.0.0.0"),
        ("0.0.0.0 9001 {n2} 9002", "0.0.0.0 9001 {n1} 9001", "n1 calls port 9002 of n2"),
        ("0.0.0.0 9001 {n2} 9001", "0.0.0.0 9001 {n1} 9001", "VIOLATED"),
    ],
)
def test_a_mistake_in_an_address_is_named(demi, first, second, said):
    (demi.folder / "store").mkdir()
    demi.write("store/__init__.py", "")
    demi.write("store/main.py", SERVER)
    demi.write("peers.py", TARGET % {"n1": first, "n2": second})
    done = demi("fuzz", "peers.py", "--seed", 1, "-n", 1, "-j", 1, "--no-minimize")
    assert said in " ".join(done.text.split())


FAILING_START = """
import os, demi
%s
script = "sleep 1; echo 'initdb: error: no locale'; seq 9; echo giving up; exit 1"
server = demi.Server(["sh", "-c", script])
target = demi.replicated("start", {"n1": server}, add=lambda value: 1 / 0, read=lambda: [])
"""


@pytest.mark.parametrize(
    ("statement", "said"),
    [
        ("", "initdb: error: no locale"),
        ("os.environ['pytest_version'.upper()]", "only those that this file names"),
        # The client starts, so the server's error is the one that is reported.
        ("os.environ['PYTEST_VERSION']", "initdb: error: no locale"),
    ],
)
def test_a_program_that_ends_at_the_start_says_why(demi, statement, said):
    demi.write("start.py", FAILING_START % statement)
    done = demi("fuzz", "start.py", "--seed", 1, "-n", 1, "-j", 1)
    assert done.code == 2 and said in " ".join(done.text.split())
