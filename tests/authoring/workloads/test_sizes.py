"""Large values and databases cost a search no more than they have to."""

import pytest
from small_cluster import SmallCluster

from demi.fuzzer.clusters.relays.pilot import TOO_LARGE
from tests.verdicts.guarantees.projects import Project

pytestmark = [pytest.mark.slow, pytest.mark.needs("ptrace")]

SERVER = """
import os, socket

log = open("log", "a+")
log.seek(0)
values = {line.strip() for line in log}
os.fsync(os.open(".", os.O_RDONLY))
listener = socket.create_server(("", 7001))
while True:
    with listener.accept()[0] as client:
        if words := client.makefile().readline().split():
            print(words[0], file=log, flush=True)
            os.fsync(log.fileno())
            values.add(words[0])
        client.sendall(" ".join(sorted(values)).encode() + b"\\n")
"""
TARGET = """
import socket

import demi


def call(host, line):
    with socket.create_connection((host, 7001)) as server:
        server.sendall(line.encode() + b"\\n")
        answer = server.makefile().readline()
    assert answer.endswith("\\n")
    return answer.split()


def add(host, value):
    call(host, f"{value} " + "x" * 1_000_000)


servers = {"n1": "python3 -S server.py"}
target = demi.replicated(
    "large", servers, add=add, read=lambda host: call(host, ""), faults=["crash"], recovery=10
)
"""


def test_values_of_a_megabyte_get_a_relay_without_its_fill(tmp_path):
    project = Project(tmp_path)
    (tmp_path / "server.py").write_text(SERVER)
    (tmp_path / "target.py").write_text(TARGET)
    assert project.demi("fuzz target.py --seed 1 -j 1 -n 1 --no-coverage") == 0
    assert project.last("summary")["activity"]["tactics"] == {"relay": 1}
    assert TOO_LARGE in project.table()["compaction"]["reason"]


def test_the_client_does_not_prepare_a_ready_made_server_again(tmp_path):
    body = """
    import dataclasses, sys

    if "demi.cli.main" not in sys.modules:  # Only the client gets here.
        dataclasses.replace(demi.server("postgres", schema="create table t ()"), files={"a": ""})
        assert "demi.servers.ready_made" not in sys.modules
    """
    cluster = SmallCluster(tmp_path)
    cluster.write_target(body=body, add="lambda host, value: ops.add(host, value)")
    assert cluster.demi("run target.py --seed 1 --steps 200") == 0
