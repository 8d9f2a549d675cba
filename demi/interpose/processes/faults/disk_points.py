"""Carry out a fault point: wait for its call, kill the server or fail the call, and start the server again.

After an error a server may exit, or refuse its work. It owes service only after its restart.
"""

from __future__ import annotations

import errno
from collections.abc import Collection
from dataclasses import replace
from enum import Enum, auto

from demi.core.errors import EndlessStepError
from demi.core.invariant import Violation
from demi.core.membership import RESTART_SECONDS
from demi.faults.point_remarks import CUT, OVER, REACHED
from demi.faults.points import FIRST_START, KILL, NO_SPACE, AtDiskCall
from demi.interpose.processes.faults.callers import CallerReader
from demi.interpose.processes.faults.services import ServiceManager, kill_processes
from demi.interpose.processes.kernel.node import Delay, ProcessNode
from demi.interpose.processes.kernel.process import Thread
from demi.interpose.processes.preemption.floods import FLOOD
from demi.interpose.processes.syscalls.disk_calls import read_disk_call
from demi.linux.calls import NAMES
from demi.linux.disk_calls import DiskCall

FRAMES_SHOWN = 6
_IN_FIRST_START = "a server is meant to recover from a fault in its very first start"


class _Stage(Enum):
    SET = auto()
    FAILED = auto()
    DOWN = auto()
    OVER = auto()


class DiskPoint:
    """The point of one node in one run. Until it is reached, it outlasts the node's restarts."""

    def __init__(self, node: ProcessNode, services: ServiceManager, point: AtDiskCall) -> None:
        self._node, self._services, self._point = node, services, point
        self._stage, self._calls_left = _Stage.SET, point.nth
        self._stack: tuple[str, ...] = ()
        self._cut_write = ""
        self._progress, self._stops_without_progress = (0, 0), 0

    @property
    def watches_calls(self) -> bool:
        return self._stage in (_Stage.SET, _Stage.FAILED)

    @property
    def is_reached(self) -> bool:
        return self._stage is not _Stage.SET

    @property
    def excuses_exit(self) -> bool:
        return self._stage in (_Stage.FAILED, _Stage.DOWN)

    def find_victim(self, thread: Thread) -> DiskCall | None:
        """Count the call at which a thread has stopped, and return it if `strike` must take it over."""
        if self.is_reached:
            self._check_for_loop(thread)
            call = read_disk_call(thread) if self._cut_write else None
            return call if call and call.needs_room and str(call) == self._cut_write else None
        if (call := read_disk_call(thread)) is None:
            return None
        point = self._point
        if call.pattern == point.call or (point.starts_anew and point.call.startswith(call.kind)):
            self._calls_left -= 1
        return None if self._calls_left else call

    def strike(self, thread: Thread, call: DiskCall) -> int | None:
        """Apply the effect, and return the thread's next stop if it is still alive."""
        node, tracee, effect = self._node, thread.tracee, self._point.effect
        if not self.is_reached:
            self._stage, self._stack = _Stage.FAILED, CallerReader().read(thread)
            self._point = replace(
                self._point, call=call.pattern
            )  # A new start may have other names.
            remark = REACHED + self._point.describe(node.name, str(call))
            if node.debugger is not None:
                node.debugger.reaches_point(thread, remark)
            is_cut = effect == NO_SPACE and call.fitting_bytes > 0
            node.stall_notes.append(
                f"{remark}, after {call.fitting_bytes}{CUT}" if is_cut else remark
            )
            if effect == KILL:
                self._kill()
                return None
            seconds = self._point.seconds_after_error
            node.alarms.append(Delay(node.time.now + int(seconds * 1e9), self._kill))
            if is_cut:  # Linux returns a short count, and only the next write gets the error.
                self._cut_write = str(call)
                fd, data, _, offset, *_ = tracee.arguments()
                name = NAMES[tracee.number]
                return tracee.answer(tracee.make(name, fd, data, call.fitting_bytes, offset))
        self._cut_write = ""
        tracee.make("sched_yield")  # A call that has been entered can only be replaced.
        return tracee.answer(-getattr(errno, effect))

    def _check_for_loop(self, thread: Thread) -> None:
        """End a step that retries for ever. A count repeats exactly, unlike the usual limit in CPU time."""
        progress = self._node.time.step_began, len(self._node.opened)
        if progress != self._progress:
            self._progress, self._stops_without_progress = progress, 0
        self._stops_without_progress += 1
        if self._stops_without_progress > FLOOD:
            where = " < ".join(CallerReader().read(thread)[:FRAMES_SHOWN])
            raise EndlessStepError(f"it makes system calls without stopping, in {where}")

    def _kill(self) -> None:
        if self._stage is _Stage.FAILED:
            self._stage = _Stage.DOWN
            kill_processes(self._node)

    def restart_soon(self) -> None:
        """Note that the program has ended with an excuse."""
        node, self._stage = self._node, _Stage.DOWN
        node.alarms.append(Delay(node.time.now + int(RESTART_SECONDS * 1e9), self._restart))

    def _restart(self) -> None:
        self._stage = _Stage.OVER
        self._node.stall_notes.append(f"{OVER}{self._node.name} is started again")
        self._services.start_unless_spare(self._node)

    def note_stop(self) -> None:
        """Note that the whole node has gone down, so that its restart is an event of its own."""
        if self.is_reached:
            self._stage = _Stage.OVER

    def qualify(self, violation: Violation, data_checks: Collection[str]) -> Violation:
        """Add the place of the point to a violation, and its assumption unless data is lost or wrong."""
        point, detail = self._point, violation.detail
        lines = [detail.advice, *point.list_facts(self._stack[:FRAMES_SHOWN])]
        condition = _IN_FIRST_START if point.phase == FIRST_START else ""
        if point.assumed and not condition:
            fault = "disk_full" if point.effect == NO_SPACE else "disk_error"
            condition = (
                f'a server is meant to survive {point.effect}; faults=["{fault}", ...] states that'
            )
        if detail.condition or violation.invariant in data_checks:
            condition = detail.condition
        advice = "\n".join(filter(None, lines))
        return replace(violation, detail=replace(detail, advice=advice, condition=condition))
