"""What the summary of a search says about the operations of a workload."""

import subprocess
import sys

import pytest

pytestmark = [pytest.mark.needs("ptrace"), pytest.mark.slow]

SERVER = """
import socket
listener, values = socket.create_server(("", 7000)), []
while True:
    with listener.accept()[0] as link:
        value = link.recv(999).split()[1][1:]
        is_refused = value.endswith((b"3", b"6", b"9"))
        values += [value] * bool(value and not is_refused)
        body, status = b" ".join(values), 503 if is_refused else 200
        link.sendall(b"HTTP/1.1 %d -\\r\\nContent-Length: %d\\r\\n\\r\\n%s" % (status, len(body), body))
"""
TARGET = """
import demi
from urllib.request import urlopen
def add(host, value):
    urlopen(f"http://{host}:7000/{value}")
def read(host):
    return urlopen(f"http://{host}:7000/").read().split()
servers = {"n1": "python3 -S server.py"}
target = demi.replicated("paths", servers, add=add, read=read, faults=["pause"], steps=400)
"""


def test_a_failed_request_with_its_value_in_the_path_is_no_untested_operation(tmp_path):
    (tmp_path / "server.py").write_text(SERVER)
    (tmp_path / "paths.py").write_text(TARGET)
    command = [sys.executable, "-m", "demi", "-v", "fuzz", "paths.py", "--seed=1", "-n1", "-j1"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 0 and "503" in done.stdout and "never succeeded" not in done.stdout
