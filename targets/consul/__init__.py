"""Consul: three servers, and clients of one of its keys.

Reads and writes are linearizable when a read asks for it (`?consistent`), whatever is cut, paused or crashes.
A read with `?stale` is answered by one server alone, which may not have the last write.
"""

from __future__ import annotations

from demi.authoring.programs import processes
from demi.core.events import Wait
from demi.core.target import Bug
from demi.history.invariants import Linearizable
from demi.history.models import Register
from demi.interpose.processes.program import Server

SERVERS = ("n1", "n2", "n3")
_JOIN = " ".join(f"-retry-join={{{name}}}" for name in SERVERS)
_CONF = '{"performance": {"raft_multiplier": 1}, "disable_update_check": true}'
_READ = """
answer=$(curl -s -m 30 -w ' %{http_code}' "$0")
case $answer in *' 200') echo "${answer% *}" ;; *' 404') ;; *) exit 1 ;; esac
"""
"""A shell script that reads a key, treating 404 as a successful empty read."""


def _server(name: str) -> Server:
    """Describe one Consul server of the three-node cluster."""
    return Server(
        f"consul agent -server -bootstrap-expect=3 -node={name} -bind={{{name}}} -client=0.0.0.0"
        f" -data-dir=data -config-file=consul.json {_JOIN}",
        files={"consul.json": _CONF},
        shows={"role": r"raft: entering (\w+) state"},
    )


target = processes(
    "consul",
    {**{name: _server(name) for name in SERVERS}, "c1": None, "c2": None},
    settings={"read": "consistent"},
    allowed={"read": ("consistent", "default", "stale")},
    bugs=[
        Bug(
            "stale_read",
            "a stale read misses a completed write, as Consul documents",
            {"read": "stale"},
            "Linearizability",
        )
    ],
    prefix=[Wait(seconds=3)],  # they elect a leader
    items=(8, 16),
    spacing=(0, 0),
    steps=2000,
)
for fault in ("cut", "pause", "crash"):
    target.fault(fault, *SERVERS, weight=0.4)
target.check(Linearizable(Register()))


@target.input("c1", "c2", value=range(1, 100))
def write(value: int) -> str:
    """Put a value under the key x."""
    return f"curl -s -f -m 30 -X PUT -d {value} http://{{n1}}:8500/v1/kv/x"


@target.input("c1", "c2", weight=2)
def read(read: str) -> list[str]:
    """Get the value of the key x."""
    return ["sh", "-c", _READ, f"http://{{n2}}:8500/v1/kv/x?raw&{read}"]
