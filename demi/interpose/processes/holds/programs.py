"""Give the processes of a node the places that their programs have."""

from __future__ import annotations

import os

from demi.core.errors import TargetError
from demi.interpose.processes.agent.lost_runners import describe_lost_runner
from demi.interpose.processes.holds.breakpoints import ThreadTraps
from demi.interpose.processes.holds.goroutines import GoroutineTraps
from demi.interpose.processes.holds.model import LOOPBACK, SYSTEM_CALL
from demi.interpose.processes.holds.node import NodeHolds
from demi.interpose.processes.holds.outside import watch_loopback
from demi.interpose.processes.holds.program_lines import read_program
from demi.interpose.processes.kernel.process import Process


def attach(holds: NodeHolds, process: Process) -> None:
    """Give a process that has just loaded a program the breakpoints that it needs."""
    process.has_agent = False
    process.hold_traps = None
    if holds.has_lines is None:
        return
    if not holds.chosen_runner and (
        lost := describe_lost_runner(process.pid, ("pytest", "unittest"))
    ):
        holds.lost_runners.append(lost)
    link = f"/proc/{process.pid}/exe"
    try:
        program = holds.has_lines(os.readlink(link)) and read_program(link, holds.project)
    except TargetError:  # A helper whose goroutines cannot be held still runs.
        return
    if program and program.sites:
        kind = GoroutineTraps if program.is_go else ThreadTraps
        process.hold_traps = kind(holds, program, process)
        process.hold_traps.follow_plan()
        if not (program.is_go or holds.is_in_target):
            process.hold_traps.await_libraries()


def follow_plan(holds: NodeHolds) -> None:
    """Watch the places that a node's holds and its survey need, in the processes that run already."""
    files = {place.file for place in holds.armed}
    # The search of a target has places at system calls, and late messages, by other means.
    is_survey = holds.survey is not None and not holds.is_in_target
    holds.watches_calls = is_survey or bool(holds.yielding) or SYSTEM_CALL in files
    if is_survey or LOOPBACK in files:
        watch_loopback(holds)
    for process in holds.node.processes:
        if process.hold_traps is not None:
            process.hold_traps.follow_plan()
    holds.up_to_date.clear()
    while holds.listeners:
        thread = holds.listeners.pop(0)
        if thread.process.ended is None and thread.process.threads.get(thread.tracee.tid) is thread:
            holds.node.ready(thread)


class _WindowAlarm:
    """An alarm of a node that sets its breakpoints."""

    def __init__(self, holds: NodeHolds, at: int) -> None:
        self._holds = holds
        self.at: int | None = at

    def ring(self, now: int) -> None:
        """Let the visits of places in machine code count from now on, if their time has come."""
        if self.at is not None and self.at <= now:
            self.at = None
            self._holds.is_early = False
            follow_plan(self._holds)


def count_visits_later(holds: NodeHolds, seconds: float) -> None:
    """Let compiled programs run at full speed for some virtual time, and count visits only afterwards."""
    holds.since = seconds
    holds.is_early = True
    holds.node.alarms.append(_WindowAlarm(holds, holds.began + round(seconds * 1e9)))
