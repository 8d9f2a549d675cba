"""Define the world of `demi test`: one program with tests, and perhaps some servers beside it.

Its start lasts until the program waits at the gate with its tests collected. A run is then some holds, the
input `run`, and the events that follow until the test has an outcome.
"""

from __future__ import annotations

import os
import weakref
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from demi.authoring.scripts import READY
from demi.core.errors import TargetError
from demi.core.events import Event, External, Kind
from demi.core.locations import PREEMPTED, WAITING, CodePoint, Suspension
from demi.core.world import Step
from demi.faults.sentences import HOLD
from demi.flaky.commands import Harness, Program
from demi.flaky.go_rules import apply_rules
from demi.flaky.outcomes import (
    GTEST_FAILURE,
    Ending,
    Outcome,
    has_unexpected_panic,
    innermost_own,
    parse_output,
    parse_report,
)
from demi.interpose.processes.agent import loading
from demi.interpose.processes.checkpoints.cluster import ClusterCheckpoint
from demi.interpose.processes.checkpoints.errors import CheckpointError
from demi.interpose.processes.holds.breakpoints import Stack
from demi.interpose.processes.holds.goroutines import DRAIN_SECONDS, GoroutineTraps, Leak
from demi.interpose.processes.holds.model import Place, is_in_project, parse_hold
from demi.interpose.processes.holds.node import NodeHolds
from demi.interpose.processes.holds.programs import count_visits_later, follow_plan
from demi.interpose.processes.holds.requests import open_gate, send_to_gate
from demi.interpose.processes.kernel.file_times import FileTimes
from demi.interpose.processes.kernel.node import ProcessNode
from demi.interpose.processes.kernel.process import Process
from demi.interpose.processes.languages.stacks import is_standard_library, runtime_of
from demi.interpose.processes.nodes.exits import format_exit
from demi.interpose.processes.nodes.state import ProcessView
from demi.interpose.processes.programs.launch import Command
from demi.interpose.processes.programs.program import Server
from demi.interpose.processes.syscalls.startup_state import StartupState
from demi.interpose.processes.world import BOOT, DELIVER, ProcessWorld
from demi.interpose.random_stream import Stream

NODE = "test"
RUN = "run"
PREPARED = "prepared"
"""The setting that names the test whose lasting fixtures are part of the start."""
WORLD_SEED = 1
"""Every run has this seed, so that all share one start. With an odd one, reads return whole messages."""
AFTER_THE_END = "the program goes on after its last test"
_START_SECONDS = 600
_FOR_EVER_SECONDS = 24 * 3600
_SHOWN_LINES = 8
_PROCESSORS = 4
"""With one, pools that are sized by this number would have a single worker."""
_PYTHON_READ_COST_NS = 1000
"""`datetime` counts microseconds, and real Python code takes one between two looks at the clock."""
_CHANCE_NS = 1_000_000
_HARNESS = loading.FOLDER, "/_pytest/", "/pluggy/", "/site-packages/pytest/", "/bin/pytest"


class RunInput(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """The arguments of the input that starts a test.

    Attributes:
        seed: If it is not 0, it decides the choices of Go's `select`.
        seconds: The virtual time after which the test counts as hung.
        calls: The system calls after which demi gives up, or 0 for no limit.
        busy_seconds: If this much virtual time has passed by then, that counts as a hang, too.
        leaks: The functions of goroutines that may be left behind, or None if any may.
        spin_loops: Where threads that never wait are preempted regularly.
        chance: If it is not 0, it decides the random numbers that the test draws.
        since: The virtual time from which on the visits of lines in compiled code count.
        ends_at_failure: Whether the run ends as soon as the test has failed, without its cleanup.
    """

    test: str
    seed: int = 0
    seconds: float = 600.0
    calls: int = 0
    busy_seconds: float = 600.0
    leaks: tuple[str, ...] | None = None
    spin_loops: tuple[Place, ...] = ()
    chance: int = 0
    since: float = 0.0
    ends_at_failure: bool = False

    def external(self) -> External:
        """Return the event with these arguments."""
        return External(Kind.INJECT, (NODE,), RUN, msgspec.json.decode(msgspec.json.encode(self)))


@dataclass(slots=True)
class SharedStart:
    """The checkpoint from which runs continue. It is no part of the state that it restores.

    Attributes:
        prepared: A later checkpoint, at which `prepared_test` has its lasting fixtures.
    """

    is_wanted: bool = False
    checkpoint: ClusterCheckpoint | None = None
    obstacle: str = ""
    prepared: ClusterCheckpoint | None = None
    prepared_test: str = ""

    def drop_prepared(self) -> None:
        """Let runs continue from the first checkpoint again."""
        if self.prepared is not None:
            self.prepared.close()
        self.prepared = None
        self.prepared_test = ""


class OutcomeView(ProcessView):
    """A view through which the invariant reads the world's outcome."""

    def __init__(self, world: SuiteWorld) -> None:
        super().__init__(world)
        self.world = world
        self.ask_every_step()


class SuiteWorld(ProcessWorld):
    """Runs one test of a program in each run.

    Attributes:
        project: The folder in which the command was given.
        prepared_test: The test whose lasting fixtures are part of the start, if there is one.
        holds: Those of the test's node, which last beyond the end of its program.
        outcome: How the test has ended, once it has.
        obstacles: What the test has asked for in vain, such as a port at which nothing listens.
    """

    def __init__(
        self,
        program: Program,
        project: str,
        servers: Mapping[str, Server],
        start_date: str,
        prepared_test: str = "",
    ) -> None:
        own = Server(program.words, environment=program.environment, ends=True, private_files=True)
        super().__init__({NODE: own, **servers}, one_machine=True, start_date=start_date)
        self.program = program
        self.project = project
        self.prepared_test = prepared_test
        self.shared = SharedStart()
        self.outcome: Outcome | None = None
        self._host = self.kernel.hosts[0]
        self._run: RunInput | None = None
        # A search builds a world for each test of a compiled program.
        weakref.finalize(self, os.close, self.kernel.clock.descriptor)

    def lasting_objects(self) -> list[object]:
        return [*super().lasting_objects(), self.shared]

    # ---- the start

    def reset(self, seed: int) -> Step:
        """Bring the program to the gate, from the checkpoint if there is one."""
        shared = self.shared
        if shared.checkpoint is None:
            self._start_cold(seed)
        if shared.is_wanted and not shared.obstacle:
            try:
                with self.batch():
                    if shared.checkpoint is None:
                        shared.checkpoint = ClusterCheckpoint(self)
                        shared.checkpoint.freeze(None)
                    (shared.prepared or shared.checkpoint).restore()
            except (CheckpointError, OSError) as error:
                self._drop_checkpoint()
                shared.obstacle = str(error)
                self._start_cold(seed)
        step = self.current = self.links.step = Step(BOOT)
        step.armed = sorted(self._clocks.values())
        return step

    def _start_cold(self, seed: int) -> None:
        """Start the servers, and then the program up to its gate."""
        self.outcome = self._run = None
        self.obstacles: list[str] = []
        with self.batch():
            failure = super().reset(seed).failure
            for node, name in enumerate(self.names[1:], 1):
                while self.outputs[node].fields.get(READY) is None:
                    if failure or not (events := self._start_events()):
                        last = " / ".join(self.outputs[node].lines[-_SHOWN_LINES:])
                        raise TargetError(f"the server {name} has not become ready", where=last)
                    failure = self.take(events[0]).failure
            traps = self._host.processes[0].hold_traps
            has_main = (
                traps and self.program.harness is not Harness.LISTING and traps.stop_at_main()
            )
            if has_main or self.program.harness is Harness.PYTHON:
                open_gate(self.holds)
                self.settle(0)
            self._run_to_gate()
            if self.outcome is None and self.has_fixtures(self.prepared_test):
                self._set_up_fixtures(self.prepared_test)
        if self.outcome is not None:
            raise self._start_error(self.outcome)

    def _run_to_gate(self) -> None:
        while self.outcome is None and (self.holds.is_open or self._has_messages()):
            if not (events := self._start_events()):
                self.outcome = self._describe_hang()
            else:
                self.take(events[0])
        self._log.clear()

    def has_fixtures(self, test: str) -> bool:
        """Return whether a test has fixtures that outlast it."""
        return test.removeprefix(self.program.prefix) in self.holds.with_fixtures

    def _set_up_fixtures(self, test: str) -> None:
        """Run a test from the gate until it has its lasting fixtures, and waits at the gate again."""
        self.holds.test = test.removeprefix(self.program.prefix)
        self.holds.is_preparing = self.holds.lacks_plan = True
        open_gate(self.holds)
        self.settle(0)
        self._run_to_gate()

    def prepare(self, test: str) -> None:
        """Go on from the start through a test's lasting fixtures, and let runs continue from there.

        If that fails, the runs include the fixtures, and show why.
        """
        shared = self.shared
        self._set_up_fixtures(test)
        if self.outcome is None:
            with suppress(CheckpointError, OSError):
                checkpoint = ClusterCheckpoint(self)
                checkpoint.freeze(shared.checkpoint)
                shared.prepared = checkpoint
                shared.prepared_test = test

    def _start_events(self) -> Sequence[Event]:
        return self.enabled() if self.now < _START_SECONDS else ()

    def _has_messages(self) -> bool:
        return bool(self.events) and self.events[0][0] == DELIVER

    def _start_error(self, outcome: Outcome) -> TargetError:
        """Return the error for a program that has ended or hung before its first test."""
        lines = [line for line in self.outputs[0].lines if line.strip(" =!_")]
        said = " / ".join(line.strip(" =!_") for line in lines[-_SHOWN_LINES:])
        title = self.program.title
        if outcome.ending is Ending.HANG:
            what = f"{title} hangs before its first test"
            said = str(outcome.point or said)
        elif outcome.ending is Ending.PASSED or outcome.error == "exit 5":
            what = f"{title} collects no tests"
        else:
            what = f"{title} fails before its first test"
        remedy = "; ".join(self.obstacles) or "check that the command runs its tests without demi"
        return TargetError(what, where=said, remedy=remedy)

    def _prepare(self, node: int, folder: Path, fresh: bool) -> None:
        if not node:
            self._host.processors = _PROCESSORS
            self._host.file_times = FileTimes()
            if self.program.harness is Harness.PYTHON:
                self.kernel.clock.read_cost = _PYTHON_READ_COST_NS
        super()._prepare(node, folder, fresh)
        if not node:
            has_lines = partial(_is_under_test, self.program, self.project)
            self.holds = self._host.holds = NodeHolds(self._host, self.project, has_lines)
            self.holds.is_in_target = False
            is_listing = self.program.harness is Harness.LISTING
            self.holds.chosen_runner = 0 if is_listing else self.program.runner or 1

    def _launch(self, host: ProcessNode, command: Command, startup: StartupState) -> Process:
        """Start the program in the project's folder, and keep it at the gate until the servers are ready."""
        if host is not self._host:
            return super()._launch(host, command, startup)
        temporary = self.workspace.path / f"{NODE}.tmp"
        temporary.mkdir()
        words = self.program.words
        if self.program.harness is Harness.GO and host.processors > 1:
            # Its default is GOMAXPROCS, which must be 1. The user's own value comes later, and counts.
            words = words[0], f"-test.parallel={host.processors}", *words[1:]
        command = replace(
            command,
            argv=words,
            working_folder=self.program.folder,
            folders={"TMPDIR": temporary.name},
        )
        process = super()._launch(host, command, startup)
        send_to_gate(self.holds, process.threads[process.pid])
        return process

    @property
    def tests(self) -> list[str]:
        """The tests that the agent has collected, or else the one that the whole command is."""
        return [self.program.title] if self.holds.tests is None else self.holds.tests

    # ---- a run

    def input(self, external: External) -> Any:
        if external.label == HOLD:
            return parse_hold(external)
        if external.label != RUN:
            return super().input(external)
        try:
            return msgspec.convert(external.args, RunInput)
        except msgspec.ValidationError as error:
            raise TargetError(f"invalid arguments: {error}", where=external.id) from None

    def inject(self, node: int, external: External) -> None:
        if external.label == HOLD:
            self.arm_hold(self.kernel.hosts[node], parse_hold(external))
            return
        if external.label != RUN:
            super().inject(node, external)
            return
        if node or self._run is not None:
            raise TargetError(f"only one test can run, on the node {NODE}", where=external.id)
        run = self._run = self.input(external)
        if run.chance:
            self._host.reseed(run.chance)
            # Many programs seed their generators with the time.
            self.kernel.clock.now += run.chance % _CHANCE_NS
        self._began, self._calls_at_start = self.now, self.kernel.traps
        self._calls_before_test = self.kernel.traps
        self.holds.began = self.kernel.clock.now
        self.holds.chance = run.chance
        self.holds.ends_at_failure = run.ends_at_failure
        self.holds.lacks_plan = False
        if run.since:
            count_visits_later(self.holds, run.since)
        self.outputs[0].lines.clear()
        self.holds.test = run.test.removeprefix(self.program.prefix)
        self.holds.checks_leaks = run.leaks is not None
        self.holds.spin_loops = run.spin_loops
        follow_plan(self.holds)
        self.main_traps = self._host.processes[0].hold_traps
        if isinstance(self.main_traps, GoroutineTraps):
            self._prepare_go(self.main_traps, run)
        if self.holds.gate is not None:  # Otherwise it has passed the gate in the shared start.
            open_gate(self.holds)
        self.settle(node)

    def _prepare_go(self, traps: GoroutineTraps, run: RunInput) -> None:
        """Give a Go program the random numbers of its run, and watch its test."""
        traps.watch_test()
        self.holds.may_skip_idle_rounds = len(self.names) == 1
        if run.chance:
            traps.generators.reseed_library(Stream(run.chance))
        if run.seed:
            traps.generators.reseed_select(Stream(run.seed))

    @property
    def elapsed(self) -> float:
        """The virtual seconds that the test has taken, without the wait for leaked goroutines."""
        end = getattr(self.main_traps, "exit_time", None)
        return (self.now if end is None else end / 1e9) - self._began

    @property
    def calls_made(self) -> int:
        """The system calls since the test began."""
        return self.kernel.traps - self._calls_at_start

    @property
    def all_calls_made(self) -> int:
        """All system calls since the test began. `calls_made` counts fewer once a fault has come."""
        return self.kernel.traps - self._calls_before_test

    @property
    def has_failed(self) -> bool:
        """Whether the test has said that it fails, although it may not have ended."""
        if self.program.harness is Harness.GTEST:
            return any(map(GTEST_FAILURE.match, self.outputs[0].lines))
        if self.program.harness is Harness.RUST:
            return has_unexpected_panic(self._list_lines_so_far()) and self._is_unwinding()
        return self.holds.has_failed

    def _list_lines_so_far(self) -> list[str]:
        """Include unfinished lines, since Rust ends the one with a test's name only with its result."""
        unfinished = [part.decode(errors="replace") for part in self._host.part.values() if part]
        return [*unfinished, *self.outputs[0].lines]

    def _is_unwinding(self) -> bool:
        """Return whether a Rust program has a panic that nothing has caught yet, by its library's count."""
        traps = self.main_traps
        if traps is None or traps.process not in self._host.processes:
            return False
        return any(
            traps.process.word(address + traps.bias)
            for name, address in traps.program.elf.variables("_").items()
            if "panic_count18GLOBAL_PANIC_COUNT" in name
        )

    def enabled(self) -> Sequence[Event]:
        """Return the enabled events. A test may sleep in silence for as long as its own limit allows."""
        if self.outcome is not None:
            return ()
        return super().enabled() or self._first_timers()

    def _note_unfinished_programs(self) -> None:
        """Do nothing, since a test that does not end is a hang."""

    def _take(self, event: Event) -> Step:
        self._holds_before_step = len(self.holds.taken)
        step = super()._take(event)
        if self._run is not None and self.outcome is None:
            self.outcome = self._check_limits(self._run)
        return step

    def _advance_time(self, node: int) -> None:
        """Go on through the test's timeouts until a hold or a message, which keeps traces short."""
        super()._advance_time(node)
        while (
            not node
            and self._run is not None
            and len(self.holds.taken) == self._holds_before_step
            and not self.events
            and self.outcome is None
            and [event[1] for event in self._first_timers()] == [0]
            and self._check_limits(self._run) is None
        ):
            super()._advance_time(node)

    def _check_limits(self, run: RunInput) -> Outcome | None:
        """Return the outcome of a test that cannot go on or has reached a limit, or else None."""
        if run.ends_at_failure and self.has_failed:  # Only GoogleTest and Rust run on until here.
            program = self.main_traps and self.main_traps.program
            return parse_output("exit 1", self._list_lines_so_far(), self.project, program)
        if self._has_messages() and not 0 < run.calls < self.calls_made:
            return None
        if getattr(self.main_traps, "exit_time", None) is not None:
            return None
        delays = sum(taken.seconds for taken in self.holds.taken)
        due = min((self._due[node] for node in self._clocks), default=None)
        if due is None and self.links.cut:
            return None  # The link is about to be healed.
        if due is None or due > self._began + run.seconds + delays:
            return self._describe_hang()
        if not 0 < run.calls < self.calls_made:
            return None
        if self.elapsed > run.busy_seconds + delays:
            return self._describe_hang()
        return Outcome(Ending.UNFINISHED, message="it is still busy at the limit of system calls")

    # ---- outcomes

    def stacks(self) -> list[Stack]:
        """Return where each thread or goroutine of the test stands."""
        found: list[Stack] = []
        for process in self._host.processes:
            prefix = self.holds.prefix_of(process)
            if process.hold_traps is not None:
                found += [(prefix + name, stack) for name, stack in process.hold_traps.stacks()]
                continue
            runtime = runtime_of(process)
            for thread in process.threads.values():
                points = runtime.stack(thread) if runtime and not thread.gone else []
                points = [one for one in points if not is_of_harness(one)]
                own = [point for point in points if not is_standard_library(point)]
                number = thread.number - process.number
                name = f"thread {number}" if number else "the main thread"
                found.append((prefix + name, (*(own or points[:1]),)))
        return found

    def _describe_hang(self) -> Outcome:
        self._note_obstacles()
        stacks = self.stacks()
        first = next((stack for _, stack in stacks if stack), ())
        message = "all its threads wait for ever"
        if (
            self._run is not None
            and 0 in self._clocks
            and self._due[0] < self.now + _FOR_EVER_SECONDS
        ):
            seconds = min(self._due[0] - self._began, self._run.seconds)
            message = f"it has not ended after {seconds:.0f} virtual seconds"
        return Outcome(Ending.HANG, "hang", message, innermost_own(first, self.project), (*stacks,))

    def _handle_exit(self, node: int) -> None:
        """Take any end of the test's program for an outcome."""
        if node:
            super()._handle_exit(node)
            return
        self._note_obstacles()
        traps = self._host.main.hold_traps if self._host.main else None
        broken = None
        if self.holds.result is not None:
            outcome = parse_report(self.holds.result, self.project)
        else:
            self._host.leftover(self._host.processes[0].number if self._host.processes else 0)
            status = format_exit(self._host.ended)
            program = traps and traps.program
            outcome = parse_output(status, self.outputs[0].lines, self.project, program)
            if outcome.ending is Ending.PASSED:
                seconds = self.elapsed - sum(taken.seconds for taken in self.holds.taken)
                broken = apply_rules(self.program.rules, self.outputs[0].lines, seconds)
        if broken is not None:
            outcome = broken
        elif getattr(traps, "exit_time", None) is not None:
            if outcome.is_failure:
                outcome = replace(outcome, doubt=AFTER_THE_END)
            elif outcome.ending is Ending.PASSED:
                outcome = self._check_leaks(self.holds.leaks)
        self.outcome = outcome
        self._log.append(f"the test has {'passed' if not outcome.is_failure else 'failed'}")
        self.finished.add(node)
        self.stop(node)
        self._outside.refresh()

    def _check_leaks(self, leaks: Sequence[Leak]) -> Outcome:
        """Return the outcome of a Go test that has passed and left these goroutines behind."""
        assert self._run is not None
        functions = tuple(sorted({leak.stack[-1].function for leak in leaks}))
        new = [leak for leak in leaks if leak.stack[-1].function not in (self._run.leaks or ())]
        if not new:
            return Outcome(Ending.PASSED, leaks=functions)
        first = max(new, key=lambda leak: leak.is_blocked)
        state = (
            f"is still blocked {DRAIN_SECONDS} s" if first.is_blocked else "is still active long"
        )
        return Outcome(
            Ending.LEAK,
            "leak",
            f"a goroutine {state} after the test",
            innermost_own(first.stack, self.project),
            tuple((leak.name, leak.stack) for leak in new),
            "" if first.is_blocked else "the goroutine would not have ended later",
            functions,
        )

    def _note_obstacles(self) -> None:
        """Note what the test has asked for in vain, which may explain why it fails."""
        host = self._host
        self.obstacles = [
            *(
                f"it connects to {address}, but tests have no internet"
                for address in host.unreachable
            ),
            *(
                f"it connects to port {port}, where no server listens; start one with --with"
                for _, port in self.net.refused
                if port < 32768  # Higher ports are those that the test itself has had.
            ),
            *(f"it asks for {what}, which demi does not provide" for what in host.denied),
        ]

    def observe_node(self, node: int) -> Any:
        if node:
            return super().observe_node(node)
        ending = self.outcome.ending.value if self.outcome else "running" if self._run else "ready"
        return {"test": ending}

    def observe(self) -> ProcessView:
        if self._view is None:
            self._view = OutcomeView(self)
        return self._view

    @property
    def test(self) -> str:
        """The name of the test that runs."""
        return self._run.test if self._run else ""

    def locate_after(self, step: Step) -> Sequence[Suspension]:
        visits = (taken.visit for taken in self.holds.taken[self._holds_before_step :])
        return [
            *super().locate_after(step),
            *(
                Suspension(PREEMPTED, 0, one.who, (CodePoint(one.path, *one.place[1:3]),))
                for one in visits
                if one.place.is_line
            ),
        ]

    def locate_unfinished(self) -> Sequence[Suspension]:
        """Return where the test's threads wait, or in place of an event loop its tasks."""
        stacks = self.outcome.stacks if self.outcome else ()
        if self.outcome and self.outcome.ending is Ending.HANG:
            waits = [wait for wait in super().locate_unfinished() if wait.node == 0]
            if any(wait.is_task for wait in waits):
                return waits
        return [Suspension(WAITING, 0, name, stack) for name, stack in stacks]

    def _drop_checkpoint(self) -> None:
        self.shared.drop_prepared()
        if self.shared.checkpoint is not None:
            self.shared.checkpoint.close()
            self.shared.checkpoint = None

    def close(self) -> None:
        self.kernel.reset(0)
        self._drop_checkpoint()
        super().close()


def is_of_harness(point: CodePoint) -> bool:
    """Return whether a frame belongs to pytest or to demi's agent."""
    return any(part in point.path for part in _HARNESS)


def _is_under_test(program: Program, project: str, path: str) -> bool:
    """Return whether a compiled program is the test's own, and not a tool that it uses."""
    is_command = path == os.path.realpath(program.words[0]) and not program.limit
    is_command &= program.harness is not Harness.PYTHON  # It may be a launcher, such as uv.
    return is_command or is_in_project(path, project)
