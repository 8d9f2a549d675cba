"""Servers that `servers.py` tries besides the ready targets, each with a known weakness."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from demi import Server, Wait, processes
from demi.authoring.builder import TargetBuilder
from demi.authoring.faults import input as put
from demi.authoring.faults import power_loss, restart
from demi.authoring.programs import Command, processes_in
from demi.history.operations import Operation
from demi.targets.nginx import paying
from demi.targets.redis import nothing_lost
from demi.targets.sql import HERE, postgres


def keeps(name: str, server: Command, write: str, ask: str, fault: str) -> TargetBuilder:
    """A server whose client adds values and reads them all.  write, ask: for bash; `VALUE` is one."""
    target = processes(
        name,
        {"s": server, "c1": None, "c2": None},
        items=(3, 6),
        spacing=(0, 0),
        steps=400,
        postfix=[Wait(seconds=20), put("c2", "read")],
    )
    target.fault(fault, "s")
    target.history(nothing_lost)

    @target.input("c1", weight=3, value=["a", "b", "c"])
    def add(value: str) -> list[str]:
        return ["bash", "-c", write.replace("VALUE", value)]

    @target.input("c2")
    def read() -> list[str]:
        return ["bash", "-c", f'echo "[$({ask})]"']

    return target


valkey = keeps(
    "valkey",
    Server("valkey-server --protected-mode no"),  # as shipped, it writes once an hour
    "redis-cli -e -h {s} sadd x VALUE",
    "redis-cli -e -h {s} smembers x",
    "crash",
)
memcached = keeps(
    "memcached",
    Server("memcached -u nobody -l 0.0.0.0"),
    r"exec 3<>/dev/tcp/{s}/11211; printf 'set VALUE 0 0 1\r\nx\r\n' >&3; head -n 1 <&3 | grep STORED",
    r"exec 3<>/dev/tcp/{s}/11211; printf 'get a b c\r\nquit\r\n' >&3; grep -o 'VALUE .' <&3 | cut -c 7",
    "crash",
)
mosquitto = keeps(
    "mosquitto",
    Server(
        "mosquitto -c m.conf", files={"m.conf": "listener 1883 0.0.0.0\nallow_anonymous true\n"}
    ),
    "mosquitto_pub -h {s} -q 1 -r -t x/VALUE -m VALUE",
    "mosquitto_sub -h {s} -t x/# -W 2",
    "crash",
)
seaweedfs = keeps(
    "seaweedfs",
    Server(
        "weed server -dir=. -ip={s} -ip.bind=0.0.0.0 -filer -volume.max=2 -master.volumeSizeLimitMB=64"
    ),
    "echo VALUE | curl -s -f -m 20 -F file=@- http://{s}:8888/x/VALUE",
    "for k in a b c; do curl -s -f -m 20 http://{s}:8888/x/$k; done",
    "power_loss",
)
_HAPROXY = """defaults
  mode http
  timeout connect 5s
  timeout client 60s
  timeout server 2s
  option redispatch 1
  retry-on all-retryable-errors
frontend clients
  bind :80
  default_backend payments
backend payments
  server a {a}:8000
  server b {b}:8000
"""
haproxy = paying("haproxy", Server("haproxy -db -f h.conf", files={"h.conf": _HAPROXY}))

TABLES = "abcdefgh"
_SCHEMA = "; ".join([*(f"create table {one}(value text)" for one in TABLES), "vacuum freeze"])
_ALL = " union all ".join(f"select value from {one}" for one in TABLES)
_AGAIN = 'while :; do "$0" "$@"; sleep 1; done'  # as a service manager does


def _postgres() -> Server:
    made = postgres.server(_SCHEMA, fsync="on", checkpoint_timeout="30")
    return replace(made, command=["sh", "-c", _AGAIN, *made.words])


postgres_disk = processes_in(
    HERE,
    "postgres_disk",
    {"db": _postgres, **dict.fromkeys(("c1", "c2"), Server(postgres.session("db")))},
    None,
    "ordered",
    {
        "doc": "PostgreSQL whose disk fails now and then, and loses its power in the end.",
        "strategy": "random",
        "items": (8, 24),
        "spacing": (0, 20),
        "steps": 1500,
        "prefix": [Wait(seconds=1)],
        "postfix": [
            put("db", "disk_works"),
            Wait(seconds=60),
            power_loss("db"),
            restart("db"),
            Wait(seconds=20),
            put("c2", "read"),
            Wait(seconds=5),
            put("c2", "read"),
        ],
    },
)
postgres_disk.fault("disk_error", "db")


@postgres_disk.input("c1", weight=2, value=[*TABLES])
def add(value: str) -> dict[str, list[str]]:
    """Insert a row into the table of its name."""
    return {"sql": [f"insert into {value} values ('{value}')"]}


@postgres_disk.input("c2", weight=1e-9)  # at the end alone; the first one finds a broken connection
def read() -> dict[str, list[str]]:
    """All rows of all tables."""
    return {"sql": [_ALL]}


@postgres_disk.history
def rows_stay(operations: Sequence[Operation]) -> str | None:
    """A read has every row that was acknowledged before."""
    return nothing_lost(
        [
            replace(one, result=[value for (value,) in one.result[-1]]) if one.f == "read" else one
            for one in operations
            if one.f != "read" or one.result
        ]
    )
