"""Find the code that a server has newly entered before a fault, and watch whether other runs reach it."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from contextlib import suppress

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


def find_last_new_line(subject: Subject, trace: Trace) -> CodePoint | None:
    """Return where the victim of a trace's last fault has last entered code that it had not run before."""
    world = subject.world
    faults = [at for at, one in enumerate(trace) if one.is_external and is_fault(one.external())]
    if not faults or not supports(world, SupportsCodeWatch):
        return None
    replay = StrictReplay(trace, subject.world, faults[-1])
    observer = _NewLines(world)
    share_start(subject.world, trace.header.shared_start)
    with suppress(DemiError), starting_cold(subject.world):
        observers = Observers(replay, observer)
        execute(subject, replay, trace.header.seed, steps=faults[-1], observer=observers)
        victims = trace.entries[faults[-1]].name.nodes
        names = subject.world.names
        lines = [line for node, line in observer.first_lines if names[node] in victims]
        return lines[-1] if lines else None
    return None


def watch_lines(
    subject: Subject, file: str, run: Callable[[Observer], object]
) -> set[CodePoint] | None:
    """Make a run, and return the lines that it executes in a file, or None if no lines can be seen."""
    if not supports(world := subject.world, SupportsCodeWatch):
        return None
    with starting_cold(subject.world):
        run(observer := _NewLines(world))
    if not observer.seen:
        return None
    return {line for _, line in observer.seen if os.path.basename(line.path) == file}
