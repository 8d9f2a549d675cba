"""Consul: three servers, and clients of one of its keys.

Reads and writes are linearizable when a read asks for it (`?consistent`), whatever is cut, paused or crashes.
A read with `?stale` is answered by one server alone, which may not have the last write.
"""

from __future__ import annotations

from demi.authoring.workloads.builder import replicated
from demi.core.target import Bug
from demi.interpose.processes.programs.program import Server

SERVERS = ("n1", "n2", "n3")
_JOIN = " ".join(f"-retry-join={{{name}}}" for name in SERVERS)
_CONF = '{"performance": {"raft_multiplier": 1}, "disable_update_check": true}'


def _server(name: str) -> Server:
    """Describe one Consul server of the three-node cluster."""
    return Server(
        f"consul agent -server -bootstrap-expect=3 -node={name} -bind={{{name}}} -client=0.0.0.0"
        f" -data-dir=data -config-file=consul.json {_JOIN}",
        files={"consul.json": _CONF},
        shows={"role": r"raft: entering (\w+) state"},
    )


NODES = {name: _server(name) for name in SERVERS}
BUGS = [
    Bug(
        "stale_read",
        "a stale read misses a completed write, as Consul documents",
        {"read": "stale"},
        "Linearizability",
    )
]
target = replicated(
    "consul",
    NODES,
    write="operations.py:write",
    read="operations.py:read_key",
    settings={"read": "consistent"},
    allowed={"read": ("consistent", "default", "stale")},
    bugs=BUGS,
).target
