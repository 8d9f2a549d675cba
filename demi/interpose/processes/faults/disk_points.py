"""Carry out a fault point: wait for its call, kill the server or fail the call, and start the server again.

After an error a server may exit, or refuse its work. It owes service only after its restart.
"""

from __future__ import annotations

import errno
from collections.abc import Callable
from dataclasses import replace

from demi.core.assumptions import SURVIVES_FAILED_WRITE
from demi.core.errors import EndlessStepError
from demi.faults.clusters.point_remarks import CUT, REACHED
from demi.faults.clusters.points import (
    FIRST_START,
    IO_ERROR,
    KILL,
    NO_SPACE,
    AtDiskCall,
    FailingCall,
    state_facts,
)
from demi.interpose.processes.faults.callers import CallerReader
from demi.interpose.processes.faults.change_pairs import ChangePairs
from demi.interpose.processes.faults.points import FRAMES_SHOWN, NodePoint, Stage
from demi.interpose.processes.faults.services import ServiceManager
from demi.interpose.processes.kernel.node import ProcessNode
from demi.interpose.processes.kernel.process import Thread
from demi.interpose.processes.preemption.floods import FLOOD
from demi.interpose.processes.syscalls.disk_calls import read_disk_call, write_part
from demi.interpose.processes.syscalls.syncs import fail_mapping_sync, fail_sync
from demi.linux.calls import NAMES
from demi.linux.disk_calls import MAP, SYNC, WRITE, DiskCall

_IN_FIRST_START = "a server is meant to recover from a fault in its very first start"


class DiskPoint(NodePoint):
    def __init__(
        self,
        node: ProcessNode,
        services: ServiceManager,
        point: AtDiskCall,
        assume: Callable[[str], None],
    ) -> None:
        super().__init__(node, services, point.nth)
        self._point = point
        self._assume = assume
        self._listed_in_step: dict[FailingCall, int] = {}
        self._cut_write = ""
        self._later_changes = 0
        self._progress = (0, 0)
        self._stops_without_progress = 0
        self._pairs = ChangePairs(point, self._log) if point.is_between_changes else None

    def _log(self, line: str) -> None:
        self._node.stall_notes.append(line)

    def find_victim(self, thread: Thread) -> DiskCall | None:
        """Count the call at which a thread has stopped, and return it if `strike` must take it over."""
        if self.is_reached:
            self._check_for_loop(thread)
            return self._find_later_victim(thread)
        if (call := read_disk_call(thread)) is None:
            return None
        point = self._point
        if point.only_lists:
            self._list_call(call)
        if self._pairs is not None:
            self._calls_left -= self._pairs.makes_new_pair(call, self._node.time.step_began)
        elif point.is_relayed:
            can_fail = call.can_fail and (call.needs_room or point.effect != NO_SPACE)
            self._calls_left -= can_fail and call.pattern == point.call
            call = call.cut_in_half()
        elif call.pattern == point.call or (point.starts_anew and point.call.startswith(call.kind)):
            self._calls_left -= 1
        return None if self._calls_left else call

    def _list_call(self, call: DiskCall) -> None:
        """Log a write or a sync once in each step. A full disk still takes a write into reserved space."""
        if call.kind not in (WRITE, SYNC) or not call.can_fail:
            return
        failing = FailingCall(call.pattern, NO_SPACE if call.needs_room else IO_ERROR)
        step = self._node.time.step_began
        if self._listed_in_step.get(failing) != step:
            self._listed_in_step[failing] = step
            self._log(failing.to_line())

    def _find_later_victim(self, thread: Thread) -> DiskCall | None:
        """Return the rest of a write that was cut, or the change that the kill is to precede."""
        last = self._point.stops_at_change
        if not (self._cut_write or last) or (call := read_disk_call(thread)) is None:
            return None
        if self._is_rest_of_write(call):
            return call
        self._later_changes += call.kind not in (SYNC, MAP)
        return call if 0 < last == self._later_changes else None

    def _is_rest_of_write(self, call: DiskCall) -> bool:
        return call.needs_room and str(call) == self._cut_write

    def strike(self, thread: Thread, call: DiskCall) -> int | None:
        """Apply the effect, and return the thread's next stop if it is still alive."""
        tracee = thread.tracee
        effect = self._point.effect
        is_first = not self.is_reached
        may_cut = effect == NO_SPACE or self._point.is_relayed
        is_cut = is_first and may_cut and call.fitting_bytes > 0
        if is_first:
            self._note_arrival(thread, call, is_cut)
        if effect == KILL or not (is_first or self._is_rest_of_write(call)):
            self._kill()
            return None
        if is_first:
            self._call_after(self._point.seconds_after_error, self._kill)
        # Linux returns a short count, and only the next write gets the error.
        self._cut_write = str(call) if is_cut else ""
        if is_cut:
            return tracee.answer(write_part(thread, call.fitting_bytes))
        if NAMES[tracee.number] in ("fsync", "fdatasync"):
            fail_sync(thread, tracee.arguments()[0])
        elif NAMES[tracee.number] == "msync":
            fail_mapping_sync(thread, *tracee.arguments()[:2])
        tracee.make("sched_yield")  # A call that has been entered can only be replaced.
        return tracee.answer(-getattr(errno, effect))

    def _note_arrival(self, thread: Thread, call: DiskCall, is_cut: bool) -> None:
        node = self._node
        self._stage = Stage.FAILED
        if self._point.is_relayed and self._point.assumed:
            self._assume(SURVIVES_FAILED_WRITE)
        stack = CallerReader(with_lines=True).read(thread)
        # A new start may have other names.
        point = replace(self._point, call=call.pattern)
        if self._pairs is not None:
            point = replace(point, before=(self._pairs.previous.pattern,))
        self._facts = state_facts(point, stack[:FRAMES_SHOWN])
        place = self._pairs.describe(call) if self._pairs is not None else str(call)
        remark = REACHED + self._point.describe(node.name, place)
        if node.on_disk_point is not None:
            node.on_disk_point(thread)
        if node.debugger is not None:
            node.debugger.reaches_point(thread, remark)
        node.stall_notes.append(f"{remark}, after {call.fitting_bytes}{CUT}" if is_cut else remark)

    def _check_for_loop(self, thread: Thread) -> None:
        """End a step that retries for ever. A count repeats exactly, unlike the usual limit in CPU time."""
        progress = self._node.time.step_began, len(self._node.opened)
        if progress != self._progress:
            self._progress = progress
            self._stops_without_progress = 0
        self._stops_without_progress += 1
        if self._stops_without_progress > FLOOD:
            where = " < ".join(CallerReader().read(thread)[:FRAMES_SHOWN])
            raise EndlessStepError(f"it makes system calls without stopping, in {where}")

    def _state_assumption(self) -> str:
        point = self._point
        if point.phase == FIRST_START:
            return _IN_FIRST_START
        if not point.assumed or point.is_relayed:  # The world knows the assumption of a relay.
            return ""
        fault = "disk_full" if point.effect == NO_SPACE else "disk_error"
        return f'a server is meant to survive {point.effect}; faults=["{fault}", ...] states that'
