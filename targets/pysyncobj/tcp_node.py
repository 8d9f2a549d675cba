"""The program of one `pysyncobj-tcp` node, written as any user of the library would write it."""

from __future__ import annotations

import os
import threading
import time
from typing import Any

import pysyncobj

PORT = 4321
NEVER = 10**9  # log compaction would gzip with a time stamp; connections are lost by cuts only
NODE: list[Any] = []


class Machine(pysyncobj.SyncObj):  # type: ignore[misc]
    """The replicated object under test, with a single command that has no side effect."""

    def __dir__(self) -> list[str]:
        """List only the replicated methods, which speeds up the library's scan of each new node."""
        return ["command", "command_v0"]  # the library looks for replicated methods; this is faster

    @pysyncobj.replicated  # type: ignore[untyped-decorator, unused-ignore]
    def command(self, value: object) -> Any:
        """Return `value`, when applied in log order on each node."""
        return value


def main(name: str) -> None:
    """Start the node `name`, and block forever."""
    peers = [f"{peer}:{PORT}" for peer in os.environ["PEERS"].split(",") if peer != name]
    conf = pysyncobj.SyncObjConf(
        autoTick=True,
        autoTickPeriod=float(os.environ["TICK"]),
        journalFile=f"{name}.journal",
        commandsWaitLeader=False,
        connectionTimeout=NEVER,
        logCompactionMinEntries=NEVER,
        logCompactionMinTime=NEVER,
    )
    NODE.append(Machine(f"{name}:{PORT}", peers, conf))
    threading.Event().wait()


def command(value: Any) -> None:
    """Submit a command to this process's node, waiting until it has started."""
    while not NODE:
        time.sleep(0.1)
    NODE[0].command(value)
