"""Repeat a run, and collect the source lines that its servers execute."""

from __future__ import annotations

import math
import os
from collections.abc import Sequence
from itertools import takewhile
from typing import NamedTuple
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
MAX_REMEMBERED_RUNS = 12
"""An original's lines must outlast those of the runs that its minimizer compares."""

_worlds_without_code = WeakSet[World]()
_watched = WeakKeyDictionary[World, dict[tuple[int, int, str], "LineLog | None"]]()
"""The latest runs of each world, by their seeds and the steps and texts of their violations."""


class _SeenEnough(Exception):
    """Ends a run whose reaction to its faults is over."""


class _NoCode(Exception):
    """Ends a run whose programs do not reveal their lines."""


class WatchedStep(NamedTuple):
    """A step, with the lines that its node has run in it for the first time."""

    node: int
    seconds: float
    lines: Sequence[CodePoint]
    is_disturbance: bool
    is_restart: bool
    is_close: bool
    """Whether demi's own client closes a connection, as it does for a list."""


class LineLog:
    """An observer that watches all lines from the first step on."""

    def __init__(self, world: World) -> None:
        self.steps: list[WatchedStep] = []
        self._world = world
        self._seen: set[tuple[int, CodePoint]] = set()

    def began(self, boot: Step) -> None:
        assert supports(self._world, SupportsCodeWatch)
        self.watch = self._world.watch_code(LineQuery())

    def before(self, event: Event, enabled: Sequence[Event]) -> None:
        world = self._world
        kind, node, sender, _ = event
        is_disturbance = kind >= FIRST_EXTERNAL and world.label(event) != REST
        is_from_client = kind == Kind.DELIVER and world.names[sender] == WORKLOAD_CLIENT
        is_close = is_from_client and world.label(event) in (FIN, RESET)
        is_restart = kind == Kind.RESTART
        self._next = WatchedStep(node, now_of(world), (), is_disturbance, is_restart, is_close)
        self.watch.begin_step(event)

    def after(self, step: Step) -> None:
        found = (
            (one.node, one.stack[0]) for one in self.watch.take_stacks() if one.kind == UNUSUAL
        )
        new = [one for one in found if one not in self._seen]
        self._seen.update(new)
        self.steps.append(self._next._replace(lines=[line for _, line in new]))

    def close(self) -> None:
        """Let go of the world, which a remembered log must not keep alive."""
        self._functions = self.watch.list_functions()
        del self.watch, self._world, self._seen

    def summarize(self) -> RunCode | None:
        """Return the lines of a closed log until the end of the reaction to the last fault, if it has any."""
        disturbances = [step for step in self.steps if step.is_disturbance]
        end = disturbances[-1].seconds + REACTION_SECONDS if disturbances else math.inf
        lines: set[RunLine] = set()
        reaction: set[RunLine] = set()
        is_disturbed = False
        for step in takewhile(lambda step: step.seconds <= end, self.steps):
            is_disturbed |= step.is_disturbance
            for point in step.lines:
                first, shape = self._functions[point.path, point.function]
                line = RunLine(
                    os.path.basename(point.path), point.function, shape, point.line - first
                )
                if is_disturbed and not step.is_close and line not in lines:
                    reaction.add(line)
                lines.add(line)
        has_restart = any(step.is_restart for step in self.steps)
        return RunCode(frozenset(lines), frozenset(reaction), has_restart) if lines else None


class _ReactionLog(LineLog):
    """Ends the run as soon as it has nothing more to show."""

    def __init__(self, world: World, disturbances: int) -> None:
        super().__init__(world)
        self._disturbances = disturbances
        self._disturbances_seen = 0
        self._end = math.inf

    def before(self, event: Event, enabled: Sequence[Event]) -> None:
        super().before(event, enabled)
        if self._next.is_disturbance:
            if not (self._disturbances_seen or self.watch.list_functions()):
                raise _NoCode
            self._disturbances_seen += 1
            if self._disturbances_seen == self._disturbances:
                self._end = self._next.seconds + REACTION_SECONDS
        if self._next.seconds > self._end:
            raise _SeenEnough


def remember_lines(world: World, seed: int, violation: Violation, log: LineLog | None) -> None:
    """Keep the lines of a failing run, so that nobody repeats it for them."""
    if log is not None:
        log.close()
    remembered = _watched.setdefault(world, {})
    if len(remembered) >= MAX_REMEMBERED_RUNS:
        del remembered[next(iter(remembered))]
    remembered[seed, violation.step, violation.detail.text] = log


def log_lines(subject: Subject, trace: Trace) -> LineLog | None:
    """Return the lines of a failing trace, or None if they cannot be seen or the run goes differently."""
    follower = StrictReplay(trace, subject.world, len(trace))
    share_start(subject.world, trace.header.shared_start)
    assert trace.violation is not None
    return _watch(subject, follower, trace.header.seed, trace.violation, trace.externals, follower)


def watch_trace(subject: Subject, trace: Trace) -> RunCode | None:
    """Return the summary of `log_lines`."""
    log = log_lines(subject, trace)
    return log.summarize() if log else None


def watch_schedule(
    subject: Subject, choices: Sequence[Taken], seed: int, violation: Violation
) -> RunCode | None:
    """Do what `watch_trace` does, for the events of a run."""
    disturbances = [one for one in choices if isinstance(one, External) and one.label != REST]
    log = _watch(subject, Scripted(choices), seed, violation, len(disturbances))
    return log.summarize() if log else None


def _watch(
    subject: Subject,
    strategy: Strategy,
    seed: int,
    expected: Violation,
    disturbances: int,
    *others: Observer,
) -> LineLog | None:
    world = subject.world
    key = seed, expected.step, expected.detail.text
    if key in (remembered := _watched.get(world, {})):
        return remembered[key]
    if not supports(world, SupportsCodeWatch) or subject.world in _worlds_without_code:
        return None
    log = _ReactionLog(subject.world, disturbances)
    try:
        seen = execute(subject, strategy, seed, observer=Observers(*others, log)).violation
        is_same = seen is not None and is_same_violation(expected, seen)
    except _SeenEnough:
        is_same = True
    except _NoCode:
        _worlds_without_code.add(subject.world)
        return None
    except DemiError:
        return None
    remember_lines(subject.world, seed, expected, log if is_same else None)
    return log if is_same else None
