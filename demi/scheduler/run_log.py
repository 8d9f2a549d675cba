"""Keep what invariants may ask about a run so far: its time, its faults and what nodes have printed."""

from __future__ import annotations

from collections.abc import Sequence
from functools import cache
from math import inf
from typing import NamedTuple, cast

from demi.core.connection_effects import CONNECTION_FAULT
from demi.core.events import (
    FIRST_EXTERNAL,
    INTERRUPT,
    REST,
    THREAD_STOPPED_PREFIX,
    TIME_PASSES,
    Event,
    External,
    Kind,
)
from demi.core.invariant import Fault
from demi.core.world import (
    SECONDS,
    STALL,
    Step,
    SupportsFunctions,
    World,
    due_of,
    is_hold,
    node_time_of,
    supports,
)
from demi.interpose.network.faults import PAUSE, PAUSES, RESUME

_DISK_WORKS = "disk_works"


class LogEntry(NamedTuple):
    """A step that had an external event or output. Entries form a list that checkpoints can share."""

    previous: LogEntry | None
    node: int
    lines: Sequence[str]
    faults: tuple[Fault, ...]
    """The faults that were in force after the step."""
    last_fault_step: int
    """The number of steps after which a fault last began or was repaired."""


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
        self.entry, self.steps = _EMPTY, 0
        for node, lines in enumerate(boot.boot_logs):
            if lines:
                self.entry = _EMPTY._replace(previous=self.entry, node=node, lines=lines)

    def add(self, step: Step) -> None:
        """Note a step that has printed something or was an external event."""
        entry, event = self.entry, step.event
        faults, last_fault_step = entry.faults, entry.last_fault_step
        if event[0] >= FIRST_EXTERNAL and is_fault(external := self._world.external(event)):
            faults, last_fault_step = _faults_after(faults, external, self.now()), self.steps
        elif not step.log:
            return
        self.entry = LogEntry(entry, event[1], step.log, faults, last_fault_step)

    def now(self) -> float:
        """Return the virtual time in seconds, which is that of the node whose clock is furthest ahead."""
        world = self._world
        if self._has_one_clock:
            return node_time_of(world, 0)
        return max(node_time_of(world, node) for node in range(len(world.names)))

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
        is_stall = fault.kind == STALL and supports(world, SupportsFunctions)
        return not is_stall or cast(SupportsFunctions, world).has_stalled_thread(fault.nodes[0])

    def steps_since_fault(self) -> int:
        """Return how many steps have been taken since a fault last began or was repaired."""
        return self.steps - self.entry.last_fault_step

    def printed(self, node: int) -> list[str]:
        """Return all lines that a node has printed, without demi's own notes on preempted threads."""
        chunks = []
        known, earlier = self._printed.get(node, (None, []))
        entry: LogEntry | None = self.entry
        while entry is not None and entry is not known:
            if entry.node == node:
                chunks.append(entry.lines)
            entry = entry.previous
        new = (line for chunk in reversed(chunks) for line in chunk)
        lines = earlier if entry is not None else []  # Otherwise the run has gone back since.
        lines += [line for line in new if not line.startswith(THREAD_STOPPED_PREFIX)]
        self._printed[node] = self.entry, lines
        return [*lines]

    def read_since(
        self, mark: object
    ) -> tuple[object, bool, list[tuple[int, Sequence[str], bool]]]:
        steps, entry = [], self.entry
        while entry is not mark and entry.previous is not None:
            is_fault = entry.last_fault_step != entry.previous.last_fault_step
            steps.append((entry.node, entry.lines, is_fault))
            entry = entry.previous
        return self.entry, entry is mark, steps[::-1]

    def enabled(self) -> Sequence[Event]:
        """Return the events that may happen now."""
        return self._world.enabled()

    def due(self, timer: Event) -> float:
        """Return the virtual time at which an armed timer is due."""
        return due_of(self._world, timer)


@cache
def fault_labels() -> frozenset[str]:
    """Return the labels of the inputs that are faults or repairs."""
    # Imported here because a search of actors needs these modules for nothing else.
    from demi.interpose.network.service_faults import SERVICE
    from demi.machine.disk import CRASHES
    from demi.machine.synced import DISK_FAULTS

    return frozenset((*CRASHES, *DISK_FAULTS, *SERVICE, *PAUSES, "skew", CONNECTION_FAULT))


def is_fault(external: External) -> bool:
    """Return whether an external event disturbs the system or ends a disturbance."""
    if external.kind != Kind.INJECT:
        return True
    if external.label == INTERRUPT:
        return isinstance(external.args, dict) and SECONDS in external.args
    return external.label in fault_labels()


def is_request(external: External) -> bool:
    """Return whether an external event is an input of the program, rather than a fault."""
    return not is_fault(external) and external.label not in (INTERRUPT, TIME_PASSES, REST)


def is_repair(external: External) -> bool:
    """Return whether an external event ends a fault."""
    return external.kind in (Kind.RESTART, Kind.HEAL) or external.label in (RESUME, _DISK_WORKS)


class _OneWayCut(Fault):
    """A cut that affects only the messages from its first node to its second."""

    __slots__ = ()


def _heal_one_way(faults: tuple[Fault, ...], way: tuple[str, ...]) -> tuple[Fault, ...]:
    """Return the faults that are in force after one direction of a link has healed."""
    others = tuple(one for one in faults if not (isinstance(one, _OneWayCut) and one.nodes == way))
    if len(others) < len(faults):
        return others
    remaining = _OneWayCut("cut", way[::-1], inf)
    return tuple(
        remaining if one.kind == "cut" and {*one.nodes} == {*way} else one for one in faults
    )


def _faults_after(faults: tuple[Fault, ...], external: External, now: float) -> tuple[Fault, ...]:
    """Return the faults that are in force after a fault or a repair."""
    from demi.machine.disk import CRASHES
    from demi.machine.synced import DISK_FAULTS

    name, nodes = external.label or external.kind.name.lower(), external.nodes
    crashes = ("crash", *CRASHES)
    ended = {"restart": crashes, "heal": ("cut",), RESUME: (PAUSE,), _DISK_WORKS: DISK_FAULTS}
    if external.one_way and name == "heal":
        return _heal_one_way(faults, nodes)
    if external.one_way:
        return *faults, _OneWayCut(name, nodes, inf)
    if name in ended or name in crashes:
        kinds = ended.get(name, (PAUSE,))  # A crash ends a pause.
        both_ways = nodes, nodes[::-1]
        faults = tuple(
            fault for fault in faults if not (fault.kind in kinds and fault.nodes in both_ways)
        )
    if name in ended:
        return faults
    seconds = external.args.get(SECONDS) if isinstance(external.args, dict) else None
    if name != "skew" and isinstance(seconds, int | float):
        return *faults, Fault(STALL if is_hold(external) else name, nodes, now + seconds)
    if name in (*crashes, "cut", PAUSE, *DISK_FAULTS):
        # A crash that was drawn together with its restart has a group.
        return *faults, Fault(name, nodes, inf, is_final=name in crashes and not external.group)
    return faults
