"""Databases: what is stored after the start is shown, and comes back, for each kind of server."""

from __future__ import annotations

import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import pytest
from needs import require_program

import demi
from demi.core.events import External, Kind
from demi.core.target import as_target, configure
from demi.databases.rows import DONE, shown
from demi.interpose.processes.programs.project_files import copy_data
from demi.scheduler.execute import Subject
from demi.servers.data_folders import Data
from demi.servers.databases import DatabaseAddress, DatabaseKind, database_kind

pytestmark = pytest.mark.needs("ptrace")


def subject_of(target: object) -> Subject:
    made = as_target(target)
    assert made is not None
    return Subject(made, configure(made))


def asking(world: Any) -> Callable[[str], Sequence[str]]:
    """Asks the client program on the last node."""
    count, node = iter(range(1, 100)), len(world.names) - 1

    def answer(text: str) -> Sequence[str]:
        lines = world.outputs[node].lines
        before = len(lines)
        args = {"text": text}
        given = External(Kind.INJECT, (world.names[node],), "ask", args, next(count))
        world.take(world.offer((given,))[0])
        while lines[-1:] != [DONE] or len(lines) == before:
            world.take(world.enabled()[0])
            assert not any("ERR" in one for one in lines), lines[-1]
        return lines[before:-1]

    return answer


def ask(text: str) -> str:
    """An input: what the client program reads."""
    return text


CHANGES = {
    "postgres": (
        "create table items (id serial primary key, n int, twice int generated always as (n * 2) stored);"
        " create table sales (item int references items); insert into items (n) values (5);"
        f" insert into sales values (1);\n\\echo {DONE}",
        "delete from sales; update items set n = 7; insert into items (n) values (1);\n"
        f"\\echo {DONE}",
        {"items": [{"id": 1, "n": 5, "twice": 10}], "sales": [{"item": 1}]},
        {"items": [{"id": 1, "n": 7, "twice": 14}, {"id": 2, "n": 1, "twice": 2}], "sales": []},
    ),
    "mariadb": (
        "create table items (id int primary key auto_increment, n int);"
        " create table sales (item int, foreign key (item) references items (id));"
        f" insert into items (n) values (5); insert into sales values (1); select '{DONE}' //",
        "delete from sales; update items set n = 7; insert into items (n) values (1);"
        f" select '{DONE}' //",
        {"items": [{"id": 1, "n": 5}], "sales": [{"item": 1}]},
        {"items": [{"id": 1, "n": 7}, {"id": 2, "n": 1}], "sales": []},
    ),
    "redis": (
        f"EVAL \"redis.call('SET', 'n', 5) return '{DONE}'\" 0",
        f"EVAL \"redis.call('DEL', 'n') redis.call('HSET', 'h', 'k', 1) return '{DONE}'\" 0",
        {"redis keys": [{"key": "n", "value": "5"}]},
        {"redis keys": [{"key": "h", "field": "k", "value": "1"}]},
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("kind", [database_kind(name) for name in CHANGES], ids=[*CHANGES])
def test_rows_come_back_with_their_numbers(kind: DatabaseKind) -> None:
    require_program(kind.program)
    data = Data("ann", "shop")
    nodes = {"db": kind.server(data), "client": demi.Server(kind.asking("{db}", 0, data))}
    target = demi.processes("rows", nodes)
    target.input("client", text=[""])(ask)
    before, change, first, changed = CHANGES[kind.name]
    with subject_of(target) as subject:
        subject.world.reset(0)
        tell = asking(subject.world)
        rows = kind.rows(tell)
        tell(before)
        rows.keep()
        assert shown(rows, tell) == first
        for _ in range(2):  # the second time, new rows have the same numbers again
            tell(change)
            assert shown(rows, tell) == changed
            rows.restore()
            assert shown(rows, tell) == first


@pytest.mark.parametrize(
    ("text", "address"),
    [
        (
            "postgresql+psycopg://ann:a%40b@db:5433/shop?ssl=off",
            ("postgres", "db", 5433, "ann", "shop"),
        ),
        ("postgres://localhost", ("postgres", "localhost", 0, "", "")),
        ("postgresql:///shop", ("postgres", "localhost", 0, "", "shop")),
        (
            "host=/var/run/postgresql dbname='shop' user=ann",
            ("postgres", "localhost", 0, "ann", "shop"),
        ),
        ("jdbc:mysql://127.0.0.1:3306/shop", ("mariadb", "localhost", 3306, "", "shop")),
        ("mysql+pymysql://ann@my.host,other/shop", ("mariadb", "my.host", 0, "ann", "shop")),
        ("rediss://:secret@cache:6379/0", ("redis", "cache", 6379, "", "0")),
        ("redis://localhost", ("redis", "localhost", 0, "", "")),
        ("sqlite:///shop.db", None),
        ("https://example.com", None),
    ],
)
def test_addresses_as_applications_have_them(text: str, address: Any) -> None:
    found = DatabaseAddress.of(text)
    told = found and (found.kind, found.host, found.port, found.data.user, found.data.database)
    assert told == address


def test_an_unknown_server_is_answered_by_the_nearest() -> None:
    with pytest.raises(demi.TargetError, match=r"server called 'postgre'.*did you mean 'postgres'"):
        database_kind("postgre")


SERVE = """
import socket
listening = socket.create_server(("127.0.0.1", 700))
while True:
    listening.accept()[0].sendall(b"hello")
"""
ASK = """
import socket
try:
    print(socket.create_connection(("localhost", 700)).recv(9).decode(), flush=True)
except OSError as error:
    print(type(error).__name__, flush=True)
input()
"""


@pytest.mark.parametrize(
    ("one_machine", "said"), [(True, "hello"), (False, "ConnectionRefusedError")]
)
def test_nodes_of_one_machine_share_its_localhost(one_machine: bool, said: str) -> None:
    python = [sys.executable, "-S", "-c"]
    nodes = {"server": [*python, SERVE], "client": [*python, ASK]}
    with subject_of(demi.processes("near", nodes, one_machine=one_machine)) as subject:
        world = subject.world
        world.reset(0)
        while world.enabled():
            world.take(world.enabled()[0])
        assert world.observe()["client"].says == said


def test_a_copy_of_data_is_equal_and_leaves_out_zeros(tmp_path: Path) -> None:
    text = b"a" * 100_000 + bytes(3 << 20) + b"b" * 5 + bytes(70_000) + b"c"
    for name, data in (("large", text), ("zeros", bytes(2 << 20)), ("small", b"x"), ("none", b"")):
        source, to = tmp_path / name, tmp_path / f"{name}.copy"
        source.write_bytes(data)
        source.chmod(0o640)
        copy_data(str(source), str(to))
        assert to.read_bytes() == data and to.stat().st_mode & 0o777 == 0o640
        assert to.stat().st_blocks * 512 < 300_000
