"""Give the processes of a node the places that their programs have."""

from __future__ import annotations

import os

from msgspec.structs import replace

from demi.core.errors import TargetError
from demi.interpose.processes.holds.breakpoints import ThreadTraps
from demi.interpose.processes.holds.goroutines import GoroutineTraps
from demi.interpose.processes.holds.model import LOOPBACK, SYSTEM_CALL, Hold
from demi.interpose.processes.holds.node import NodeHolds
from demi.interpose.processes.holds.outside import watch_loopback
from demi.interpose.processes.holds.program_lines import read_program
from demi.interpose.processes.process import Process


def attach(holds: NodeHolds, process: Process) -> None:
    """Give a process that has just loaded a program the breakpoints that it needs."""
    process.has_agent, process.hold_traps = False, None
    link = f"/proc/{process.pid}/exe"
    try:
        program = holds.has_lines(os.readlink(link)) and read_program(link, holds.project)
    except TargetError:  # A helper whose goroutines cannot be held still runs.
        return
    if program and program.sites:
        kind = GoroutineTraps if program.is_go else ThreadTraps
        process.hold_traps = kind(holds, program, process)
        process.hold_traps.follow_plan()


def resolve_line(holds: NodeHolds, hold: Hold) -> list[Hold]:
    """Return the holds for a line that a user has named, one for each function with a copy of it.

    Raises TargetError if no running program has a place there.
    """
    processes = (process for process in holds.node.processes if process.hold_traps)
    sites = [site for process in processes for site in process.hold_traps.program.sites.values()]
    places = {site.place for site in sites if f"/{site.path}".endswith(f"/{hold.file}")}
    exact = sorted(place for place in places if place.line == hold.line and not place.part)
    if not exact:
        remedy = "name a source file of a compiled program that has debug information"
        if places:
            nearest = min(sorted(places), key=lambda place: abs(place.line - hold.line))
            remedy = f"the nearest line with a statement is {nearest.line}"
        what = f"no program of {holds.node.name} can be held at {hold.file}:{hold.line}"
        raise TargetError(what, remedy=remedy)
    found = []
    for place in exact:
        # The count of a place goes on from an earlier hold.
        traps = (process.hold_traps for process in holds.node.processes if process.hold_traps)
        visit = hold.visit + max(one.visits_of(place) for one in traps)
        found.append(replace(hold, file=place.file, function=place.function, visit=visit))
    return found


def follow_plan(holds: NodeHolds) -> None:
    """Watch the places that a node's holds and its survey need, in the processes that run already."""
    files = {place.file for place in holds.armed}
    is_survey = holds.survey is not None
    holds.watches_calls = is_survey or bool(holds.yielding) or SYSTEM_CALL in files
    if is_survey or LOOPBACK in files:
        watch_loopback(holds)
    for process in holds.node.processes:
        if process.hold_traps is not None:
            process.hold_traps.follow_plan()
