"""The target `maelstrom` of release 0.4.0 and earlier ones, whose traces replay on it.

Its workloads are echo, broadcast and lin-kv, with three nodes and a process of `client.py` for each.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from demi.authoring.builder import TargetBuilder
from demi.authoring.faults import input as put
from demi.authoring.programs import processes
from demi.core.errors import TargetError, nearest
from demi.core.events import Wait
from demi.core.target import Bug, Config, Target
from demi.history.invariants import Linearizable
from demi.history.models import Register
from demi.history.operations import OK, Operation
from demi.interpose.processes.programs.program import Server, split_command

OURS = "node.py"
NODES = ("n1", "n2", "n3")
CLIENTS = ("c1", "c2", "c3")


def is_sample(command: str) -> bool:
    return command.split()[:1] == [OURS]


def node(command: str, topology: bool) -> Server:
    """Describe a Maelstrom node.

    Args:
        command: Its command line; files in it are resolved against the current folder.
        topology: Whether it is sent a list of its neighbours.
    """
    given = f"{sys.executable} -S {Path(__file__).with_name(OURS)}"
    words = split_command(command.replace(OURS, given, 1) if is_sample(command) else command)
    found = [str(Path(word).resolve()) if Path(word).is_file() else word for word in words]
    return Server(found, maelstrom="topology" if topology else True)


def client(name: str, to: str) -> Server:
    """Describe the client process `name`, which sends its requests to the node `to`."""
    return Server([sys.executable, "-S", "client.py", name, to], maelstrom=True)


def workload(name: str, **options: Any) -> TargetBuilder:
    """Begin the target for a Maelstrom workload, with three nodes and one client for each."""
    clients = {
        client_name: client(client_name, to) for client_name, to in zip(CLIENTS, NODES, strict=True)
    }
    made = processes(
        "maelstrom",
        {**dict.fromkeys(NODES, node), **clients},
        settings={"command": OURS, "topology": name == "broadcast"},
        spacing=(0, 0),
        **options,
    )
    if name != "echo":
        made.fault("cut", *NODES, weight=0.5)
    return made


echo = workload("echo", items=(2, 6))


@echo.input(*CLIENTS, echo=range(100))
def say(echo: int) -> dict[str, object]:
    """Send an echo request to a node."""
    return {"body": {"type": "echo", "echo": echo}, "gives": "echo"}


@echo.history
def echoes(operations: Sequence[Operation]) -> str | None:
    """Each echo response equals its request."""
    wrong = (
        operation
        for operation in operations
        if operation.status == OK and operation.result != operation.argument
    )
    return next((f"{operation.text}" for operation in wrong), None)


_READS = [put(client, "read", {"last": True}) for client in CLIENTS]
broadcast = workload("broadcast", items=(2, 6), steps=600, postfix=[Wait(), *_READS])


@broadcast.input(*CLIENTS, weight=2, message=lambda draw: draw.number)
def tell(message: int) -> dict[str, object]:
    """Ask a node to broadcast a message to all nodes."""
    return {"body": {"type": "broadcast", "message": message}}


@broadcast.input(*CLIENTS, last=[False])
def read(last: bool) -> dict[str, object]:
    """Read the messages that a node has. `last` marks the final read, after quiescence."""
    return {"body": {"type": "read"}, "gives": "messages"}


@broadcast.history
def everybody_knows(operations: Sequence[Operation]) -> str | None:
    """In the end each node has every message that was acknowledged."""
    done = [operation for operation in operations if operation.status == OK]
    for seen in (operation for operation in done if operation.f == "read" and operation.argument):
        for told in (operation for operation in done if operation.f == "tell"):
            if told.argument not in seen.result:
                return f"{told.text} was acknowledged, and in the end {seen.text}"
    return None


kv = workload("lin-kv", items=(4, 9))
kv.check(Linearizable(Register()))
KEYS = range(2)


@kv.input(*CLIENTS, key=KEYS, value=range(5))
def write(key: int, value: int) -> dict[str, object]:
    """Write a value under a key."""
    return {"body": {"type": "write", "key": key, "value": value}}


@kv.input(*CLIENTS, key=KEYS, old=range(5), new=range(5))
def cas(key: int, old: int, new: int) -> dict[str, object]:
    """Set a key to `new` if its value is `old`."""
    return {"body": {"type": "cas", "key": key, "from": old, "to": new}}


def _read_key(key: int) -> dict[str, object]:
    """Read the value of a key."""
    return {"body": {"type": "read", "key": key}, "gives": "value"}


_read_key.__name__ = "read"
kv.input(*CLIENTS, weight=2, key=KEYS)(_read_key)

WORKLOADS = {"echo": echo.target, "broadcast": broadcast.target, "lin-kv": kv.target}


def _workload_target(config: Config) -> Target:
    """Return the target of the configured workload. Raises TargetError for an unknown one."""
    name = str(config["workload"])
    if name not in WORKLOADS:
        raise TargetError(
            f"Maelstrom has no workload called {name!r}", remedy=nearest(name, WORKLOADS)
        )
    return WORKLOADS[name]


def _settings(config: Config) -> Config:
    """Return the configuration with `topology` enabled only for the broadcast workload."""
    return {**config, "topology": config["topology"] and config["workload"] == "broadcast"}


_BUGS = {
    "lost_message": (
        "broadcast",
        "a broadcast message is sent to the other nodes once, without retries",
        "everybody_knows",
    ),
    "old_read": ("lin-kv", "a node answers reads from its own stale copy", "Linearizability"),
}
target = replace(
    broadcast.target,
    doc="nodes in any language that speak Maelstrom's protocol",
    make=lambda config: _workload_target(config).make(_settings(config)),
    invariants=lambda config: _workload_target(config).invariants(config),
    profile=lambda config: _workload_target(config).profile(config),
    defaults={"command": OURS, "workload": "broadcast", "topology": True},
    since={"topology": False},
    programs=("command", "workload"),
    bugs={
        name: Bug(name, doc, {"workload": load, "command": OURS}, finds)
        for name, (load, doc, finds) in _BUGS.items()
    },
)
