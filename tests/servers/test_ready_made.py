"""Ready-made servers, and the scripts that use them."""

from __future__ import annotations

from pathlib import Path

import pytest

import demi
from demi.authoring.scripts import ClientScript, ReadyMadeServer
from demi.core.errors import TargetError
from demi.core.target import EPISODES
from demi.servers.ready_made import read_schema
from demi.servers.toml_targets import read_target

CLIENT = """
import os, socket, sys, time
def call(line):
    with socket.create_connection(("localhost", 6379)) as server:
        server.sendall(line + b"\\r\\n")
        return server.recv(100) or server.recv(-1)
assert os.environ["REDIS_URL"].endswith(":6379")
call(b"SET n 0")
print("set up", flush=True)
"""
RETRIES = """
socket.setdefaulttimeout(2)
for _ in range(3):
    while True:
        try:
            call(b"INCR n")
            break
        except (OSError, ValueError):
            time.sleep({pause})
while True:
    try:
        count = call(b"GET n")
        break
    except (OSError, ValueError):
        time.sleep(1)
sys.exit({status})
"""


def target_in(folder: Path, source: str, faults: str = "[]", ready: str = "set up") -> demi.Target:
    (folder / "client.py").write_text(source)
    (folder / "t.toml").write_text(
        f"faults = {faults}\n[servers.redis]\nserver = 'redis'\n"
        f"[servers.app]\nscript = 'python -S client.py'\nready = '{ready}'\nwithin = 20\n"
    )
    return read_target(folder / "t.toml").target


@pytest.mark.slow
@pytest.mark.needs("redis", "ptrace")
@pytest.mark.parametrize(
    ("pause", "status", "found"),
    [(1, "b'3' not in count", "crash"), (1000, 0, "scripts_end"), (1, 0, None)],
)
def test_a_script_needs_no_invariant(tmp_path: Path, pause: int, status: str, found: str) -> None:
    source = CLIENT + RETRIES.format(pause=pause, status=status)
    hunt = demi.fuzz(
        target_in(tmp_path, source, "['cut']"), seed=1, runs=40 if found else 6, minimize=False
    )
    assert (hunt.violations[0].run.violation.invariant if hunt.violations else None) == found
    assert hunt.exit_code == (1 if found else 0)


@pytest.mark.slow
@pytest.mark.needs("redis", "ptrace")
def test_waiting_for_a_paused_server_is_no_deadlock(tmp_path: Path) -> None:
    target = target_in(tmp_path, CLIENT + "call(b'PING'); call(b'PING')", "{pause = ['redis']}")
    assert demi.fuzz(target, seed=1, runs=8, minimize=False).exit_code == 0


@pytest.mark.slow
@pytest.mark.needs("redis", "ptrace")
@pytest.mark.parametrize(
    ("source", "what"),
    [
        (CLIENT + "call(b'PING'); print('last words'); sys.exit(3)", "fails (exit 3)"),
        (CLIENT + "print('last words', flush=True); time.sleep(30)", "does not end"),
        ("import time; time.sleep(1); print('last words')", "without ever reaching redis"),
        ("import time; time.sleep(1); print('last words'); 1 / 0", "before the system was ready"),
    ],
    ids=["status", "hang", "silent", "early"],
)
def test_a_script_that_cannot_work_is_an_error(tmp_path: Path, source: str, what: str) -> None:
    with pytest.raises(TargetError) as raised:
        demi.fuzz(target_in(tmp_path, source, "['cut']"), seed=1, runs=100)
    assert what in raised.value.what
    assert "last words" in raised.value.where


@pytest.mark.parametrize(
    "name", ["redis", "valkey", "rabbitmq", "etcd", "nats", "mongodb", "mysql", "postgres"]
)
def test_a_missing_server_is_named_with_its_installation(
    name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("shutil.which", lambda *_, **__: None)
    with pytest.raises(TargetError) as raised:
        demi.server(name)
    assert " install " in raised.value.remedy and raised.value.where


def test_wrong_arguments_are_refused(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("ZOOKEEPER_HOME", str(tmp_path))
    for wrong in (
        lambda: demi.server("reddis"),
        lambda: demi.server("redis", schema="create table t()"),
        lambda: demi.server("redis", 5),
        lambda: demi.server("zookeeper"),
        lambda: demi.script(""),
        lambda: demi.script("true", within=0),
        lambda: demi.script("true", ends=False),
        lambda: demi.script("true", ready="("),
    ):
        with pytest.raises(TargetError):
            wrong()


@pytest.mark.needs("redis")
def test_scripts_start_after_the_server_and_do_not_crash_unless_named(tmp_path: Path) -> None:
    assert isinstance(demi.server("redis"), ReadyMadeServer)
    assert isinstance(demi.script("true"), ClientScript)
    profile = target_in(tmp_path, "", "['crash']").profile({})
    assert [type(item) for item in profile.prefix] == [demi.Wait, demi.External, demi.Wait]
    assert (profile.scripts, profile.installed_servers) == (("app",), ("redis",))
    crashes = [
        profile.choices[0].make(draw, ["redis", "app"], 0)[0]
        for draw in (lambda n: 0, lambda n: n - 1)
    ]
    assert {crash.nodes for crash in crashes} == {("redis",)}


@pytest.mark.needs("ptrace")
@pytest.mark.parametrize(
    ("commands", "is_cluster"),
    [
        (["python node.py n1", "python node.py n2", "python -S node.py n3"], True),
        (["./kv1", "./kv2", "./kv3"], True),
        (["python scheduler.py", "python worker.py", "python client.py"], False),
    ],
)
def test_only_replicas_are_searched_in_episodes(commands: list[str], is_cluster: bool) -> None:
    nodes = {f"n{index + 1}": command for index, command in enumerate(commands)}
    target = demi.processes("t", nodes, faults=["cut"]).target
    assert (target.profile({}).strategy == EPISODES) == is_cluster


def test_a_schema_may_be_the_name_of_a_file(tmp_path):
    (tmp_path / "schema.sql").write_text(statement := "CREATE TABLE t (v int)")
    assert read_schema("schema.sql", tmp_path) == read_schema(statement, tmp_path) == statement
    with pytest.raises(TargetError, match=r"other\.sql"):
        read_schema("other.sql", tmp_path)
