"""Repeat a run, and collect the source lines that its servers execute."""

from __future__ import annotations

import math
import os
from collections.abc import Iterable, Sequence
from weakref import WeakKeyDictionary, WeakSet

from demi.core.branching import share_start
from demi.core.clusters.run_code import RunCode, RunLine
from demi.core.errors import DemiError
from demi.core.events import FIRST_EXTERNAL, REST, Event, External, Kind
from demi.core.invariant import Violation
from demi.core.locations import (
    UNUSUAL,
    WORKLOAD_CLIENT,
    CodePoint,
    CodeWatch,
    LineQuery,
    SupportsCodeWatch,
)
from demi.core.same_failure import is_same_violation
from demi.core.world import Step, World, now_of, supports
from demi.machine.tcp import FIN, RESET
from demi.scheduler.execute import Scripted, Subject, execute
from demi.scheduler.outcome import Observer, Observers
from demi.scheduler.record import Taken
from demi.scheduler.replay import StrictReplay
from demi.scheduler.strategies.base import Strategy
from demi.trace.model import Trace

REACTION_SECONDS = 12.0
"""A run is watched for so long after its last fault or repair. Most of the rest only waits for a verdict."""
MAX_REMEMBERED_RUNS = 4

_worlds_without_code = WeakSet[World]()
_watched = WeakKeyDictionary[World, dict[tuple[int, int, str], RunCode | None]]()
"""The latest runs of each world, by their seeds and the steps and texts of their violations."""


class _SeenEnough(Exception):
    """Ends a run whose reaction to its faults is over."""


class _NoCode(Exception):
    """Ends a run whose programs do not reveal their lines."""


class _LineCollector:
    """An observer that watches all lines from the first step on."""

    def __init__(self, world: World, watcher: SupportsCodeWatch, disturbances: int) -> None:
        self._disturbances_left = disturbances
        self._end = math.inf
        self._has_restart = False
        self._world = world
        self._watcher = watcher
        self._watch: CodeWatch | None = None
        self._lines: set[CodePoint] = set()
        self._before_faults: set[CodePoint] | None = None
        self._at_closes: set[CodePoint] = set()
        """Lines that first run when demi's own client closes a connection, as it does for a list."""
        self._is_close = False

    def began(self, boot: Step) -> None:
        self._watch = self._watcher.watch_code(LineQuery())

    def before(self, event: Event, enabled: Sequence[Event]) -> None:
        assert self._watch is not None
        is_disturbance = event[0] >= FIRST_EXTERNAL and self._world.label(event) != REST
        if is_disturbance and self._before_faults is None:
            if not self._watch.list_functions():
                raise _NoCode
            self._before_faults = set(self._lines)
        if is_disturbance:
            self._has_restart |= event[0] == Kind.RESTART
            self._disturbances_left -= 1
            if not self._disturbances_left:
                self._end = now_of(self._world) + REACTION_SECONDS
        if now_of(self._world) > self._end:
            raise _SeenEnough
        kind, _, sender, _ = event
        is_from_client = kind == Kind.DELIVER and self._world.names[sender] == WORKLOAD_CLIENT
        self._is_close = is_from_client and self._world.label(event) in (FIN, RESET)
        self._watch.begin_step(event)

    def after(self, step: Step) -> None:
        assert self._watch is not None
        lines = {one.stack[0] for one in self._watch.take_stacks() if one.kind == UNUSUAL}
        if self._is_close:
            self._at_closes |= lines - self._lines
        self._lines |= lines

    def summarize(self) -> RunCode:
        assert self._watch is not None
        functions = self._watch.list_functions()

        def name_line(point: CodePoint) -> RunLine:
            first, shape = functions[point.path, point.function]
            return RunLine(os.path.basename(point.path), point.function, shape, point.line - first)

        def name_lines(points: Iterable[CodePoint]) -> frozenset[RunLine]:
            return frozenset(map(name_line, points))

        routine = self._lines if self._before_faults is None else self._before_faults
        reaction = self._lines - routine - self._at_closes
        return RunCode(name_lines(self._lines), name_lines(reaction), self._has_restart)


def watch_trace(subject: Subject, trace: Trace) -> RunCode | None:
    """Return the lines of a failing trace, or None if they cannot be seen or the run goes differently."""
    follower = StrictReplay(trace, subject.world, len(trace))
    share_start(subject.world, trace.header.shared_start)
    assert trace.violation is not None
    return _watch(subject, follower, trace.header.seed, trace.violation, trace.externals, follower)


def watch_schedule(
    subject: Subject, choices: Sequence[Taken], seed: int, violation: Violation
) -> RunCode | None:
    """Do what `watch_trace` does, for the events of a run."""
    disturbances = [one for one in choices if isinstance(one, External) and one.label != REST]
    return _watch(subject, Scripted(choices), seed, violation, len(disturbances))


def _watch(
    subject: Subject,
    strategy: Strategy,
    seed: int,
    expected: Violation,
    disturbances: int,
    *others: Observer,
) -> RunCode | None:
    world = subject.world
    if not supports(world, SupportsCodeWatch) or subject.world in _worlds_without_code:
        return None
    remembered = _watched.setdefault(subject.world, {})
    key = seed, expected.step, expected.detail.text
    if key in remembered:
        return remembered[key]
    collector = _LineCollector(subject.world, world, disturbances)
    try:
        seen = execute(subject, strategy, seed, observer=Observers(*others, collector)).violation
        is_same = seen is not None and is_same_violation(expected, seen)
    except _SeenEnough:
        is_same = True
    except _NoCode:
        _worlds_without_code.add(subject.world)
        return None
    except DemiError:
        return None
    if len(remembered) >= MAX_REMEMBERED_RUNS:
        del remembered[next(iter(remembered))]
    code = collector.summarize()
    remembered[key] = code if is_same and code.lines else None
    return remembered[key]
