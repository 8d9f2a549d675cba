"""The operation behind `demi test`: list the tests of a command, search each, and store what fails."""

from __future__ import annotations

import os
import shlex
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from pathlib import Path

from demi.core.errors import TargetError, UsageError
from demi.core.exercise import Exercise
from demi.core.identity import TESTS_PREFIX, identify
from demi.core.invariant import Severity
from demi.core.shards import Shard
from demi.core.target import Target, configure
from demi.engine import budget as limits
from demi.engine.ledger import Kept, Ledger
from demi.engine.prepare import SEED_BYTES, worker_count
from demi.engine.project import Project
from demi.engine.settings import RANDOM, Settings
from demi.engine.verdict import Decision, completed_runs, decide
from demi.flaky.commands import Harness, Program
from demi.flaky.outcomes import Ending
from demi.flaky.runs import HoldSchedule, Runner
from demi.flaky.search import (
    FIRST_RUN_CPU_SECONDS,
    Budget,
    Finding,
    HoldSearch,
    Leaks,
    Result,
    Status,
)
from demi.flaky.target import FOLDER, TEST, WITH, Suite, load_tests, shares_start
from demi.flaky.world import WORLD_SEED, RunInput
from demi.interpose.processes.start_date import START_DATE
from demi.scheduler.execute import Subject
from demi.scheduler.workers import Killed, Workers
from demi.trace.codec import digest

COST_PER_TEST, COST_PER_COMMAND = 1.5, 10.0
"""Without a limit, each test gets about so many seconds of processor time, but a few tests share more."""
_TICK_SECONDS = 0.25


@dataclass(frozen=True, slots=True)
class Options:
    """What the user has asked of `demi test`, beside the settings that `fuzz` has, too."""

    servers: Sequence[str] = ()
    has_faults: bool = False
    longest_delay: float = 1.0
    leaks: Leaks = Leaks.NEW
    shard: Shard = field(default_factory=Shard)
    writes_baseline: bool = False


@dataclass(slots=True)
class Group:
    """The tests that fail because of the same held lines, with the finding of the first."""

    test: str
    finding: Finding
    kept: Kept
    is_known: bool
    others: list[str] = field(default_factory=list)


class SuiteSearch:
    """One `demi test` command. Use it as a context manager.

    Attributes:
        groups: The findings so far.
        added: How many entries `conclude` has added to the baseline, or None if it has not written it.
    """

    def __init__(
        self, project: Project, words: Sequence[str], settings: Settings, options: Options
    ) -> None:
        self.budget = limits.Budget.of(settings)
        self.settings, self._options = settings, options
        self.ledger = Ledger(project, settings)
        self.added: int | None = None
        root = Path(project.configuration.folder or Path.cwd()).resolve()
        self.suite = Suite(tuple(words), Path.cwd().resolve())
        self.target: Target = load_tests(TESTS_PREFIX + shlex.join(words), root, self.suite)
        given = {
            FOLDER: os.path.relpath(self.suite.folder, root),
            WITH: " ".join(options.servers),
            # Tests bring certificates and fixtures that are valid now.
            START_DATE: datetime.now(UTC).date().isoformat(),
        }
        self._config = configure(self.target, "", given)
        is_random = settings.seed == RANDOM
        self.seed = int.from_bytes(os.urandom(SEED_BYTES), "big") if is_random else settings.seed
        self.groups: dict[tuple[str, Severity, bool], Group] = {}
        self._exits = ExitStack()
        self._shared: Runner | None = None

    def __enter__(self) -> SuiteSearch:
        return self

    def __exit__(self, *error: object) -> None:
        self._exits.close()
        self._shared = None

    def list_tests(self) -> list[str]:
        """Build the programs, and return the names of this shard's tests. Raises TargetError if no shard
        has any.
        """
        tests = [test for program in self.suite.programs for test in self._list(program)]
        if not tests:
            raise TargetError(
                f"{' '.join(self.suite.words)} collects no tests",
                remedy="check the paths and patterns by which it chooses them",
            )
        return [test for test in dict.fromkeys(tests) if self._options.shard.has(test)]

    def _list(self, program: Program) -> list[str]:
        """Return a program's tests. Even listing them runs the project's code, so it is confined."""
        if program.harness is Harness.PYTHON:
            world = self._shared_runner().world
            world.reset(WORLD_SEED)
            return world.tests
        if shares_start(program):
            return [program.prefix + program.title]
        listing = program.listing()
        target = replace(self.target, make=lambda config: self.suite.make_world(listing, config))
        with Runner(Subject(target, self._config)) as runner:
            runner.world.shared.is_wanted = False
            outcome = runner.run(RunInput(""), HoldSchedule(), FIRST_RUN_CPU_SECONDS).outcome
            if outcome.ending is not Ending.PASSED:
                raise TargetError(
                    f"{program.title} fails before its first test",
                    where=outcome.summary,
                    remedy="; ".join(runner.world.obstacles) or "check that it runs without demi",
                )
            return program.parse_listing(runner.world.speech[0].lines)

    def _shared_runner(self) -> Runner:
        if self._shared is None:
            subject = Subject(self.target, self._config)
            self._shared = self._exits.enter_context(Runner(subject))
        return self._shared

    def _budget(self, count: int, left: int, workers: int) -> Budget:
        """Return the budget of the next test, if `left` of `count` tests have not been started."""
        options = self._options
        seconds = self.budget.seconds_left()
        return Budget(
            self.settings.runs,
            self.seed,
            max(COST_PER_TEST, COST_PER_COMMAND / count) if self.budget.is_open else 0.0,
            0.0 if seconds is None else seconds * min(1.0, workers / left),
            options.longest_delay,
            options.leaks,
            options.has_faults,
            self.ledger.baseline.identities,
            options.writes_baseline,
        )

    def _search(self, test: str, budget: Budget, on_run: Callable[[int], object] = int) -> Result:
        """Search one test in this process."""
        if budget.seconds < 0:
            reason = "the time ran out before it; raise --max-time"
            return Result(test, Status.UNTESTED, reason, limit=limits.Limit.TIME.value)
        program = self.suite.program_of(test)
        if shares_start(program) and not program.prefix:
            result = HoldSearch(self._shared_runner(), test, budget, on_run).run()
        else:
            with Runner(Subject(self.target, {**self._config, TEST: test})) as runner:
                result = HoldSearch(runner, test, budget, on_run).run()
        if program.remedy and result.status is Status.PASSED:
            result.status, result.reason = Status.UNTESTED, f"{program.limit}; {program.remedy}"
        return result

    def search(self, tests: Sequence[str], on_run: Callable[[int], object]) -> Iterator[Result]:
        """Yield the result of each test, in order. `on_run` is called now and then with its runs so far."""
        workers = min(worker_count(self.settings), len(tests))
        if workers <= 1:
            for index, test in enumerate(tests):
                yield self._search(test, self._budget(len(tests), len(tests) - index, 1), on_run)
            return
        self.__exit__()  # Only the process that has started a program can trace it.
        done: dict[str, Result] = {}
        started = 0
        with Workers[tuple[str, Budget], Result](
            workers, lambda: lambda task: self._search(*task)
        ) as pool:
            for test in tests:
                while test not in done:
                    while started < len(tests) and len(pool.tasks) < workers:
                        budget = self._budget(len(tests), len(tests) - started, workers)
                        pool.submit((tests[started], budget))
                        started += 1
                    for (name, _), answer in pool.answers(_TICK_SECONDS):
                        if isinstance(answer, Killed):
                            reason = f"the process that searched it ended with {answer.text}"
                            done[name] = Result(name, Status.UNTESTED, reason)
                        else:
                            done[name] = answer
                    on_run(0)
                yield done.pop(test)

    def keep(self, test: str, finding: Finding) -> Group:
        """Add a finding to the group of its held lines. The first of a group is saved and stored."""
        trace = finding.run.trace
        assert trace is not None and trace.violation is not None
        identity = identify(trace.violation)
        is_known = self.ledger.is_known(identity)
        key = trace.violation.group, finding.severity, is_known
        # A test that fails in two ways at the same held lines has two findings.
        if key in self.groups and self.groups[key].test == test:
            key = identity.fingerprint, finding.severity, is_known
        if key in self.groups:
            self.ledger.enter(identity, test)
            self.groups[key].others.append(test)
            return self.groups[key]
        path = Path(self.settings.out) / f"test-{digest(trace)[:8]}.jsonl"
        kept = self.ledger.keep(trace, path, "test", self.seed, test)
        self.groups[key] = Group(test, finding, kept, is_known)
        return self.groups[key]

    def conclude(self, results: Sequence[Result], total: int) -> Decision:
        """Write the baseline if that is wanted, and judge. Fewer results than tests mean Ctrl-C."""
        has_errors = False
        if self._options.writes_baseline:
            try:
                self.added = self.ledger.write_baseline()
            except UsageError as error:
                self.ledger.warnings.append(str(error))
                has_errors = True
        return decide(
            self.ledger.failures,
            self._exercise(results),
            is_interrupted=len(results) < total,
            has_errors=has_errors,
            is_nothing_selected=not total,
        )

    def _exercise(self, results: Sequence[Result]) -> Exercise:
        """Return the record of what the searches of the tests have tried."""
        searched = [one for one in results if one.status not in (Status.SKIPPED, Status.UNTESTED)]
        unchecked = {one.test: one.reason for one in results if one.status is Status.UNTESTED}
        for result in searched:
            # A script that only defines its tests also ends at once, and with exit code 0.
            is_whole_command = result.test == self.suite.program_of(result.test).title
            if is_whole_command and not result.is_concurrent:
                unchecked[result.test] = (
                    "it is no known test runner, and no second thread or message offered another order"
                )
        record = completed_runs(sum(result.runs for result in searched), unchecked)
        record.unconfirmed = {
            f"a failure of {result.test}": f"the same schedule did not fail again ({summary})"
            for result in results
            for summary in result.unconfirmed
        }
        return record
