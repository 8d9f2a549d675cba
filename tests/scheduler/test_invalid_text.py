"""Views show the bytes of a message that is no valid text."""

import pytest

import demi
from demi.core.message_content import show_invalid_text
from demi.render.lanes import render

SENDER = """
import socket, sys, time
time.sleep(1)
socket.socket(type=socket.SOCK_DGRAM).sendto(b"\\xae}", (sys.argv[1], 7000))
time.sleep(100)
"""
RECEIVER = """
import socket, time
server = socket.socket(type=socket.SOCK_DGRAM)
server.bind(("0.0.0.0", 7000))
server.recv(9)
time.sleep(1)
raise SystemExit(1)
"""


@pytest.mark.parametrize(
    ("data", "shown"),
    [
        (b"\xae}", "ae7d"),
        (b"set key\xff\r\n", r"set key\xff"),
        ("é\ufffd".encode(), ""),
        (b"plain", ""),
    ],
)
def test_only_invalid_text_gets_another_form(data, shown):
    assert show_invalid_text(data) == shown


@pytest.mark.slow
@pytest.mark.needs("ptrace")
def test_two_bytes_of_a_real_program_are_shown_in_hexadecimal():
    servers = {
        "a": demi.Server("python3 -S a.py {b}", files={"a.py": SENDER}),
        "b": demi.Server("python3 -S b.py", files={"b.py": RECEIVER}),
    }
    trace = (
        demi.fuzz(demi.processes("magic", servers), seed=1, runs=3, minimize=False)
        .violations[0]
        .run.trace
    )
    text = "\n".join(render(trace, 400, first=1))
    assert "ae7d" in text and "\ufffd" not in text
