"""Execute a fill, which is thousands of writes, as one step.

Its messages and timers follow each other oldest first, and no search has a choice among them. So a trace has
one entry for it, a minimizer keeps or drops it as a whole, and a checkpoint can follow it. It ends early when
a server compacts its files, fails, or reaches a fault point, so that the run can react to that.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Protocol

from demi.core.clusters.client_lines import COMPACTS, FILL_BEGINNING, FILL_OVER, OK, STOP_FILL
from demi.core.events import FIRST_EXTERNAL, Event, Kind
from demi.core.world import Step
from demi.faults.clusters.point_remarks import REMARK, has_remark
from demi.interpose.processes.compactions import CompactionWatch, measure_files
from demi.interpose.processes.supervisor import Supervisor

CALLS_PER_LOOK = 4
"""The files are measured whenever so many of the fill's calls have succeeded."""
LEAST_SYSTEM_CALLS = 600_000
SYSTEM_CALLS_PER_WRITE = 500
"""A fill is stopped once it has made more than both allow. The first take about half a CPU minute."""


class FilledWorld(Protocol):
    """What a fill needs of `ProcessWorld`."""

    kernel: Supervisor
    compaction_watches: list[CompactionWatch]

    def enabled(self) -> Sequence[Event]: ...

    def due(self, event: Event) -> float: ...

    def take_one(self, event: Event) -> Step: ...

    def tell(self, event: Event, line: str) -> Step: ...

    def count_system_calls(self) -> int: ...


class FillStep:
    """Joins the steps of one fill."""

    def __init__(self, world: FilledWorld, event: Event) -> None:
        self._world = world
        self._client = world.kernel.hosts[event[1]]
        self._servers = [host for host in world.kernel.hosts if host is not self._client]
        self._whole = Step(event, wide=True)
        self._lines: list[list[str]] = [[] for _ in world.kernel.hosts]
        self._remarks: list[str] = []
        self._new: dict[Event, None] = {}
        """The messages and timers that the fill has created and that are still pending, oldest first."""
        self._gone: dict[Event, None] = {}
        """Those from before the fill that no longer are."""
        self._successes = 0
        self._is_over = False
        self._is_stopped = False

    def execute(self) -> Step:
        world = self._world
        self._client.on_send = None  # Reading the stack of each send would double the cost.
        first_call = world.count_system_calls()
        for host in self._servers:
            world.compaction_watches[host.index].begin(measure_files(host))
        self._add(world.take_one(self._whole.event))
        self._is_over |= FILL_BEGINNING not in self._lines[self._client.index]
        while not self._is_over and (event := self._choose()) is not None:
            successes = self._successes
            self._add(world.take_one(event))
            is_due = self._successes // CALLS_PER_LOOK > successes // CALLS_PER_LOOK
            if is_due and not self._is_stopped:
                self._look(CompactionWatch.sees_compaction)
            allowed = max(LEAST_SYSTEM_CALLS, SYSTEM_CALLS_PER_WRITE * self._successes)
            if world.count_system_calls() > first_call + allowed:
                self._stop()
        if has_remark(self._remarks) or self._whole.failure is not None:
            if not self._is_stopped:
                self._look(CompactionWatch.has_begun_snapshot)
            self._stop()
        for host in world.kernel.hosts:
            host.history()  # This folds their messages into a digest, which a checkpoint saves much faster.
        return self._join()

    def _choose(self) -> Event | None:
        enabled = [event for event in self._world.enabled() if event[0] < FIRST_EXTERNAL]
        if len(enabled) < 2:
            return next(iter(enabled), None)
        messages = [event for event in enabled if event[0] == Kind.DELIVER]
        if not messages:
            return min(enabled, key=self._world.due)
        older = (event for event in messages if event not in self._new)
        return next(older, None) or next(event for event in self._new if event in messages)

    def _add(self, step: Step) -> None:
        self._new.update(dict.fromkeys(step.sent))
        ended = *step.lost, *step.cancelled
        for event in (step.event, *ended) if step.event[0] < FIRST_EXTERNAL else ended:
            if event in self._new:
                del self._new[event]
            else:
                self._gone[event] = None
        for event in step.armed:  # A timer that was cancelled keeps its id.
            if event in self._gone:
                del self._gone[event]
            else:
                self._new[event] = None
        node = step.event[1]
        self._lines[node] += step.log
        self._remarks += step.remarks
        if node == self._client.index:
            self._successes += sum(f") {OK}" in line for line in step.log)
            self._is_over |= FILL_OVER in step.log
        if step.failure is not None or has_remark(step.remarks):
            self._whole.failure = step.failure
            self._is_over = True

    def _look(self, is_compacting: Callable[[CompactionWatch, Mapping[str, int]], bool]) -> None:
        watches = self._world.compaction_watches
        lines = [
            f"{host.name} {COMPACTS}"
            for host in self._servers
            if is_compacting(watches[host.index], measure_files(host))
        ]
        self._lines[self._client.index] += lines
        self._remarks += lines
        if lines:
            self._stop()

    def _stop(self) -> None:
        if not self._is_stopped and self._client.main is not None:
            self._is_stopped = True
            self._add(self._world.tell(self._whole.event, STOP_FILL))

    def _join(self) -> Step:
        whole = self._whole
        whole.sent = sorted(event for event in self._new if event[0] == Kind.DELIVER)
        whole.armed = sorted(event for event in self._new if event[0] == Kind.TIMER)
        whole.lost = [event for event in self._gone if event[0] == Kind.DELIVER]
        whole.cancelled = [event for event in self._gone if event[0] == Kind.TIMER]
        of_points = [line for line in self._remarks if line.startswith(REMARK)]
        whole.log = *self._lines[self._client.index], *of_points
        whole.remarks = tuple(self._remarks)
        whole.boot_logs = self._lines
        return whole
