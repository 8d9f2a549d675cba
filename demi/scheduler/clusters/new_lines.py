"""Find the code that the servers have run before a fault, and watch whether other runs reach it."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from typing import NamedTuple

from demi.core.branching import share_start, starting_cold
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
from demi.faults.recognize import is_fault
from demi.scheduler.execute import Subject, execute
from demi.scheduler.outcome import Observer, Observers
from demi.scheduler.replay import StrictReplay
from demi.trace.model import Trace

MAX_STEPS_WITHOUT_SOURCE = 500
"""A replay is given up if no line of these first steps has a source file. It is a guess."""


class RanCode(NamedTuple):
    """All lines that the servers have run, and where the victim has last entered code that was new."""

    lines: frozenset[CodePoint] = frozenset()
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
        self.seen: set[tuple[int, CodePoint]] = set()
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
        self.seen.update(lines)


class _LinesWithSource(_NewLines):
    """Ends the replay of a program whose source is not there, since a recheck could not use its lines."""

    def __init__(self, world: SupportsCodeWatch, has_source: Callable[[str], bool]) -> None:
        super().__init__(world)
        self._has_source = has_source
        self._steps = 0

    def after(self, step: Step) -> None:
        super().after(step)
        self._steps += 1
        if self._steps == MAX_STEPS_WITHOUT_SOURCE:
            names = {os.path.basename(line.path) for _, line in self.seen}
            if not any(map(self._has_source, sorted(names))):
                raise _LacksSource


def find_ran_code(subject: Subject, trace: Trace, has_source: Callable[[str], bool]) -> RanCode:
    """Replay a trace up to its last fault. Without one, only its failing step is left out."""
    world = subject.world
    faults = [at for at, one in enumerate(trace) if one.is_external and is_fault(one.external())]
    end = faults[-1] if faults else len(trace) - 1
    if end < 1 or not supports(world, SupportsCodeWatch):
        return RanCode()
    replay = StrictReplay(trace, subject.world, end)
    observer = _LinesWithSource(world, has_source)
    share_start(subject.world, trace.header.shared_start)
    try:
        with starting_cold(subject.world):
            observers = Observers(replay, observer)
            execute(subject, replay, trace.header.seed, steps=end, observer=observers)
    except (DemiError, _LacksSource):
        return RanCode()
    victims = trace.entries[end].name.nodes if faults else ()
    new = [line for node, line in observer.first_lines if subject.world.names[node] in victims]
    return RanCode(_list_own_lines(observer), new[-1] if new else None)


def _list_own_lines(observer: _NewLines) -> frozenset[CodePoint]:
    return frozenset(line for _, line in observer.seen if not is_of_transport_library(line.path))


def watch_lines(subject: Subject, run: Callable[[Observer], object]) -> frozenset[CodePoint]:
    """Make a run, and return the lines that the servers execute, as far as those can be seen."""
    if not supports(world := subject.world, SupportsCodeWatch):
        return frozenset()
    with starting_cold(subject.world):
        run(observer := _NewLines(world))
    return _list_own_lines(observer)
