"""Let the holds of a target's runs take effect, whether a search, a scenario or the fault `stall` asks."""

from __future__ import annotations

from collections.abc import Callable

from msgspec.structs import replace

from demi.core.errors import TargetError
from demi.interpose.processes.holds.function_traps import stall_function
from demi.interpose.processes.holds.goroutines import GoroutineTraps
from demi.interpose.processes.holds.model import Hold
from demi.interpose.processes.holds.node import NodeHolds
from demi.interpose.processes.holds.programs import attach, follow_plan
from demi.interpose.processes.holds.statements import may_hold, statements_of


def arm(holds: NodeHolds, hold: Hold, settle: Callable[[], object]) -> None:
    """Let a hold take effect in the programs that a node runs now or later.

    `settle` runs the node, so that the agents in Python programs learn of it. Raises TargetError if the
    hold names a place that the running programs do not have.
    """
    if hold.is_stall:
        stall_function(holds, hold.function, hold.seconds)
        return
    if not holds:
        holds.has_lines = bool
        for process in holds.node.processes:
            attach(holds, process)
    _require_one_processor(holds)
    is_exact = hold.function or not hold.line
    if not is_exact and hold.file.endswith(".py"):
        _arm_python_line(holds, hold, settle)
        return
    for exact in [hold] if is_exact else _resolve_compiled_line(holds, hold):
        holds.arm(exact)
    follow_plan(holds)
    if holds.node.queue:
        settle()


def _require_one_processor(holds: NodeHolds) -> None:
    """Raise TargetError if a Go program got further processors before its node had holds.

    A held goroutine would stop their timers, and the program would seem to hang.
    """
    traps = [process.hold_traps for process in holds.node.processes]
    counts = [one.count_processors() for one in traps if isinstance(one, GoroutineTraps)]
    if max(counts, default=0) > 1:
        raise TargetError(
            f"a Go program of {holds.node.name} has raised GOMAXPROCS, so no goroutine can be held",
            remedy="pass holds=True to demi.processes, or --set holds=true",
        )


def _no_such_line(holds: NodeHolds, hold: Hold, lines: set[int], remedy: str) -> TargetError:
    """Return the error for a line that is not among those of its file at which a thread can be held."""
    if lines:
        nearest = min(sorted(lines), key=lambda line: abs(line - hold.line))
        remedy = f"the nearest line before which a thread can wait is {nearest}"
    what = f"no program of {holds.node.name} can be held at {hold.file}:{hold.line}"
    return TargetError(what, remedy=remedy)


def _resolve_compiled_line(holds: NodeHolds, hold: Hold) -> list[Hold]:
    """Return the holds for a line that a user has named, one for each function with a copy of it."""
    traps = [process.hold_traps for process in holds.node.processes if process.hold_traps]
    sites = [site for one in traps for site in one.program.sites.values()]
    places = {site.place for site in sites if hold.is_in_file(site.path)}
    exact = sorted(place for place in places if place.line == hold.line and not place.part)
    if not exact:
        remedy = "name a source file of a compiled program that has debug information"
        raise _no_such_line(holds, hold, {place.line for place in places}, remedy)
    return [
        # The count of a place goes on from an earlier hold.
        replace(
            hold,
            file=place.file,
            function=place.function,
            visit=hold.visit + max(one.visits_of(place) for one in traps),
        )
        for place in exact
    ]


def _arm_python_line(holds: NodeHolds, hold: Hold, settle: Callable[[], object]) -> None:
    """Arm a hold at a line that a user has named. Its function is known once a thread gets there."""
    if not holds.has_agents:
        raise TargetError(
            f"the Python programs of {holds.node.name} were not started for holds",
            remedy="pass holds=True to demi.processes, or --set holds=true",
        )
    holds.unresolved.append(hold)
    follow_plan(holds)
    settle()
    if not any(process.has_agent for process in holds.node.processes):
        return  # Only a later command can have that file.
    paths = [path for path in holds.loaded_files if hold.is_in_file(path)]
    lines = {
        line
        for path in paths
        for line in statements_of(path) or ()
        if may_hold(path, line, "", True)
    }
    if hold.line not in lines:
        remedy = "name a file that the program has imported by then"
        raise _no_such_line(holds, hold, lines, remedy)
