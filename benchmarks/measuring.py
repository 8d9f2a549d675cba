"""What the benchmarks of several folders share: counting CPU time, and loading a target.

It imports demi only inside functions, so that a script can measure the demi of another interpreter.
"""

from __future__ import annotations

import ctypes
import os
from contextlib import suppress
from pathlib import Path
from typing import Any

SET_CHILD_SUBREAPER, CLONE_PARENT, CLONE_THREAD = 36, 0x8000, 0x10000


def cpu_seconds_of_tree(pid: int) -> float:
    """Return the CPU seconds that a running process and its descendants have used. Needs Linux."""
    with suppress(OSError):
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
        tasks = Path(f"/proc/{pid}/task").glob("*/children")
        children = [int(child) for task in tasks for child in task.read_text().split()]
        own = sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK")
        return own + sum(map(cpu_seconds_of_tree, children))
    return 0.0


def adopt_orphans() -> None:
    """Become the parent of processes that lose theirs, whose time would otherwise not be counted."""
    ctypes.CDLL(None).prctl(SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def adopt_restored_processes() -> None:
    """Become the parent of processes that are restored from a checkpoint.

    They would be children of the checkpoint's frozen process, and their time would count only at its end.
    """
    from demi.interpose.processes.checkpoints.injection import Injector

    clone = Injector.clone

    def clone_as_sibling(injector: Injector, flags: int, address: int = 0) -> Any:
        is_restored_process = flags and not flags & CLONE_THREAD
        return clone(injector, flags | CLONE_PARENT if is_restored_process else flags, address)

    Injector.clone = clone_as_sibling


def load(name: str) -> Any:
    """Return a target by its name, or HashiCorp's Raft library with N members for `raft*N`."""
    from demi.engine.loading.loader import load_target
    from demi.engine.loading.settings import read_configuration

    if not name.startswith("raft*"):
        return load_target(name, read_configuration(Path.cwd())).target
    import demi
    from demi.targets.hashicorp_raft.build import compile_node
    from demi.targets.hashicorp_raft.safety import Agreement

    members = [f"n{number + 1}" for number in range(int(name.removeprefix("raft*")))]
    peers = [f"{member}={{{member}}}:7000" for member in members]
    servers = {
        member: demi.Server([str(compile_node()), member, *peers], shows={"at": r"^state (\d+)"})
        for member in members
    }
    builder = demi.processes("raft", servers, prefix=[demi.Wait(seconds=2)])
    builder.check(Agreement(members))
    return builder.target
