"""Find the code that the servers have run around a fault, and watch whether other runs reach it."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from typing import NamedTuple

from demi.core.branching import share_start, starting_cold
from demi.core.clusters.checks import limit_of
from demi.core.errors import DemiError
from demi.core.events import Event
from demi.core.locations import (
    UNUSUAL,
    CodePoint,
    CodeWatch,
    LineQuery,
    SupportsCodeWatch,
    is_of_transport_library,
)
from demi.core.world import Step, supports
from demi.faults.recognize import is_fault, is_repair
from demi.scheduler.execute import Subject, execute
from demi.scheduler.outcome import Observer, Observers
from demi.scheduler.replay import StrictReplay
from demi.scheduler.run_code import REACTION_SECONDS
from demi.trace.model import Trace

MAX_STEPS_WITHOUT_SOURCE = 500
"""A replay is given up if no line of these first steps has a source file. It is a guess."""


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


class _LacksSource(BaseException):
    pass


class _NewLines:
    """An observer that notes the lines which each server runs for the first time.

    Attributes:
        first_lines: The node and the first such line of each step that has one.
    """

    def __init__(self, world: SupportsCodeWatch) -> None:
        self._world = world
        self.watch: CodeWatch | None = None
        self.seen: dict[tuple[int, CodePoint], None] = {}
        self.first_lines: list[tuple[int, CodePoint]] = []

    def began(self, boot: Step) -> None: ...

    def before(self, event: Event, enabled: Sequence[Event]) -> None:
        self.watch = self.watch or self._world.watch_code(LineQuery())
        self.watch.begin_step(event)

    def after(self, step: Step) -> None:
        assert self.watch is not None
        lines = [
            (one.node, one.stack[0]) for one in self.watch.take_stacks() if one.kind == UNUSUAL
        ]
        new = (one for one in lines if one not in self.seen)
        self.first_lines += [one for one in new if not is_of_transport_library(one[1].path)][:1]
        self.seen.update(dict.fromkeys(lines))


class _LinesAroundFault(_NewLines):
    """Ends the replay of a program whose source is not there, since a recheck could not use its lines.

    Attributes:
        before_fault: What had run after `fault_step` steps, and the first lines of those.
    """

    def __init__(
        self, world: SupportsCodeWatch, fault_step: int, has_source: Callable[[str], bool]
    ) -> None:
        super().__init__(world)
        self._fault_step = fault_step
        self._has_source = has_source
        self._steps = 0
        self.before_fault: tuple[list[CodePoint], list[tuple[int, CodePoint]]] = [], []

    def after(self, step: Step) -> None:
        super().after(step)
        self._steps += 1
        if self._steps == self._fault_step:
            self.before_fault = _list_own_lines(self), [*self.first_lines]
        if self._steps == MAX_STEPS_WITHOUT_SOURCE:
            names = {os.path.basename(line.path) for _, line in self.seen}
            if not any(map(self._has_source, sorted(names))):
                raise _LacksSource


def find_ran_code(subject: Subject, trace: Trace, has_source: Callable[[str], bool]) -> RanCode:
    """Replay a trace until the servers have reacted to its last fault."""
    world = subject.world
    end = len(trace) - 1  # The failing step may run code that only a failure does.
    if end < 1 or not supports(world, SupportsCodeWatch):
        return RanCode()
    faults = [at for at, one in enumerate(trace) if one.is_external and is_fault(one.external())]
    fault_step = faults[-1] if faults else _find_first_symptom(subject, trace)
    observer = _LinesAroundFault(world, fault_step, has_source)
    try:
        with starting_cold(subject.world):
            replay_under(
                subject, trace, observer, min(end, _find_end_of_reaction(trace, fault_step))
            )
    except DemiError, _LacksSource:
        return RanCode()
    lines, first_lines = observer.before_fault
    victims = trace.entries[fault_step].name.nodes if faults else ()
    new = [line for node, line in first_lines if subject.world.names[node] in victims]
    return RanCode(lines, _list_own_lines(observer)[len(lines) :], new[-1] if new else None)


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


def _list_own_lines(observer: _NewLines) -> list[CodePoint]:
    lines = dict.fromkeys(line for _, line in observer.seen)
    return [line for line in lines if not is_of_transport_library(line.path)]


def watch_lines(subject: Subject, run: Callable[[Observer], object]) -> list[CodePoint]:
    """Make a run, and return the lines that the servers execute, as far as those can be seen."""
    if not supports(world := subject.world, SupportsCodeWatch):
        return []
    with starting_cold(subject.world):
        run(observer := _NewLines(world))
    return _list_own_lines(observer)
