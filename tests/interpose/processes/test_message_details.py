"""A trace of real programs says what an undelivered message held, and what a pickle means."""

import pytest

import demi
from demi.core.events import Program, number
from demi.core.target import configure
from demi.faults import kinds
from demi.scheduler.execute import Recording, Subject, execute
from demi.scheduler.strategies.deviate import Deviate
from demi.trace.message_details import content_of, list_undelivered
from demi.trace.message_names import message_name

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]
SENDER = """
import pickle, socket, sys, time
def ping():
    link.sendto(bytes(4), (sys.argv[1], 7000))
link = socket.socket(type=socket.SOCK_DGRAM)
for term in 1, 2:
    time.sleep(1)
    link.sendto(pickle.dumps(dict(type="vote", term=term)), (sys.argv[1], 7000))
ping()
time.sleep(1)
sys.exit(1)
"""
RECEIVER = """
import socket
link = socket.socket(type=socket.SOCK_DGRAM)
link.bind(("", 7000))
while True:
    link.recv(99)
"""


def test_messages_to_a_paused_server_are_recorded_and_named(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    servers = {
        "a": demi.Server("python3 -S a.py {b}", files={"a.py": SENDER}),
        "b": demi.Server("python3 -S b.py", files={"b.py": RECEIVER}),
    }
    target = demi.processes("pair", servers).target
    with Subject(target, configure(target)) as subject:
        recording = Recording(subject)
        program = Program(number([demi.Wait(steps=2), kinds.PAUSE.at("b")]))
        outcome = execute(subject, Deviate(0, 1), 1, program=program, steps=20, observer=recording)
        trace = recording.trace(outcome, 1, "deviate")
    (arrived,) = (entry for entry in trace if entry.id.startswith("a>b"))
    assert content_of(arrived) == {"type": "vote", "term": 1}
    assert bytes.fromhex(arrived.msg).startswith(b"\x80")
    vote, ping = (message for entry in trace for message in list_undelivered(entry))
    assert (message_name(vote), content_of(vote)["term"]) == ("vote", 2)
    assert (message_name(ping), ping.msg) == ("ping", "00000000")
