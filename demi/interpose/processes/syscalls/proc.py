"""What programs read of processes in `/proc`: those of their node, by the numbers that they know.

The kernel has other numbers, and its figures differ from run to run, so the two files with figures are
written here.  The rest of a process is what the kernel says.

Not here: files that tell of the machine (`program.py`).
"""

from __future__ import annotations

import re
import shutil
from pathlib import Path

from demi.interpose.processes.node import ProcessNode
from demi.interpose.processes.process import Process

NOWHERE = "/proc/none"
_NAMED = re.compile(r"/proc/(self|\d+)(?=/|$)")
_ALIKE = ["Umask", "Uid", "Gid", "Groups", "SigPnd", "ShdPnd", "SigBlk", "SigIgn", "SigCgt"]
_FIGURES = (
    "TracerPid:\t0\nVmPeak:\t102400 kB\nVmSize:\t102400 kB\nVmHWM:\t10240 kB\nVmRSS:\t10240 kB\n"
    "Cpus_allowed:\t1\nCpus_allowed_list:\t0\n"
)
_UNUSED = " 0" * 28
_FIRST = 1
"""The number of the first process of a machine, which belongs to no node."""


def list_processes(node: ProcessNode) -> str:
    """A folder that lists the processes of the node, and not those of this machine."""
    place = node.room("proc")
    shutil.rmtree(place, ignore_errors=True)
    for name in (*[str(one.number) for one in node.processes], "self", "meminfo", "stat", "uptime"):
        Path(place, name).mkdir(parents=True)
    return place


def translate(node: ProcessNode, own: Process, path: str) -> str:
    """A path in `/proc` as the kernel has it; that of the process itself begins with `/proc/self`."""
    found = _NAMED.match(path)
    if found is None:
        return path
    rest, wanted = path[found.end() :], own
    if found[1] != "self":
        number = int(found[1])
        known = [
            one for one in node.processes if number in [t.number for t in one.threads.values()]
        ]
        if not known:
            return path if number == _FIRST else NOWHERE
        wanted = known[0]
    if rest in ("/status", "/stat"):
        place = node.room(f"process{wanted.number}{rest.replace('/', '_')}")
        text = (_state if rest == "/stat" else _status)(wanted, "R" if wanted is own else "S")
        if node.written_for.get(place) != text:  # some servers ask in each of their rounds
            Path(place).write_text(text, "utf-8")
            node.written_for[place] = text
        return place
    return f"/proc/{'self' if wanted is own else wanted.pid}{rest}"


def _above(process: Process) -> int:
    parent = process.parent
    return parent.number if parent is not None and parent.ended is None else _FIRST


def _status(process: Process, doing: str) -> str:
    told = Path(f"/proc/{process.pid}/status").read_text("utf-8", "replace").splitlines()
    alike = "".join(f"{line}\n" for line in told if line.partition(":")[0] in _ALIKE)
    return (
        f"Name:\t{process.name()}\nState:\t{doing}\nTgid:\t{process.number}\nPid:\t{process.number}\n"
        f"PPid:\t{_above(process)}\nThreads:\t{len(process.threads)}\n{_FIGURES}{alike}"
    )


def _state(process: Process, doing: str) -> str:
    return (
        f"{process.number} ({process.name()}) {doing} {_above(process)} {process.group} {process.session}"
        f" 0 -1 0 0 0 0 0 0 0 0 0 20 0 {len(process.threads)} 0 100 104857600 2560{_UNUSED}\n"
    )
