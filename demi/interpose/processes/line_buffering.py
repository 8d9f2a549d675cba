"""Make a server's output appear when it is printed, although it does not go to a terminal.

Python obeys an environment variable. glibc writes whole lines to a device that has the number of a
pseudo-terminal, without asking `isatty`, which stays false so that nothing is printed in colour.
"""

from __future__ import annotations

import os
import stat

from demi.core.locations import WORKLOAD_FILE
from demi.interpose.processes.holds.program_lines import is_users_program
from demi.interpose.processes.process import Process
from demi.interpose.processes.program import INSTALLS, Server
from demi.interpose.processes.stacks import runtime_of

ENVIRONMENT = {"PYTHONUNBUFFERED": "1"}
TERMINAL_MODE = stat.S_IFCHR | 0o620
TERMINAL_DEVICE = 136 << 8  # /dev/pts/0


def is_watched(server: Server) -> bool:
    """Return whether it matters when a node's lines appear, and the node may not see to that itself.

    A program that exits empties its buffers then. A Maelstrom node that does not flush would fail under
    Maelstrom, so it must not work here.
    """
    words = server.words
    if not words or server.maelstrom or WORKLOAD_FILE in words:
        return False
    is_installed = os.path.basename(words[0]) in INSTALLS
    return bool(server.shows or server.fatal) or not (server.ends or is_installed)


def may_use_stdio(process: Process) -> bool:
    """Return whether a process runs a compiled program of the user's that is neither Go nor Python."""
    return is_users_program(os.readlink(f"/proc/{process.pid}/exe")) and runtime_of(process) is None
