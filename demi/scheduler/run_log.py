"""Keep what invariants may ask about a run so far: its time, its faults and what nodes have printed."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple, cast

from demi.core.events import (
    FIRST_EXTERNAL,
    THREAD_STOPPED_PREFIX,
    Event,
)
from demi.core.invariant import Fault
from demi.core.world import (
    Step,
    SupportsClockNotes,
    SupportsFunctions,
    World,
    due_of,
    node_time_of,
    supports,
)
from demi.faults import kinds
from demi.faults.clusters.point_remarks import has_remark
from demi.faults.clusters.points import faults_after_remarks
from demi.faults.in_force import faults_after
from demi.faults.recognize import is_disturbance


class LogEntry(NamedTuple):
    """A step that had an external event or output. Entries form a list that checkpoints can share."""

    previous: LogEntry | None
    node: int
    lines: Sequence[str]
    faults: tuple[Fault, ...]
    """The faults that were in force after the step."""
    last_fault_step: int
    """The number of steps after which a fault last began or was repaired."""
    remarks: Sequence[str] = ()
    """Those of the lines that demi has added."""
    unfinished: Sequence[str] = ()
    """Those of the lines that the end of a process has cut off."""


_EMPTY = LogEntry(None, -1, (), (), -2)


class RunLog:
    """Tracks one run's virtual time, active faults and printed lines for invariants; see `RunFacts`."""

    __slots__ = ("_has_one_clock", "_printed", "_world", "entry", "steps")

    def __init__(self, world: World) -> None:
        self._world = world
        self._has_one_clock = world.capabilities.how == "processes"
        self._printed: dict[
            int, tuple[LogEntry, list[str]]
        ] = {}  # by node: its lines up to an entry
        self.entry = _EMPTY
        self.steps = 0

    def start(self, boot: Step) -> None:
        """Begin a new run."""
        self.entry = _EMPTY
        self.steps = 0
        self._add_by_node(boot)

    def _add_by_node(self, step: Step) -> None:
        for node, lines in enumerate(step.boot_logs):
            if lines:
                self.entry = self.entry._replace(
                    previous=self.entry,
                    node=node,
                    lines=lines,
                    remarks=step.remarks,
                    unfinished=step.unfinished,
                )

    def add(self, step: Step) -> None:
        """Note a step that has printed something or was an external event."""
        entry = self.entry
        event = step.event
        faults = entry.faults
        last_fault_step = entry.last_fault_step
        if event[0] >= FIRST_EXTERNAL and is_disturbance(external := self._world.external(event)):
            faults = faults_after(faults, external, self.now())
            last_fault_step = self.steps
        elif not step.log:
            return
        if step.remarks and has_remark(step.remarks):
            by_node = enumerate(step.boot_logs)
            node = self._world.names[next((at for at, own in by_node if has_remark(own)), event[1])]
            last_fault_step = self.steps
            faults = faults_after_remarks(faults, node, step.remarks, self.now())
        lines = () if step.boot_logs else step.log
        self.entry = LogEntry(
            entry, event[1], lines, faults, last_fault_step, step.remarks, step.unfinished
        )
        if step.boot_logs:
            self._add_by_node(step)

    def has_had_fault(self) -> bool:
        entry: LogEntry | None = self.entry
        while entry is not None and not entry.faults:
            entry = entry.previous
        return entry is not None

    def now(self) -> float:
        """Return the virtual time in seconds, which is that of the node whose clock is furthest ahead."""
        world = self._world
        if self._has_one_clock:
            return node_time_of(world, 0)
        return max(node_time_of(world, node) for node in range(len(world.names)))

    def read_clock(self) -> float:
        """Return the virtual time to an invariant, which makes it part of the system's state."""
        now = self.now()
        if supports(self._world, SupportsClockNotes):
            self._world.note_clock_read(now)
        return now

    def faults(self) -> Sequence[Fault]:
        """Return the faults that are in force now."""
        faults = self.entry.faults
        if not faults:
            return faults
        now = self.now()
        return [fault for fault in faults if fault.until > now and self._has_effect(fault)]

    def _has_effect(self, fault: Fault) -> bool:
        """Return whether a fault affects the run. A stall does so only while it holds a thread."""
        # A stall disturbs nothing until some thread has entered its function.
        world = self._world
        is_stall = fault.kind == kinds.STALL.name and supports(world, SupportsFunctions)
        return not is_stall or cast(SupportsFunctions, world).has_stalled_thread(fault.nodes[0])

    def steps_since_fault(self) -> int:
        """Return how many steps have been taken since a fault last began or was repaired."""
        return self.steps - self.entry.last_fault_step

    def printed(self, node: int) -> list[str]:
        """Return all lines that a node has printed, without demi's own remarks."""
        chunks = []
        known, earlier = self._printed.get(node, (None, []))
        entry: LogEntry | None = self.entry
        while entry is not None and entry is not known:
            if entry.node == node:
                chunks.append([line for line in entry.lines if line not in entry.remarks])
            entry = entry.previous
        new = (line for chunk in reversed(chunks) for line in chunk)
        lines = earlier if entry is not None else []  # Otherwise the run has gone back since.
        lines += [line for line in new if not line.startswith(THREAD_STOPPED_PREFIX)]
        self._printed[node] = self.entry, lines
        return [*lines]

    def read_since(
        self, mark: object
    ) -> tuple[object, bool, list[tuple[int, Sequence[str], bool]]]:
        steps = []
        entry = self.entry
        while entry is not mark and entry.previous is not None:
            is_fault = entry.last_fault_step != entry.previous.last_fault_step
            lines = entry.lines
            if entry.unfinished:
                lines = [line for line in lines if line not in entry.unfinished]
            steps.append((entry.node, lines, is_fault))
            entry = entry.previous
        return self.entry, entry is mark, steps[::-1]

    def enabled(self) -> Sequence[Event]:
        """Return the events that may happen now."""
        return self._world.enabled()

    def due(self, timer: Event) -> float:
        """Return the virtual time at which an armed timer is due."""
        return due_of(self._world, timer)
