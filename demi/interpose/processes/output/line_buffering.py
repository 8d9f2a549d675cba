"""Make a server's output appear when it is printed, although it does not go to a terminal.

Python obeys an environment variable. glibc writes whole lines to a device that has the number of a
pseudo-terminal, without asking `isatty`, which stays false so that nothing is printed in colour.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Collection

from demi.core.locations import WORKLOAD_FILE
from demi.interpose.processes.holds.program_lines import is_users_program
from demi.interpose.processes.kernel.process import Process
from demi.interpose.processes.languages.java_stack import JavaRuntime
from demi.interpose.processes.languages.stacks import runtime_of
from demi.interpose.processes.programs.program import INSTALLS, Server

ENVIRONMENT = {"PYTHONUNBUFFERED": "1"}
TERMINAL_MODE = stat.S_IFCHR | 0o620
TERMINAL_DEVICE = 136 << 8  # /dev/pts/0


def is_watched(server: Server, nodes: Collection[Server]) -> bool:
    """Return whether a server's lines are read as they come: by its patterns, or during the start of a
    ready-made workload among `nodes`.

    A Maelstrom node that does not flush would fail under Maelstrom, so it must not work here.
    """
    words = server.words
    if not words or server.maelstrom or WORKLOAD_FILE in words:
        return False
    if os.path.basename(words[0]) in INSTALLS:  # Those flush their logs themselves.
        return False
    return bool(server.shows or server.fatal) or any(
        WORKLOAD_FILE in other.files for other in nodes
    )


def may_use_stdio(process: Process) -> bool:
    """Return whether a process runs a compiled program of the user's that is neither Go nor Python."""
    return is_users_program(os.readlink(f"/proc/{process.pid}/exe")) and isinstance(
        runtime_of(process), JavaRuntime | None
    )
