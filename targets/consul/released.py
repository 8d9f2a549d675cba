"""The target `consul` of release 0.3.0, for its traces; see `targets/released.py`."""

from __future__ import annotations

from demi.authoring.programs import processes
from demi.core.events import Wait
from demi.history.invariants import Linearizable
from demi.history.models import Register
from demi.targets.consul import BUGS, NODES, SERVERS

_READ = """
answer=$(curl -s -m 30 -w ' %{http_code}' "$0")
case $answer in *' 200') echo "${answer% *}" ;; *' 404') ;; *) exit 1 ;; esac
"""
"""A shell script that reads a key, treating 404 as a successful empty read."""

target = processes(
    "consul",
    {**NODES, "c1": None, "c2": None},
    settings={"read": "consistent"},
    allowed={"read": ("consistent", "default", "stale")},
    bugs=BUGS,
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
