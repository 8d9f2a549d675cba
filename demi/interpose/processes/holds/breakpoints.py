"""Hold the threads of a compiled program at breakpoints.

Only places that a hold or a survey still waits for have a breakpoint, so the rest runs at full speed. A
thread is simply left stopped. `goroutines.py` has what Go needs instead.
"""

from __future__ import annotations

import copy
import signal
import struct
from collections import Counter
from collections.abc import Iterable

from demi.core.locations import CodePoint
from demi.interpose.processes.holds.model import MAX_REPEATS, Place, TakenHold, Visit, is_in_project
from demi.interpose.processes.holds.node import NodeHolds
from demi.interpose.processes.holds.program_lines import ProgramLines, read_program, with_libraries
from demi.interpose.processes.holds.requests import send_to_gate
from demi.interpose.processes.kernel.process import Process, Thread, mapped, mapped_file
from demi.interpose.processes.languages.stacks import FRAMES_SHOWN
from demi.interpose.processes.tracer.processor import instructions

_SMALL_PROGRAM_PLACES = 600
_SURVEYED_VISITS_IF_SMALL = 12
_SURVEYED_VISITS = 3
"""A survey counts the visits of a place up to this number, since each costs three stops."""
_PROBED_STOPS = 600
_EQUAL_ROUNDS = 5
_STACK_BYTES_SEARCHED = 16_384

Stack = tuple[str, tuple[CodePoint, ...]]
"""The name of a thread or goroutine, and its frames in the program's own code, innermost first."""


class ThreadTraps:
    """The breakpoints of one process."""

    gate_functions: tuple[str, ...] = ("main",)

    def __init__(self, holds: NodeHolds, program: ProgramLines, process: Process) -> None:
        self.holds = holds
        self.program = program
        self.process = process
        first = next(one for one in mapped(process.pid) if one.inode and not one.offset)
        self.bias = program.elf.load_bias(first)
        self._planted: set[int] = set()
        self._visits: dict[int, int] = {}
        self._returning: set[tuple[int, int]] = set()
        self._gate = 0
        self._main = 0

    def for_child(self, child: Process) -> ThreadTraps:
        """Return the breakpoints that a forked process inherits. Its visits count with its parent's."""
        inherited = copy.copy(self)
        inherited.process = child
        inherited._planted = {*self._planted}
        return inherited

    def plant(self, addresses: Iterable[int]) -> None:
        """Set breakpoints at link-time addresses."""
        new = sorted({*addresses} - self._planted)
        self._planted.update(new)
        if len(new) < _SMALL_PROGRAM_PLACES or self.program.libraries:
            for address in new:
                self.process.write(address + self.bias, instructions.BREAKPOINT)
            return
        size = len(instructions.BREAKPOINT)
        code = bytearray(self.process.read(new[0] + self.bias, new[-1] - new[0] + size))
        for address in new:
            code[address - new[0] : address - new[0] + size] = instructions.BREAKPOINT
        self.process.write(new[0] + self.bias, bytes(code))

    def lift(self, address: int) -> None:
        """Remove a breakpoint."""
        self._planted.discard(address)
        self.process.write(address + self.bias, self.program.code_at(address))

    def stop_at_main(self) -> bool:
        """Make the program wait at the gate once it has started, and return whether it will."""
        symbols = self.program.symbols
        self._gate = next((symbols[name] for name in self.gate_functions if name in symbols), 0)
        self.plant([self._gate] if self._gate else [])
        return bool(self._gate)

    def await_libraries(self) -> None:
        """Stop at `main`, by when the program has loaded the shared libraries that it is linked with."""
        self._main = self.program.symbols.get("main", 0)
        self.plant([self._main] if self._main else [])

    def _add_libraries(self) -> None:
        """Add the places of the project's own shared libraries to those of the program."""
        holds = self.holds
        pid = self.process.pid
        libraries = []
        for mapping in mapped(pid, ".so"):
            if not mapping.offset and is_in_project(mapping.path, holds.project):
                library = read_program(mapped_file(pid, mapping), holds.project)
                if library is not None and library.sites and library is not self.program:
                    libraries.append((library.elf.load_bias(mapping) - self.bias, library))
        if libraries:
            self.program = with_libraries(self.program, (*libraries,))

    def follow_plan(self) -> None:
        """Set the breakpoints that the node's holds and its survey need."""
        addresses = self.program.addresses
        survey = self.holds.survey
        is_early = self.holds.is_early
        # Holds are armed before the run says when their visits count.
        for address in sorted(self._planted & self.program.sites.keys()) if is_early else ():
            self.lift(address)
        places = *(() if is_early else self.holds.armed), *self.holds.spin_loops
        self.plant(addresses[place] for place in places if place in addresses)
        if survey is not None and not is_early:
            unknown = {at for place, at in addresses.items() if place not in survey.known}
            self.plant(unknown - self.program.generated)

    def visits_of(self, place: Place) -> int:
        """Return how many visits of a place have been counted."""
        return self._visits.get(self.program.addresses.get(place, 0), 0)

    def owns(self, thread: Thread) -> bool:
        """Return whether a thread has stopped at one of these breakpoints."""
        return thread.tracee.breakpoint_address - self.bias in self._planted

    def hit(self, thread: Thread) -> int | None:
        """Handle a breakpoint. Return the status of the thread's next stop, or None if it waits."""
        tracee = thread.tracee
        tracee.pc = tracee.breakpoint_address
        address = tracee.pc - self.bias
        self.holds.stops += 1
        if address == self._main:
            self._main = 0
            self._add_libraries()
            if address != self._gate:
                self.lift(address)
                self.follow_plan()
                return thread.tracee.go_on(changed=True)
        if address == self._gate:
            self._gate = 0
            self.lift(address)
            send_to_gate(self.holds, thread)
            return thread.tracee.go_on()
        if address not in self.program.sites:
            return self._hit_in_runtime(thread, address)
        number = self._number_of(thread)
        taken = None
        if (number, address) in self._returning:
            self._returning.remove((number, address))
        else:
            visit = self._count_visit(thread, number, address)
            is_spin = visit.place in self.holds.spin_loops and visit.nth > MAX_REPEATS
            taken = (None if is_spin else self.holds.visit(visit)) or self.holds.end_slice(visit)
        self.lift(address)
        is_needed = self._is_needed(address)
        if taken is not None:
            if is_needed:
                self.plant([address])
                self._returning.add((number, address))
            return self._hold(thread, taken)
        if not is_needed:
            return thread.tracee.go_on(changed=True)
        return self._step_and_replant(thread, address)

    def _step_and_replant(self, thread: Thread, address: int) -> int:
        """Let a thread go on from a breakpoint that has been lifted, and set that again behind it."""
        thread.tracee.step_singly(True)
        status = thread.tracee.go_on(changed=True)
        thread.tracee.step_singly(False)
        self.plant([address])
        return thread.tracee.go_on() if status >> 8 == signal.SIGTRAP else status

    def _count_visit(self, thread: Thread, number: int, address: int) -> Visit:
        place, path, synchronizes = self.program.sites[address]
        nth = self._visits[address] = self._visits.get(address, 0) + 1
        who = self.holds.prefix_of(self.process) + self._name_of(number)
        switched = self.holds.is_switch(who)
        facts = self._is_contended(), switched, False, synchronizes
        return Visit(place, "", nth, nth, who, path, *facts, since=self.holds.since)

    def _is_needed(self, address: int) -> bool:
        """Return whether a further visit of a place matters."""
        place = self.program.sites[address].place
        visits = self._visits[address]
        survey = self.holds.survey
        is_small = len(self.program.sites) < _SMALL_PROGRAM_PLACES
        has_timeline = survey is not None and survey.timeline is not None
        most = _SURVEYED_VISITS_IF_SMALL if is_small or has_timeline else _SURVEYED_VISITS
        is_surveyed = survey is not None and place not in survey.known and visits < most
        if survey is not None and visits == most and survey.full_since is None:
            survey.full_since = self.holds.elapsed
        return is_surveyed or self.holds.is_awaited(place, visits)

    def find_spin_loop(self, thread: Thread) -> Place | None:
        """Return a place that a busy thread passes again and again in the same state, if there is one.

        The run cannot go on afterwards.
        """
        tracee = thread.tracee
        states = Counter[tuple[int, ...]]()
        self.plant(self.program.sites)
        for _ in range(_PROBED_STOPS):
            stop = tracee.go_on() >> 8
            address = tracee.breakpoint_address - self.bias
            if stop == signal.SIGSTOP:  # It is sent until the run has ended.
                states[()] += 1
            if stop == signal.SIGSTOP and states[()] < _EQUAL_ROUNDS:
                continue
            if stop != signal.SIGTRAP or address not in self.program.sites:
                break
            tracee.pc = tracee.breakpoint_address
            states[state := (tracee.sp, -tracee.pc, *tracee.save())] += 1
            if states[state] == _EQUAL_ROUNDS:
                # The outermost function is the least likely to have a lock.
                negated_pc = max(states)[1]
                return self.program.sites[-negated_pc - self.bias].place
            self.lift(address)
            tracee.step_singly(True)
            tracee.go_on(changed=True)
            tracee.step_singly(False)
            self.plant([address])
        return None

    # ---- what differs for goroutines

    def _number_of(self, thread: Thread) -> int:
        return thread.number - self.process.number

    def _name_of(self, number: int) -> str:
        return f"thread {number}" if number else "the main thread"

    def _is_contended(self) -> bool:
        return bool(self.holds.node.queue)

    def _hit_in_runtime(self, thread: Thread, address: int) -> int | None:
        raise NotImplementedError

    def _hold(self, thread: Thread, taken: TakenHold) -> int | None:
        self.holds.suspend_at_instruction(taken, thread)
        return None

    def stacks(self) -> list[Stack]:
        """Return where each thread stands, judging by the return addresses on its stack."""
        found = []
        for thread in self.process.threads.values():
            if not thread.gone:
                points = map(self.program.point_at, self._code_addresses(thread))
                own = [point for point in points if point and self.program.is_own(point.path)]
                found.append((self._name_of(self._number_of(thread)), (*own[:FRAMES_SHOWN],)))
        return found

    def _code_addresses(self, thread: Thread) -> Iterable[int]:
        tracee = thread.tracee
        yield tracee.pc - self.bias
        stack = self.process.read(tracee.sp, _STACK_BYTES_SEARCHED)
        size = instructions.MAX_CALL_SIZE
        # Inside the program, the link register has an earlier call of the same function.
        link = 0 if self.program.point_at(tracee.pc - self.bias) else tracee.link
        words = struct.unpack_from(f"<{len(stack) // 8}Q", stack)
        for word in words if link in words else (link, *words):
            address = word - self.bias
            if self.program.point_at(address) and instructions.ends_with_call(
                self.program.code_at(address - size, size).rjust(size)
            ):
                yield address - 1
