"""Run one test under one schedule, within a limit of processor time."""

from __future__ import annotations

import os
import signal
import threading
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import NamedTuple

import msgspec

from demi.core.errors import TargetError
from demi.core.events import Event, number
from demi.core.invariant import Violation
from demi.core.real_time import SLOWDOWN
from demi.core.world import Step, World
from demi.flaky.commands import Harness
from demi.flaky.outcomes import STILL_BUSY, Ending, Outcome, innermost_own
from demi.flaky.world import NODE, PREPARED, WORLD_SEED, RunInput, SuiteWorld
from demi.interpose.processes.holds.go_draws import Draw, DrawLog, FixedDraws
from demi.interpose.processes.holds.model import Hold, Place, TakenHold
from demi.interpose.processes.holds.node import Survey
from demi.interpose.processes.holds.requests import find_python_loop
from demi.interpose.processes.kernel.node import StepCancelled
from demi.interpose.processes.kernel.process import Process
from demi.interpose.processes.world import DELIVER
from demi.interpose.random_stream import Stream
from demi.scheduler.execute import Recording, Subject, execute
from demi.scheduler.strategies.client_faults import ClientFault, FaultFollower, Moment
from demi.trace.model import Trace

STRATEGY = "holds"
_WATCH_SECONDS = 0.1 * SLOWDOWN
_SILENT_CPU_SECONDS = 0.5 * SLOWDOWN
_BLOCKED_LOOKS = 50
"""A run is given up if this many checks in a row find a thread blocked in a real system call."""


class HoldSchedule(NamedTuple):
    """How a run departs from the default one.

    Attributes:
        seed: If it is not 0, it decides the order of messages and the choices of Go's `select`.
        chance: If it is not 0, it decides the random numbers that the test draws.
        since: The virtual time from which on the holds count the visits of lines in compiled code.
        ends_at_failure: Whether the run ends as soon as the test has failed, without its cleanup.
        draws: If it is given, the draws of a Go test are logged. No trace can repeat fixed ones.
    """

    holds: tuple[Hold, ...] = ()
    seed: int = 0
    faults: tuple[ClientFault, ...] = ()
    chance: int = 0
    since: float = 0.0
    ends_at_failure: bool = False
    draws: FixedDraws | None = None


@dataclass(frozen=True, slots=True)
class Run:
    """A finished run. `seconds` is its virtual time, and `messages` counts those between nodes."""

    schedule: HoldSchedule
    outcome: Outcome
    taken: tuple[TakenHold, ...]
    seconds: float
    calls: int
    messages: int
    stops: int
    violation: Violation | None = None
    trace: Trace | None = None
    is_cut_short: bool = False
    """It was cancelled before its limit, on the suspicion that it spins."""
    spin_loop: Place | None = None
    """A place in the loop that has used up its processor time, if it was only waiting."""
    moments: tuple[Moment, ...] = ()
    """Those at which a connection could have failed, since the last fault."""
    injected: int = 0
    """How many of its faults have happened."""
    end: float = 0.0
    """The virtual time at which it has ended."""
    hides_failure: bool = False
    """The test has said that it fails, and has then hung or stayed busy."""
    draws: tuple[Draw, ...] = ()
    all_calls: int = 0
    """All its system calls. After a fault, `calls` has only those that the test has made since."""


class _FollowSchedule:
    """A strategy that arms the holds, starts the test, and then lets messages arrive and time pass."""

    name = STRATEGY
    offers = True

    def __init__(self, schedule: HoldSchedule, run: RunInput, survey: Survey | None) -> None:
        holds = number(hold.external(NODE) for hold in schedule.holds)
        self._pending = [*holds, run.external()]
        self._survey = survey
        self.draw_log = DrawLog(schedule.draws) if schedule.draws is not None else None
        self._random = Stream(schedule.seed) if schedule.seed else None
        self.messages = 0

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        assert isinstance(world, SuiteWorld)
        self._world = world
        return True

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        if self._world.outcome is not None:
            return None
        if self._pending:
            if len(self._pending) == 1:  # Earlier, each hold would set all its breakpoints anew.
                self._world.holds.survey = self._survey
                self._world.holds.draw_log = self.draw_log
            return self._world.offer([self._pending.pop(0)])[0]
        deliveries = [event for event in enabled if event[0] == DELIVER]
        self.messages += bool(deliveries)
        if self._random is not None and deliveries:
            return self._random.choice(deliveries)
        return enabled[0] if enabled else None

    def draw(self, kind: str, bound: int) -> int:
        return 0


def _cpu_seconds_of(process: Process) -> float:
    """Return the processor time of another process, by the id that `clock_getcpuclockid` would give."""
    try:
        return time.clock_gettime(~process.pid << 3 | 2)
    except OSError:
        return 0.0


def _sleeps_in_kernel(process: Process) -> bool:
    """Return whether a thread of a process is blocked in a system call that demi does not simulate."""
    for thread in [*process.threads]:
        with suppress(OSError):
            status = Path(f"/proc/{process.pid}/task/{thread}/stat").read_bytes()
            if status.rpartition(b") ")[2].startswith(b"S"):
                return True
    return False


class Runner:
    """Makes the runs of one world, which share its start. Use it as a context manager.

    A thread watches their processor time, since a loop without system calls never returns to demi. Nor
    does a real system call that waits for another thread, which demi has stopped.

    Attributes:
        looks_for_spin_loops: Whether to cancel a run early if it makes no system calls.
    """

    def __init__(self, subject: Subject) -> None:
        assert isinstance(subject.world, SuiteWorld)
        self.subject = subject
        self.world = subject.world
        self.world.shared.is_wanted = True
        self._ended_cpu_seconds = 0.0
        self.looks_for_spin_loops = self._is_silent = self._is_blocked = False
        self._cpu_limit: float | None = None
        self._lock = threading.Lock()
        self._is_closed = threading.Event()
        self._watcher = threading.Thread(target=self._watch, name="demi-budget", daemon=True)
        count = self._count_ended
        for host in self.world.kernel.hosts:
            host.on_kill = count

    def __enter__(self) -> Runner:
        self._watcher.start()
        return self

    def __exit__(self, *error: object) -> None:
        self._is_closed.set()
        self._watcher.join()
        self.subject.__exit__()

    def _count_ended(self, process: Process) -> None:
        self._ended_cpu_seconds += _cpu_seconds_of(process)

    def _processes(self) -> list[Process]:
        hosts = self.world.kernel.hosts
        return [one for host in hosts for one in [*host.processes] if one.memory >= 0]

    def cpu_seconds(self) -> float:
        """Return the processor time that demi and the programs have used so far."""
        running = sum(map(_cpu_seconds_of, self._processes()))
        return time.process_time() + self._ended_cpu_seconds + running

    def _watch(self) -> None:
        calls = -1
        since = 0.0
        looks = 0
        while not self._is_closed.wait(_WATCH_SECONDS):
            with self._lock:
                now = self.cpu_seconds()
                # The time in which demi reads sources is no sign that a program spins.
                of_programs = now - time.process_time()
                if self._cpu_limit is None or calls != self.world.kernel.traps:
                    calls = self.world.kernel.traps
                    since = of_programs
                    looks = 0
                else:
                    looks = looks + 1 if any(map(_sleeps_in_kernel, self._processes())) else 0
                self._is_silent = of_programs - since > _SILENT_CPU_SECONDS
                self._is_blocked = looks >= _BLOCKED_LOOKS and not self._is_silent
                is_suspect = self._is_blocked or (self._is_silent and self.looks_for_spin_loops)
                if self._cpu_limit is not None and (now > self._cpu_limit or is_suspect):
                    for host in self.world.kernel.hosts:
                        host.is_cancelled = True
                    for process in self._processes():
                        with suppress(ProcessLookupError):
                            os.kill(process.pid, signal.SIGSTOP)

    def _limit(self, cpu_seconds: float | None) -> bool:
        """Set or lift the limit, and return whether the last one was exceeded."""
        with self._lock:
            self._cpu_limit = None if cpu_seconds is None else self.cpu_seconds() + cpu_seconds
            was_cancelled = self.world.kernel.hosts[0].is_cancelled
            for host in self.world.kernel.hosts:
                host.is_cancelled = False
        return was_cancelled

    def prepare(self, test: str, cpu_seconds: float) -> None:
        """Set up the lasting fixtures of a test once, for all its runs. Raises TargetError."""
        world = self.world
        world.shared.drop_prepared()
        if world.program.harness is not Harness.PYTHON or world.prepared_test:
            return
        with world.batch():
            if world.shared.checkpoint is None and not world.shared.obstacle:
                world.reset(WORLD_SEED)
            if world.shared.checkpoint is None or not world.has_fixtures(test):
                return
            world.reset(WORLD_SEED)
            looks_for_spin_loops = self.looks_for_spin_loops
            self.looks_for_spin_loops = False
            self._limit(cpu_seconds)
            try:
                with suppress(StepCancelled, TargetError):
                    world.prepare(test)
            finally:
                self._limit(None)
                self.looks_for_spin_loops = looks_for_spin_loops

    def run(
        self,
        limits: RunInput,
        schedule: HoldSchedule,
        cpu_seconds: float,
        *,
        survey: Survey | None = None,
        records: bool = False,
    ) -> Run:
        """Run a test. Raises TargetError if its program does not start."""
        world = self.world
        trace = None
        violation = None
        run = msgspec.structs.replace(
            limits,
            seed=schedule.seed,
            chance=schedule.chance,
            since=schedule.since,
            ends_at_failure=schedule.ends_at_failure,
        )
        strategy = _FollowSchedule(schedule, run, survey)
        session = self.subject.session(WORLD_SEED)
        follower = FaultFollower(strategy, [NODE], world.names[1:], schedule.faults)
        chooser = follower if len(world.names) > 1 else strategy
        recording = Recording(self.subject) if records else None
        with world.batch():
            boot = session.start()
            chooser.begin(world, WORLD_SEED, boot)
            if recording is not None:
                recording.began(boot)
            self._limit(cpu_seconds)
            problem = ""
            spin_loop = None
            try:
                ended = execute(
                    self.subject, chooser, WORLD_SEED, observer=recording, session=session
                )
                violation = ended.violation
                trace = recording.trace(ended, WORLD_SEED, STRATEGY) if recording else None
            except StepCancelled as cancelled:
                (thread,) = cancelled.args
                if thread.process.hold_traps is not None:
                    spin_loop = thread.process.hold_traps.find_spin_loop(thread)
                elif thread.process.has_agent and self._is_silent:
                    spin_loop = find_python_loop(world.holds, thread)
            except TargetError as error:
                problem = error.what
            finally:
                is_cut_short = self._is_silent and self.looks_for_spin_loops
                why = f"{STILL_BUSY} {cpu_seconds:.3g} s of processor time"
                if self._is_blocked:
                    why = "it waits in a system call that demi does not simulate"
                if is_cancelled := self._limit(None):
                    problem = why
            if trace is not None and world.shared.prepared_test:
                config = {**trace.header.config, PREPARED: world.shared.prepared_test}
                trace = replace(trace, header=replace(trace.header, config=config))
            outcome = world.outcome
            if problem or outcome is None:
                outcome = self._describe_unfinished(problem, violation)
                violation = trace = None
            hides_failure = outcome.ending in (Ending.HANG, Ending.UNFINISHED) and world.has_failed
            taken = tuple(world.holds.taken)
            figures = world.elapsed, world.calls_made, strategy.messages, world.holds.stops
            all_calls = world.all_calls_made
        return Run(
            schedule,
            outcome,
            taken,
            *figures,
            violation,
            trace,
            is_cancelled and is_cut_short,
            spin_loop,
            tuple(follower.moments),
            follower.injected,
            world.now,
            hides_failure,
            tuple(strategy.draw_log.draws) if strategy.draw_log else (),
            all_calls,
        )

    def _describe_unfinished(self, problem: str, violation: Violation | None) -> Outcome:
        """Return the outcome of a run that demi has given up, or in which a server has crashed."""
        stacks = []
        with suppress(OSError):  # A process may be in the middle of its end.
            stacks = self.world.stacks()
        point = innermost_own([one for _, stack in stacks for one in stack], self.world.project)
        message = problem or (violation.detail.text if violation else "it has no event left")
        return Outcome(Ending.UNFINISHED, message=message, point=point, stacks=(*stacks,))
