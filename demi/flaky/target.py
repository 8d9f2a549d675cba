"""Describe a test command as a target, so that its findings are replayed and viewed like any others."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path
from typing import NamedTuple, cast

from demi.authoring.scripts import ReadyMadeServer
from demi.core.errors import TargetError, UsageError
from demi.core.invariant import ASSERTION, HANG, Detail, Severity, StateInvariant, View
from demi.core.real_time import SLOWDOWN
from demi.core.target import Config, Profile, Target
from demi.flaky.commands import Harness, Program, prepare_programs, prepare_tool
from demi.flaky.fault_world import FaultWorld
from demi.flaky.installers import advise_installing
from demi.flaky.outcomes import NO_NETWORK, Ending, Outcome
from demi.flaky.runs import HoldSchedule, Runner
from demi.flaky.world import AFTER_THE_END, NODE, PREPARED, OutcomeView, RunInput, SuiteWorld
from demi.fuzzer.hold_plans import DELAYS
from demi.interpose.processes.holds.model import TakenHold, format_delay, portable_name
from demi.interpose.processes.holds.node import Announcement
from demi.interpose.processes.programs.launch import require_support
from demi.interpose.processes.programs.program import Server
from demi.interpose.processes.programs.start_date import START_DATE
from demi.scheduler.execute import Subject
from demi.servers import ready_made

INVARIANT = "test"
TEST = "test"
FOLDER = "folder"
WITH = "with"
RUNNER = "runner"
"""The setting that chooses one of the runners below a wrapper. Without it the wrapper is one test."""
FAULTS = "faults"
"""The setting that prepares the program and its servers for faults."""
_DURABLE = dict.fromkeys(("redis", "valkey"), ("--appendonly", "yes"))
"""The arguments without which a restart would empty a server."""
POSSIBLE_DELAY_SECONDS = max(DELAYS)
"""An overloaded machine delays a thread by this much now and then. Only the check of a fix tries longer
delays, to outlast a test's sleeps, and a failure that needs one of those is a note."""
LISTING_CPU_SECONDS = 60.0 * SLOWDOWN
"""A wrapper gets this much to reach all its runners, unless --max-time is shorter."""
_MAX_ROWS = 6


class Wrapped(NamedTuple):
    """What a wrapper starts: Python's runners, and the programs of each build tool.

    Attributes:
        installers: The names of the tools below it that install packages.
        remedy: What to do if it has stopped for want of the internet, or else "".
        lost: The commands of the runners that it has started without demi's agents.
    """

    outcome: Outcome
    runners: Sequence[Announcement]
    tools: Sequence[Sequence[Program]]
    installers: Sequence[str] = ()
    remedy: str = ""
    lost: Sequence[str] = ()


@dataclass(frozen=True)
class Suite:
    """A test command, as it is given in a folder."""

    words: tuple[str, ...]
    folder: Path
    _wrapped: list[Wrapped] = field(default_factory=list, compare=False, repr=False)

    @cached_property
    def programs(self) -> list[Program]:
        """Its programs, which are built on first use."""
        require_support()
        return prepare_programs(self.words, self.folder)

    def program_of(self, test: str) -> Program:
        """Return the program that runs a test. It is a build tool's if `run_wrapper` has found any."""
        of_tools = [one for wrapped in self._wrapped for tool in wrapped.tools for one in tool]
        if fitting := [one for one in of_tools or self.programs if test.startswith(one.prefix)]:
            return max(fitting, key=lambda program: len(program.prefix)).choosing(test)
        raise TargetError(f"{shlex.join(self.words)} has no test {test}")

    def run_wrapper(self, config: Config, cpu_seconds: float = LISTING_CPU_SECONDS) -> Wrapped:
        """Run the command while its runners only announce themselves. Later calls give the same answer."""
        if not self._wrapped:
            (wrapper,) = self.programs
            with self.lister(wrapper.with_runner(0), config) as runner:
                outcome = runner.run(RunInput(""), HoldSchedule(), cpu_seconds).outcome
                runners = runner.world.holds.runners
                starts = runner.world.holds.tools
                installers = runner.world.holds.installers
                lost = runner.world.holds.lost_runners
                is_offline = any(map(NO_NETWORK.search, runner.world.outputs[0].lines))
            # Making an environment can take all the time, before anything is downloaded.
            is_offline |= bool(installers) and outcome.ending is Ending.UNFINISHED
            is_stopped = is_offline and outcome.ending is not Ending.PASSED
            remedy = advise_installing(self.words, installers) if is_stopped else ""
            tools = [
                prepare_tool(wrapper, start, runner_prefix(number))
                for number, start in enumerate(starts, len(runners) + 1)
            ]
            self._wrapped.append(Wrapped(outcome, runners, tools, installers, remedy, lost))
        return self._wrapped[0]

    def lister(self, listing: Program, config: Config) -> Runner:
        """Return the runner for a program that only lists tests."""
        target = _make_target(listing.title, lambda config: self.make_world(listing, config))
        runner = Runner(Subject(target, {**config}))
        runner.world.shared.is_wanted = False
        return runner

    def make_world(self, program: Program, config: Config) -> SuiteWorld:
        """Build the world of a program, with the servers that a configuration names."""
        servers, variables = _make_servers(str(config[WITH]).split(), bool(config[FAULTS]))
        program = replace(program, environment={**program.environment, **variables})
        given = program, str(self.folder), servers, str(config[START_DATE]), str(config[PREPARED])
        return FaultWorld(*given, bool(config[FAULTS])) if servers else SuiteWorld(*given)


def _make_servers(
    names: Sequence[str], is_durable: bool
) -> tuple[dict[str, Server], dict[str, str]]:
    """Return ready-made servers by name, and the variables by which clients find them."""
    arguments = _DURABLE if is_durable else {}
    servers = {
        name: cast(ReadyMadeServer, ready_made.server(name, *arguments.get(name.lower(), ())))
        for name in names
    }
    variables = {
        variable: value.replace("{host}", "localhost")
        for server in reversed(servers.values())
        for variable, value in server.client_environment.items()
    }
    return {**servers}, variables


def shares_start(program: Program) -> bool:
    """Return whether all tests of a program run from one world."""
    return program.harness in (Harness.PYTHON, Harness.COMMAND)


def runner_prefix(number: int) -> str:
    """Return what the names of a runner's tests begin with, since two runners may have the same tests."""
    return f"runner {number}:" if number > 1 else ""


def load_tests(name: str, root: Path, built: Suite | None = None) -> Target:
    """Return the target called `tests: COMMAND`. The command runs in its `folder`, below `root`."""
    try:
        words = tuple(shlex.split(name.partition(": ")[2]))
    except ValueError as error:
        raise UsageError(f"cannot split {name!r}: {error}", remedy="correct its quotes") from None
    suites = {built.folder: built} if built else {}

    def make(config: Config) -> SuiteWorld:
        folder = (root / str(config[FOLDER])).resolve()
        if not folder.is_relative_to(root.resolve()) or not folder.is_dir():
            remedy = "run the command in the project of the tests"
            raise TargetError(f"this project has no folder {config[FOLDER]!r}", remedy=remedy)
        suite = suites.setdefault(folder, Suite(words, folder))
        if number := int(str(config[RUNNER])):
            program = suite.programs[0].with_runner(number, runner_prefix(number))
        else:
            if config[TEST] and any(one.wrapper for one in suite.programs):
                suite.run_wrapper(config)
            program = suite.program_of(str(config[TEST]))
        return suite.make_world(program, config)

    return _make_target(name, make)


def _make_target(name: str, make: Callable[[Config], SuiteWorld]) -> Target:
    doc = "A test passes, ends, and leaves no more goroutines behind than it usually does."
    return Target(
        name,
        "The project's own tests.",
        make,
        lambda config: [StateInvariant(INVARIANT, doc, _check)],
        lambda config: Profile(strategy="fifo"),
        {TEST: "", FOLDER: ".", WITH: "", START_DATE: "", RUNNER: 0, PREPARED: "", FAULTS: False},
    )


def grade(outcome: Outcome, taken: Sequence[TakenHold]) -> tuple[Severity, str]:
    """Return the severity of a failure, and the condition on which it depends."""
    delay = round(sum(hold.seconds for hold in taken), 9)
    conditions = [f"the holds last {format_delay(delay)}"] * bool(delay)
    if delay and len(taken) == 1:
        conditions = [f"{taken[0].visit.who} loses {format_delay(delay)}"]
    condition = ", and ".join(filter(None, [*conditions, outcome.doubt]))
    if delay > POSSIBLE_DELAY_SECONDS or outcome.doubt == AFTER_THE_END:
        return Severity.NOTE, condition
    return Severity.POSSIBLE if condition else Severity.FAILURE, condition


def _check(view: View) -> Detail | None:
    """Return the details of a test that has failed, hung or leaked."""
    assert isinstance(view, OutcomeView)
    world = view.world
    outcome = view.world.outcome
    if outcome is None or not outcome.is_failure:
        return None
    taken = world.holds.taken
    point = outcome.point
    severity, condition = grade(outcome, taken)
    place = f" at {portable_name(point.path, world.project)}:{point.line}" if point else ""
    # Tests that fail because of the same held lines have one cause.
    lines = sorted({str(hold.visit.place) for hold in taken if hold.visit.place.is_line})
    return Detail(
        (NODE,),
        f"{world.test} fails{place}: {outcome.summary}",
        f"{world.test}/{outcome.key}".replace("//", "/"),
        rows=tuple(("hold", hold.describe(), "") for hold in taken[:_MAX_ROWS]),
        severity=severity,
        condition=condition,
        group=", ".join(lines[:_MAX_ROWS]),
        sites=_source_sites(world, outcome),
        diagnosis=HANG if outcome.ending is Ending.HANG else None,
        is_assertion=outcome.error == ASSERTION,
        is_leak=outcome.ending is Ending.LEAK,
    )


def _source_sites(world: SuiteWorld, outcome: Outcome) -> tuple[tuple[str, int, str, str], ...]:
    """Return the held lines, and then the line at which the test has failed."""
    sites = []
    for taken in world.holds.taken[:_MAX_ROWS]:
        place = taken.visit.place
        if place.is_line:
            file = portable_name(taken.visit.path, world.project)
            sites.append((file, taken.hold.line, place.function, f"{taken.visit.who} is held"))
    if (point := outcome.point) is not None:
        file = portable_name(point.path, world.project)
        sites.append((file, point.line, point.function, "the test fails"))
    return tuple(sites)
