"""Which lines of a run count as its reaction to faults."""

import pytest

from demi.core.target import configure
from demi.engine.loading.loader import load_target
from demi.engine.loading.settings import read_configuration
from demi.fuzzer.plan import make_plan
from demi.fuzzer.record import record_run
from demi.scheduler.execute import Subject
from demi.scheduler.run_code import watch_trace

SERVER = """\
import select, socket, time

def close(link):
    links.remove(link)

def forget():
    del values[0:]

values, links = [], [socket.create_server(("", 7000))]
while True:
    before = time.monotonic()
    readable = select.select(links, [], [], 1)[0]
    if time.monotonic() - before > 1.5:
        forget()
    for link in readable:
        if link is links[0]:
            links.append(link.accept()[0])
            continue
        try:
            if not (data := link.recv(100)):
                raise OSError
            values += [data.decode()] * (data != b"read")
            link.sendall(" ".join(["ok", *values]).encode())
        except OSError:
            close(link)
"""
TARGET = """\
import socket
import demi

def connect(host):
    return socket.create_connection((host, 7000))

def add(client, value):
    client.sendall(str(value).encode())
    return client.recv(65000).split()[1:]

def read(client):
    return add(client, "read")

servers = {"n1": "python3 -S server.py"}
target = demi.replicated("set", servers, connect=connect, add=add, read=read, recovery=3)

@target.scenario
def timeouts(run):
    yield demi.pause("n1")
    yield run.seconds(8)
    yield run.repairs()
"""


@pytest.mark.slow
@pytest.mark.needs("ptrace")
def test_a_connection_that_the_client_closes_is_no_reaction(tmp_path):
    (tmp_path / "server.py").write_text(SERVER)
    (tmp_path / "target.py").write_text(TARGET)
    target = load_target(str(tmp_path / "target.py"), read_configuration(tmp_path)).target
    with Subject(target, configure(target)) as subject:
        plan = make_plan(target, subject.config, (), "", 3, 0, seed=0)
        code = watch_trace(subject, record_run(subject, plan, 0, confirms=False, locate=False))
    executed, reacting = ({line.function for line in one} for one in (code.lines, code.reaction))
    assert {"close", "forget"} <= executed
    assert "forget" in reacting and "close" not in reacting
