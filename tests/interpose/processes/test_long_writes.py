"""A write far longer than a stream's buffer arrives whole, without being read anew at each wake-up."""

import sys

import pytest

import demi
from demi.core.target import configure
from demi.interpose.processes.kernel.process import Process
from demi.scheduler.execute import Subject

SIZE = 6_000_123
PROGRAM = f"""
import os, random, socket, sys

data = random.Random(1).randbytes({SIZE})
if sys.argv[1] == "pipe":
    reading, writing = os.pipe()
elif sys.argv[1] == "unix":
    reading, writing = (end.detach() for end in socket.socketpair())
else:
    listener = socket.create_server(("127.0.0.1", 7000))
    writing = socket.create_connection(("127.0.0.1", 7000)).detach()
    reading = listener.accept()[0].detach()
if not os.fork():
    written = os.writev(writing, [data[:7], b"", data[7:3_000_000], data[3_000_000:]])
    os._exit(written != len(data))
os.close(writing)
assert open(reading, "rb").read() == data
assert os.wait()[1] == 0
print("all has arrived")
"""


@pytest.mark.slow
@pytest.mark.parametrize("stream", ["pipe", "unix", "tcp"])
def test_a_long_write_takes_linear_work(stream, monkeypatch):
    sizes = []
    read = Process.read

    def count(process, address, size):
        sizes.append(size)
        return read(process, address, size)

    monkeypatch.setattr(Process, "read", count)
    command = f"{sys.executable} -S long.py {stream}"
    server = demi.Server(command, files={"long.py": PROGRAM.encode()}, ends=True)
    target = demi.processes("long", {"n1": server}).target
    with Subject(target, configure(target)) as subject:
        boot = subject.world.reset(0)
        log = [*boot.log]
        while events := subject.world.enabled():
            log += subject.world.step(events[0]).log
    assert "all has arrived" in log
    assert SIZE <= sum(sizes) < 6 * SIZE
