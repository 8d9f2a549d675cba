"""Show programs only their own node's processes in `/proc`, under their virtual ids.

The kernel's ids and figures differ between runs, so `stat` and `status` are generated here. All other
files of a process come from the kernel.
"""

from __future__ import annotations

import re
import shutil
from pathlib import Path

from demi.interpose.processes.kernel.machine_files import SAME_EVERYWHERE
from demi.interpose.processes.kernel.node import ProcessNode
from demi.interpose.processes.kernel.process import Process

NOWHERE = "/proc/none"
_NAMED = re.compile(r"/proc/(self|\d+)(?=/|$)")
_REPEATABLE_FIELDS = [
    "Umask",
    "Uid",
    "Gid",
    "Groups",
    "SigPnd",
    "ShdPnd",
    "SigBlk",
    "SigIgn",
    "SigCgt",
]
_CONSTANT_FIELDS = (
    "TracerPid:\t0\nVmPeak:\t102400 kB\nVmSize:\t102400 kB\nVmHWM:\t10240 kB\nVmRSS:\t10240 kB\n"
    "Cpus_allowed:\t1\nCpus_allowed_list:\t0\n"
)
_UNUSED = " 0" * 28
_FIRST = 1
"""The id of the init process. As in a container, its folder in `/proc` is that of the node's program."""


def list_processes(node: ProcessNode) -> str:
    """Create and return a folder that stands in for `/proc` and lists only the node's processes."""
    place = node.room("proc")
    shutil.rmtree(place, ignore_errors=True)
    for name in (
        *[str(process.number) for process in node.processes],
        "self",
        "meminfo",
        "stat",
        "uptime",
    ):
        Path(place, name).mkdir(parents=True)
    return place


def translate(node: ProcessNode, own: Process, path: str) -> str:
    """Translate a `/proc` path with a virtual process id to the real or generated file."""
    found = _NAMED.match(path)
    if found is None:
        return path
    rest = path[found.end() :]
    wanted = own
    if found[1] == str(_FIRST):
        is_simulated = f"/proc/self{rest}" in SAME_EVERYWHERE
        wanted = own if is_simulated or node.main is None else node.main
    elif found[1] != "self":
        number = int(found[1])
        known = [
            process
            for process in node.processes
            if number in [t.number for t in process.threads.values()]
        ]
        if not known:
            return path if number == _FIRST else NOWHERE
        wanted = known[0]
    if rest in ("/status", "/stat"):
        place = node.room(f"process{wanted.number}{rest.replace('/', '_')}")
        text = (_format_stat if rest == "/stat" else _format_status)(
            wanted, "R" if wanted is own else "S"
        )
        if node.generated_files.get(place) != text:  # Some servers read it in every iteration.
            Path(place).write_text(text, "utf-8")
            node.generated_files[place] = text
        return place
    return f"/proc/{'self' if wanted is own else wanted.pid}{rest}"


def _parent_id(process: Process) -> int:
    """Return the virtual id of a process's parent, or 1 if that has ended."""
    parent = process.parent
    return parent.number if parent is not None and parent.ended is None else _FIRST


def _format_status(process: Process, state: str) -> str:
    """Return the text of `/proc/PID/status` for a process in the state `state`."""
    told = Path(f"/proc/{process.pid}/status").read_text("utf-8", "replace").splitlines()
    if process.root is not None:
        user, group, groups, _ = process.identity
        ids = {"Uid": (*user, user[1]), "Gid": (*group, group[1]), "Groups": groups}
        told = [line for line in told if line.partition(":")[0] not in ids]
        told += ["\t".join([f"{name}:", *map(str, values)]) for name, values in ids.items()]
    alike = "".join(f"{line}\n" for line in told if line.partition(":")[0] in _REPEATABLE_FIELDS)
    return (
        f"Name:\t{process.name()}\nState:\t{state}\nTgid:\t{process.number}\nPid:\t{process.number}\n"
        f"PPid:\t{_parent_id(process)}\nThreads:\t{len(process.threads)}\n{_CONSTANT_FIELDS}{alike}"
    )


def _format_stat(process: Process, state: str) -> str:
    """Return the text of `/proc/PID/stat` for a process in the state `state`."""
    return (
        f"{process.number} ({process.name()}) {state} {_parent_id(process)} {process.group} {process.session}"
        f" 0 -1 0 0 0 0 0 0 0 0 0 20 0 {len(process.threads)} 0 100 104857600 2560{_UNUSED}\n"
    )
