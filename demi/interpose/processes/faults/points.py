"""What the fault points at a disk and at a request share: killing a program, and starting it again."""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import replace
from enum import Enum, auto

from demi.core.clusters.membership import RESTART_SECONDS
from demi.core.invariant import PointFacts, Violation
from demi.faults.clusters.point_remarks import OVER
from demi.interpose.network.nodes import NodeSocket
from demi.interpose.processes.faults.services import ServiceManager, kill_processes
from demi.interpose.processes.kernel.node import Delay, ProcessNode
from demi.interpose.processes.kernel.process import Thread

FRAMES_SHOWN = 6


class Stage(Enum):
    SET = auto()
    FAILED = auto()
    """The program still runs, and is going to be killed."""
    DISTURBED = auto()
    """The program is to outlast the fault."""
    DOWN = auto()
    OVER = auto()


class NodePoint:
    """The point of one node in one run. Until it is reached, it outlasts the node's restarts.

    While `watches_calls`, the supervisor calls `find_victim` of a subclass at each stop of a thread, and then
    `strike` with its result, unless that is false.
    """

    def __init__(self, node: ProcessNode, services: ServiceManager, nth: int) -> None:
        self._node = node
        self._services = services
        self._stage = Stage.SET
        self._calls_left = nth
        self._facts: PointFacts | None = None

    @property
    def watches_calls(self) -> bool:
        return self._stage in (Stage.SET, Stage.FAILED)

    @property
    def is_reached(self) -> bool:
        return self._stage is not Stage.SET

    @property
    def excuses_exit(self) -> bool:
        return self._stage in (Stage.FAILED, Stage.DOWN)

    def note_send(self, thread: Thread, socket: NodeSocket) -> None:
        """Note that a thread has written to a connection."""

    def _call_after(self, seconds: float, function: Callable[[], None]) -> None:
        self._node.alarms.append(Delay(self._node.time.now + int(seconds * 1e9), function))

    def _kill(self) -> None:
        if self._stage is Stage.FAILED:
            self._stage = Stage.DOWN
            kill_processes(self._node)

    def restart_soon(self) -> None:
        """Note that the program has ended with an excuse."""
        self._stage = Stage.DOWN
        self._call_after(RESTART_SECONDS, self._restart)

    def _restart(self) -> None:
        self._stage = Stage.OVER
        self._node.stall_notes.append(f"{OVER}{self._node.name} is started again")
        self._services.start_unless_spare(self._node)

    def note_stop(self) -> None:
        """Note that the whole node has gone down, so that its restart is an event of its own."""
        if self.is_reached:
            self._stage = Stage.OVER

    def _state_assumption(self) -> str:
        return ""

    def qualify(self, violation: Violation, data_checks: Collection[str]) -> Violation:
        """Add the place of the point to a violation, and its assumption unless data is lost or wrong."""
        detail = violation.detail
        assumption = "" if violation.invariant in data_checks else self._state_assumption()
        condition = detail.condition or assumption
        return replace(
            violation,
            detail=replace(detail, point=self._facts or detail.point, condition=condition),
        )
