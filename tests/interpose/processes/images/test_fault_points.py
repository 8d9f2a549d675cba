"""`demi explore` tries the fault points of a server in an image."""

import json
import os
import subprocess
from pathlib import Path

import pytest
from starter import run_demi

pytestmark = [pytest.mark.needs("ptrace", "cc"), pytest.mark.slow]
TARGET = """import socket, demi
def ask(host, request):
    with socket.socket(type=socket.SOCK_DGRAM) as link:
        link.settimeout(1)
        link.sendto(str(request).encode(), (host, 7000))
        return link.recv(60000).split()[1:]
def add(host, value):
    ask(host, value)
def read(host):
    return ask(host, "read")
server = demi.Server(%r, image="tools")
target = demi.replicated("values", {"n1": server}, add=add, read=read, recovery=8, period=2)
"""


@pytest.mark.parametrize(("command", "code"), [("/opt/values", 1), ("/opt/values atomic", 0)])
def test_a_file_of_the_container_that_is_rewritten_in_place_is_lost(save, tmp_path, command, code):
    program = tmp_path / "values"
    subprocess.run(["cc", "-w", Path(__file__).with_name("values.c"), "-o", program], check=True)
    save({"opt/values": program.read_bytes()})
    program.unlink()
    (tmp_path / "target.py").write_text(TARGET % command)
    words = ["--json", "explore", "target.py", "-j", "1", "--no-minimize", "--max-executions", "6"]
    done = run_demi(words, tmp_path, dict(os.environ))
    assert done.returncode == code, done.stdout + done.stderr
    messages = [json.loads(line) for line in done.stdout.splitlines()]
    calls = {one["point"]["call"] for one in messages if one["type"] == "point"}
    assert calls == ({"write /values"} if code else set())
    assert messages[-1]["points_tried"] > 0
