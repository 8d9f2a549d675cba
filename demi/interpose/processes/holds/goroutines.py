"""Hold goroutines, and find those that a test leaves behind.

A stopped thread would keep the runtime's only processor. A goroutine is therefore sent through the runtime's
own asynchronous preemption, which saves every register in a frame that the garbage collector knows, but
then into `park_m` instead of the run queue. With one processor, the scheduler calls `stealWork` exactly
when nothing can run. That call is answered here: it wakes a held goroutine with `ready`, or names the time
to come back at.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from contextlib import suppress
from typing import NamedTuple

from demi.core.locations import CodePoint
from demi.interpose.processes.holds.breakpoints import Stack, ThreadTraps
from demi.interpose.processes.holds.go_draws import MAX_DRAWS, Draw, find_draw_addresses
from demi.interpose.processes.holds.model import TakenHold
from demi.interpose.processes.holds.node import NodeHolds
from demi.interpose.processes.holds.program_lines import ProgramLines
from demi.interpose.processes.kernel.process import Process, Thread
from demi.interpose.processes.languages.go_random import GoGenerators
from demi.interpose.processes.languages.go_stack import FRAMES_MAX, return_addresses
from demi.interpose.processes.tracer.processor import go_abi
from demi.linux.constants import CLOCK_MONOTONIC

DRAIN_SECONDS = 60
_DRAIN_IDLES = 120
"""After its last test, a program goes on for this long, or until it has been idle this often."""
_DRAIN_NS = DRAIN_SECONDS * 10**9
_NEVER = 1 << 61
# values of `g.atomicstatus`
_WAITING = 4
_DEAD = 6
_MARK = 1  # as `g.waitsince`, which the runtime clears when the goroutine runs
_FAIL = "testing.(*common).Fail"
_SPILL_BYTES = 64  # room in which a function of the runtime may spill its arguments


class Leak(NamedTuple):
    """A goroutine that is still there long after the last test."""

    name: str
    stack: tuple[CodePoint, ...]
    is_blocked: bool


class _Parked(NamedTuple):
    rank: int
    number: int
    due: int
    goroutine: int
    taken: TakenHold | None


class GoroutineTraps(ThreadTraps):
    """The breakpoints of a Go process, whose goroutines are known by the addresses of their `g`."""

    gate_functions = "testing.tRunner", "main.main"

    def __init__(self, holds: NodeHolds, program: ProgramLines, process: Process) -> None:
        super().__init__(holds, program, process)
        self._parked: list[_Parked] = []
        self._interrupted: list[int] | None = None
        self._idles = 0
        # Only a real test passes its failure on to a parent. Tests of assertions fail a `T` without one.
        self._failure_address = program.find_call(_FAIL, _FAIL)
        self._draw_addresses: list[int] = []
        self._is_marked = False
        self._processors = 1  # as the program has set them
        self.exit_time: int | None = None
        """When the tests were over, if the program is being watched for leaks since."""

    def _address(self, name: str) -> int:
        return self.program.symbols[f"runtime.{name}"]

    def _word(self, address: int) -> int:
        return int.from_bytes(self.process.read(address, 8), "little")

    def follow_plan(self) -> None:
        super().follow_plan()
        if "runtime.GOMAXPROCS" in self.program.symbols:
            self.plant([self._address("GOMAXPROCS")])
        is_test = self.program.symbols.keys() >= {"testing.tRunner", "os.Exit"}
        if self.holds.checks_leaks and is_test and self.process is self.holds.node.main:
            self.plant([self.program.symbols["os.Exit"]])

    def watch_test(self) -> None:
        """Notice when the test fails, and follow its draws if the run has a log for them."""
        self.plant([self._failure_address] if self._failure_address else [])
        if self.holds.draw_log is not None:
            self._draw_addresses = find_draw_addresses(self.program)
            self.plant(self._draw_addresses)

    def count_processors(self) -> int:
        """Return how many processors the runtime uses. It has none until it has started."""
        return self.process.word(self._address("gomaxprocs") + self.bias)

    @property
    def generators(self) -> GoGenerators:
        """The sources of the program's random numbers."""
        return GoGenerators(self.process, self.bias, self.program.symbols, self.program.offsets)

    def _number_of(self, thread: Thread) -> int:
        return self._word(go_abi.goroutine(thread.tracee) + self.program.offsets["g.goid"])

    def _name_of(self, number: int) -> str:
        return f"goroutine {number}"

    def _is_contended(self) -> bool:
        return True

    def _hold(self, thread: Thread, taken: TakenHold) -> int:
        due = self.holds.due_of(taken)
        return self._park(
            thread, _Parked(taken.rank, self.holds.count("suspensions"), due, 0, taken)
        )

    def _park(self, thread: Thread, parked: _Parked) -> int:
        """Make the running goroutine call `asyncPreempt`, as the runtime's signal handler would."""
        goroutine = go_abi.goroutine(thread.tracee)
        self._parked.append(parked._replace(goroutine=goroutine))
        reason_at = self.program.offsets.get("g.waitreason")
        if reason_at:
            # With its old reason, `testing/synctest` would take it for blocked.
            self.process.put(goroutine + reason_at, 0, 1)
        go_abi.call(thread.tracee, self.process, self._address("asyncPreempt") + self.bias)
        self.plant([self._address("goschedImpl")])
        return thread.tracee.go_on(changed=True)

    def _hit_in_runtime(self, thread: Thread, address: int) -> int | None:
        if address == self._address("stealWork"):
            return self._answer_idle_scheduler(thread)
        if address == self.program.symbols.get("runtime.GOMAXPROCS"):
            return self._answer_processors(thread)
        self.lift(address)
        if address in self._draw_addresses:
            return self._log_draw(thread, address)
        if address == self._failure_address:
            self.holds.has_failed = True
            if self.holds.ends_at_failure:
                self.holds.node.ended = "code 1"
                return None
        elif address == self._address("goschedImpl"):
            thread.tracee.pc = self._address("park_m") + self.bias
            self.plant([self._address("stealWork")])
        elif not go_abi.first_argument(thread.tracee):  # os.Exit(0)
            self.exit_time = self.holds.node.time.now
            return self._park(thread, _Parked(0, 0, _NEVER, 0, None))
        return thread.tracee.go_on(changed=True)

    def _log_draw(self, thread: Thread, address: int) -> int:
        """Record, and perhaps replace, the number that the runtime has just returned to `math/rand`."""
        log = self.holds.draw_log
        assert log is not None
        points = (self.program.point_at(at - 1 - self.bias) for at in return_addresses(thread))
        stack = tuple(point for point in points if point and self.program.is_own(point.path))
        go_abi.set_result(thread.tracee, log.add(Draw(stack, go_abi.first_argument(thread.tracee))))
        if len(log.draws) >= MAX_DRAWS:
            return thread.tracee.go_on(changed=True)
        return self._step_and_replant(thread, address)

    def _answer_processors(self, thread: Thread) -> int:
        """Return from `runtime.GOMAXPROCS`, which only remembers its argument.

        Since `stealWork` never runs, the timers and goroutines of a second processor would be stranded.
        """
        wanted = go_abi.first_argument(thread.tracee)
        go_abi.return_from(thread.tracee, self.process, self._processors)
        if 0 < wanted < _NEVER:  # A negative number only asks, too.
            self._processors = wanted
        return thread.tracee.go_on(changed=True)

    def _call(self, thread: Thread, function: str, goroutine: int = 0) -> int:
        """Call a function of the runtime on the scheduler's stack. It returns to the same breakpoint."""
        self._interrupted = thread.tracee.save()
        entry = self._address(function) + self.bias
        go_abi.call(thread.tracee, self.process, entry, goroutine, 0, 0, room=_SPILL_BYTES)
        return thread.tracee.go_on(changed=True)

    def _answer_idle_scheduler(self, thread: Thread) -> int | None:
        """Return from `stealWork`, which has nothing to do when there is one processor."""
        tracee = thread.tracee
        node = self.holds.node
        has_new_work = self._interrupted is not None
        until = 0
        if self._interrupted is not None:
            tracee.restore(self._interrupted)
            self._interrupted = None
        elif due := [parked for parked in self._parked if parked.due <= node.time.now]:
            self._parked.remove(first := min(due))
            assert first.taken is not None
            self.holds.note_resumption(first.taken)
            return self._call(thread, "ready", first.goroutine)
        elif not self.process.word(self._address("netpollInited") + self.bias):
            return self._call(thread, "netpollGenericInit")  # Only the poller sleeps until a time.
        elif self.exit_time is not None and self._has_drained(self.exit_time):
            node.ended = "code 0"
            return None
        else:
            until = min(parked.due for parked in self._parked)
            if self.exit_time is not None:
                until = min(until, self.exit_time + _DRAIN_NS // (1 if self._is_marked else 2))
        if not self._parked:
            self.lift(self._address("stealWork"))
        now = go_abi.first_argument(tracee)
        until = until and until + node.offset(CLOCK_MONOTONIC)
        # The results: no goroutine, its flag, the time that was passed in, when to poll until, new work.
        go_abi.return_from(tracee, self.process, 0, 0, now, until, has_new_work)
        return thread.tracee.go_on(changed=True)

    def _has_drained(self, exit_time: int) -> bool:
        """Return whether the goroutines have had their time to end. If so, report those that are left.

        Halfway through, all are marked. Those that are still marked at the end have not run since.
        """
        self._idles += 1
        elapsed = self.holds.node.time.now - exit_time
        progress = max(elapsed / _DRAIN_NS, self._idles / _DRAIN_IDLES)
        field = self.program.offsets["g.waitsince"]
        if self._idles == 1 and len(self._parked) == 1 and not self.stacks():
            return True
        if self._is_marked and progress >= 1:
            for goroutine, name, stack, waits_in in self._goroutines():
                is_blocked = self._word(goroutine + field) == _MARK and waits_in != "time.Sleep"
                # With fast tickers the time is cut short, and others may just be waiting for a timeout.
                self.holds.leaks.append(Leak(name, stack, is_blocked and elapsed >= _DRAIN_NS))
            return True
        if not self._is_marked and progress >= 0.5:
            self._is_marked = True
            for goroutine, *_ in self._goroutines():
                self.process.put(goroutine + field, _MARK, 8)
        return False

    def stacks(self) -> list[Stack]:
        return [(name, stack) for _, name, stack, _ in self._goroutines()]

    def _goroutines(self) -> Iterator[tuple[int, str, tuple[CodePoint, ...], str]]:
        """Yield each goroutine in the program's own code, its name, its stack, and what it has called."""
        offsets = self.program.offsets
        first, count = struct.unpack(
            "<2Q", self.process.read(self._address("allgs") + self.bias, 16)
        )
        exiting = {parked.goroutine for parked in self._parked if parked.taken is None}
        for goroutine in struct.unpack(f"<{count}Q", self.process.read(first, 8 * count)):
            status = self.process.word(goroutine + offsets["g.atomicstatus"])
            if status == _DEAD or goroutine in exiting:
                continue
            points = [*self._frames(goroutine + offsets["g.sched"])]
            own = [point for point in points if self.program.is_own(point.path)]
            if own:
                callee = points[max(0, points.index(own[0]) - 1)].function
                name = self._name_of(self._word(goroutine + offsets["g.goid"]))
                yield goroutine, name, (*own,), callee if status == _WAITING else ""

    def _frames(self, saved: int) -> Iterator[CodePoint]:
        """Yield the frames of a goroutine that is not running, from its saved registers."""
        offsets = self.program.offsets
        address, frame = (self._word(saved + offsets[f"gobuf.{name}"]) for name in ("pc", "bp"))
        with suppress(OSError, OverflowError, struct.error):
            for _ in range(FRAMES_MAX):
                if point := self.program.point_at(address - 1 - self.bias):
                    yield point
                if not frame:
                    return
                frame, address = struct.unpack("<QQ", self.process.read(frame, 16))
