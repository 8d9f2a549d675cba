"""A template for targets that check that a storage server never loses an acknowledged write.

Such a target has a `client.py` in its folder, with the commands `HOSTS add VALUE` and `HOSTS read`.
Client c1 adds values, and c2 reads them all at the end.
"""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from demi.authoring.builder import TargetBuilder
from demi.authoring.faults import input as put
from demi.authoring.programs import Command, processes_in
from demi.core.events import Wait
from demi.core.target import Bug
from demi.targets.redis import nothing_lost


def acknowledged(
    file: str,
    name: str,
    doc: str | None,
    servers: Mapping[str, Command],
    *,
    faults: Mapping[str, Sequence[str]],
    loses: tuple[str, str, dict[str, Any]],
    client: Command = None,
    others: Mapping[str, Command] | None = None,
    steps: int = 200,
    wait: Wait | None = None,
    **options: Any,
) -> TargetBuilder:
    """Build a target that checks that no acknowledged value is lost.

    Args:
        file, doc: The file and the docstring of the target's module.
        faults: The nodes that each kind of fault may hit.
        loses: A named bug, as its name, description and settings.
        client: None, or a `Server` without a command that gives the clients' environment.
        others: Further nodes, which clients do not contact.
        wait: How long to wait before the final read; by default, half of the steps.
        options: Passed on to `demi.processes`.
    """
    bug, what, settings = loses
    hosts = ",".join(f"{{{server}}}" for server in servers)
    chosen: Any = {
        "doc": doc,
        "items": (2, 5),
        "steps": steps,
        "postfix": [wait or Wait(steps=steps // 2), put("c2", "read")],
        "bugs": [Bug(bug, what, settings, "nothing_lost")],
        **options,
    }
    nodes = {**servers, **(others or {}), "c1": client, "c2": client}
    target = processes_in(Path(file).parent, name, nodes, None, "ordered", chosen)
    for fault, where in faults.items():
        target.fault(fault, *where, weight=1 / len(where))
    target.history(nothing_lost)

    @target.input("c1", weight=3, value=[*"abcdefghijklmnopqrstuvwxyz"])
    def add(value: str) -> list[str]:
        """Store a value, and wait until that is acknowledged."""
        return [sys.executable, "-S", "client.py", hosts, "add", value]

    @target.input("c2")
    def read() -> list[str]:
        """Read all values."""
        return [sys.executable, "-S", "client.py", hosts, "read"]

    return target
