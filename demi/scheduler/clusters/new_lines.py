"""Find the code that the servers have run around a fault, and watch whether other runs reach it."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple

from demi.core.branching import share_start, starting_cold
from demi.core.clusters.checks import limit_of
from demi.core.locations import (
    CodePoint,
    SupportsCodeWatch,
    is_of_transport_library,
)
from demi.core.world import supports
from demi.faults.recognize import is_fault, is_repair
from demi.scheduler.execute import Subject, execute
from demi.scheduler.outcome import Observer, Observers
from demi.scheduler.replay import StrictReplay
from demi.scheduler.run_code import REACTION_SECONDS, LineLog, WatchedStep, log_lines
from demi.trace.model import Trace


class RanCode(NamedTuple):
    """What the servers have run, in the order in which they first did.

    Attributes:
        lines: Those before the last fault, or without one before the failure began to show.
        later_lines: Those that only their reaction to it has run.
        last_new: Where its victim has last entered code that was new before it.
    """

    lines: Sequence[CodePoint] = ()
    later_lines: Sequence[CodePoint] = ()
    last_new: CodePoint | None = None


def find_ran_code(subject: Subject, trace: Trace) -> RanCode:
    """Return what the servers have run until they had reacted to the last fault of a trace."""
    log = log_lines(subject, trace) if len(trace) > 1 else None
    if log is None:
        return RanCode()
    faults = [at for at, one in enumerate(trace) if one.is_external and is_fault(one.external())]
    fault_step = faults[-1] if faults else _find_first_symptom(subject, trace)
    # The failing step may run code that only a failure does.
    end = min(len(trace) - 1, _find_end_of_reaction(trace, fault_step))
    earlier = log.steps[:fault_step]
    lines = _list_own_lines(earlier)
    victims = trace.entries[fault_step].name.nodes if faults else ()
    of_victims = (step for step in earlier if subject.world.names[step.node] in victims)
    new = [line for step in of_victims for line in _list_own_lines([step])[:1]]
    return RanCode(lines, _list_own_lines(log.steps[:end])[len(lines) :], new[-1] if new else None)


def _find_first_symptom(subject: Subject, trace: Trace) -> int:
    """Return the number of steps before the failing one, or before the wait that a hang has outlasted."""
    last = len(trace) - 1
    if trace.violation is None or not trace.violation.detail.is_hang:
        return last
    began = (trace.entries[last].time or 0.0) - limit_of(
        subject.invariants, trace.violation.invariant
    )
    return next((at for at, entry in enumerate(trace) if (entry.time or 0.0) > began), last)


def _find_end_of_reaction(trace: Trace, fault_step: int) -> int:
    """Return the number of steps after which a run only waits for its verdict."""
    later = trace.entries[fault_step:]
    repairs = (entry for entry in later if entry.is_external and is_repair(entry.external()))
    end = max(entry.time or 0.0 for entry in (later[0], *repairs)) + REACTION_SECONDS
    late = (at for at, entry in enumerate(later, fault_step) if (entry.time or 0.0) > end)
    return next(late, len(trace))


def replay_under(
    subject: Subject, trace: Trace, observer: Observer, steps: int | None = None
) -> None:
    """Replay a trace, or its first steps, for an observer."""
    steps = len(trace) if steps is None else steps
    replay = StrictReplay(trace, subject.world, steps)
    share_start(subject.world, trace.header.shared_start)
    execute(subject, replay, trace.header.seed, steps=steps, observer=Observers(replay, observer))


def _list_own_lines(steps: Sequence[WatchedStep]) -> list[CodePoint]:
    lines = dict.fromkeys(line for step in steps for line in step.lines)
    return [line for line in lines if not is_of_transport_library(line.path)]


def watch_lines(subject: Subject, run: Callable[[Observer], object]) -> list[CodePoint]:
    """Make a run, and return the lines that the servers execute, as far as those can be seen."""
    world = subject.world
    if not supports(world, SupportsCodeWatch):
        return []
    with starting_cold(subject.world):
        run(log := LineLog(subject.world))
    return _list_own_lines(log.steps)
