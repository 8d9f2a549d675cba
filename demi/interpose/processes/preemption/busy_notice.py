"""Tell the user which function keeps a node busy, since a run seems to hang meanwhile."""

from __future__ import annotations

import re

from demi.core.phase import post_urgent_notice
from demi.interpose.processes.kernel.node import ProcessNode
from demi.interpose.processes.kernel.process import Thread
from demi.interpose.processes.languages.stacks import name_running_function

_notices: dict[str, str] = {}
"""The first text for each function. Equal texts are shown once, but a loop may stop at any of its lines."""


def note_busy_thread(node: ProcessNode, thread: Thread) -> None:
    """Name the function in which a thread runs on and on without a system call."""
    address = thread.tracee.pc
    if address in node.busy_notices:
        return  # A known loop comes here in every step.
    place = name_running_function(thread)
    text = _notices.setdefault(
        re.sub(r":\d+\)$", "", place),
        f"a thread keeps running in {place} without a system call, which makes runs slow; if that is a"
        " busy loop, let it block or sleep in each round",
    )
    node.busy_notices[address] = text
    post_urgent_notice(text)
