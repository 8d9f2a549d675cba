"""The operation behind `demi test`: list the tests of a command, search each, and store what fails."""

from __future__ import annotations

import os
import shlex
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from pathlib import Path

from demi.core.errors import TargetError, UsageError
from demi.core.exercise import Exercise
from demi.core.formatting import plural
from demi.core.identity import TESTS_PREFIX, identify
from demi.core.invariant import Severity
from demi.core.redaction import declare_sources
from demi.core.shards import Shard
from demi.core.target import Target, configure
from demi.engine.ledger import Kept, Ledger
from demi.engine.loading import budget as limits
from demi.engine.loading.project import Project
from demi.engine.loading.settings import RANDOM, Settings
from demi.engine.prepare import SEED_BYTES, worker_count
from demi.engine.verdict import Decision, completed_runs, decide
from demi.flaky.commands import Harness, Program
from demi.flaky.fault_search import search_for
from demi.flaky.outcomes import Ending
from demi.flaky.runs import HoldSchedule, Runner
from demi.flaky.search import (
    FIRST_RUN_CPU_SECONDS,
    MIN_RUNS,
    Budget,
    Finding,
    Leaks,
    Result,
    Status,
)
from demi.flaky.target import (
    FAULTS,
    FOLDER,
    LISTING_CPU_SECONDS,
    RUNNER,
    TEST,
    WITH,
    Suite,
    load_tests,
    runner_prefix,
    shares_start,
)
from demi.flaky.world import WORLD_SEED, RunInput
from demi.interpose.processes.agent import lost_runners
from demi.interpose.processes.holds.node import Announcement
from demi.interpose.processes.programs.start_date import START_DATE
from demi.scheduler.execute import Subject
from demi.scheduler.workers import Killed, Workers
from demi.store.reached import add_reached, load_reached
from demi.trace.codec import digest

COST_PER_TEST = 1.5
COST_PER_COMMAND = 10.0
"""Without a limit, each test gets about so many seconds of processor time, but a few tests share more."""
_TICK_SECONDS = 0.25
_CONCURRENT_SHARE = 0.85
"""Of the time after the first runs, the concurrent tests get this share if others read the clock."""
_EARLY_SHARE = 0.5
"""They get this share, or what their fewest runs need, if other tests still wait for a first run."""
_FIRST_RUN_SHARE = 0.25
"""One test that only computes can take this share of the time, unless few tests follow it."""
_NO_TIME = "the time ran out before it; raise --max-time"
_FIRST_RUNS = "first runs of "
"""This prefix names the count by which the next search goes on where one has run out of time."""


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
        notes: What the listing of the tests has to say about the command.
        current: The test whose search was started last.
        added: How many entries `conclude` has added to the baseline, or None if it has not written it.
    """

    def __init__(
        self, project: Project, words: Sequence[str], settings: Settings, options: Options
    ) -> None:
        self.budget = limits.Budget.of(settings)
        self.settings = settings
        self._options = options
        self.ledger = Ledger(project, settings)
        self.added: int | None = None
        root = Path(project.configuration.folder or Path.cwd()).resolve()
        self.suite = Suite(tuple(words), Path.cwd().resolve())
        self.target: Target = load_tests(TESTS_PREFIX + shlex.join(words), root, self.suite)
        given = {
            FOLDER: os.path.relpath(self.suite.folder, root),
            WITH: " ".join(options.servers),
            FAULTS: options.has_faults,
            # Tests bring certificates and fixtures that are valid now. At the midnight that ends this
            # day, no file of the checkout lies in the future.
            START_DATE: (datetime.now(UTC) + timedelta(days=1)).date().isoformat(),
        }
        self._config = configure(self.target, "", given)
        is_random = settings.seed == RANDOM
        self.seed = int.from_bytes(os.urandom(SEED_BYTES), "big") if is_random else settings.seed
        self.groups: dict[tuple[str, Severity, bool], Group] = {}
        self._exits = ExitStack()
        self._shared: Runner | None = None
        self._runner_of: dict[str, int] = {}
        self._uncollected: list[Result] = []
        self.notes: list[str] = []
        self.current = ""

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
        tests += [result.test for result in self._uncollected]
        return [test for test in dict.fromkeys(tests) if self._options.shard.has(test)]

    def _list(self, program: Program) -> list[str]:
        """Return a program's tests. Even listing them runs the project's code, so it is confined."""
        if program.wrapper and (tests := self._list_runners(program)):
            return tests
        if program.limit and not program.remedy:
            self.notes.append(program.limit)
        if program.harness is Harness.PYTHON:
            world = self._shared_runner().world
            world.reset(WORLD_SEED)
            self._note_uncollected(world.holds.runners)
            return world.tests
        if shares_start(program):
            return [program.prefix + program.title]
        with self.suite.lister(program.listing(), self._config) as runner:
            outcome = runner.run(RunInput(""), HoldSchedule(), FIRST_RUN_CPU_SECONDS).outcome
            if outcome.ending is not Ending.PASSED:
                raise TargetError(
                    f"{program.title} fails before its first test",
                    where=outcome.summary,
                    remedy="; ".join(runner.world.obstacles) or "check that it runs without demi",
                )
            return program.parse_listing(runner.world.outputs[0].lines)

    def _list_runners(self, wrapper: Program) -> list[str]:
        """Run a command once, and return the tests of the runners that announce themselves below it."""
        is_script = wrapper.harness is Harness.PYTHON
        if is_script and not _may_start_runner(Path(wrapper.folder), wrapper.words):
            return []
        seconds = min(LISTING_CPU_SECONDS, self.budget.seconds or LISTING_CPU_SECONDS)
        outcome, announced, tools, installers, remedy, lost = self.suite.run_wrapper(
            self._config, seconds
        )
        self._uncollected += [
            Result(command, Status.UNTESTED, lost_runners.REASON) for command in lost
        ]
        why = "; ".join(filter(None, [f"({outcome.summary})", remedy]))
        if not (announced or tools):
            if installers and remedy:
                raise TargetError(
                    f"{wrapper.title} stops before its first test, while it installs packages",
                    where=outcome.summary,
                    remedy=remedy,
                )
            if not (is_script or lost):
                is_whole = outcome.ending is Ending.PASSED
                self.notes.append(
                    f"{wrapper.title} has started none of pytest, unittest, go test and cargo test,"
                    " so it is searched as one test"
                    + ("" if is_whole else f". It may have stopped before them {why}")
                )
            return []
        for number, one in enumerate(announced, 1):
            self._runner_of |= {runner_prefix(number) + test: number for test in one.tests}
        tests = [*self._runner_of]
        found = [f"{one.runner} with {plural(len(one.tests), 'test')}" for one in announced]
        for programs in filter(None, tools):
            own = [test for program in programs for test in self._list(program)]
            tests += own
            found.append(
                f"{' '.join(programs[0].title.split()[:2])} with {plural(len(own), 'test')}"
            )
        if not tests:
            first = announced[0] if announced else Announcement("a build tool", (), ())
            raise TargetError(
                f"{wrapper.title} starts {first.runner}, which collects no tests",
                where=", ".join(first.broken) or outcome.summary,
                remedy="check that the command runs its tests without demi",
            )
        self.notes.append(
            f"{wrapper.title} starts {', and then '.join(found)}; what else it runs is not searched"
        )
        self._note_uncollected(announced)
        if outcome.ending is not Ending.PASSED:
            reason = f"it has not ended well after its last known runner {why}"
            self._uncollected.append(
                Result(f"the rest of {wrapper.title}", Status.UNTESTED, reason)
            )
        return tests

    def _note_uncollected(self, announced: Sequence[Announcement]) -> None:
        """Count each module that a runner could not load as a test that was not searched."""
        self._uncollected += [
            Result(module, Status.UNTESTED, f"{one.runner} cannot collect it")
            for one in announced
            for module in one.broken
        ]

    def _shared_runner(self, number: int = 0) -> Runner:
        """Return the world from whose checkpoint the tests of one runner start. One exists at a time."""
        if self._shared is not None and self._shared.world.program.runner != number:
            self.__exit__()
        if self._shared is None:
            subject = Subject(self.target, {**self._config, RUNNER: number})
            self._shared = self._exits.enter_context(Runner(subject))
        return self._shared

    def _budget(self, count: int, share: float, runs: int) -> Budget:
        """Return the budget of one of `count` tests, which gets a share of the time that is left."""
        options = self._options
        seconds = self.budget.seconds_left()
        return Budget(
            runs,
            self.seed,
            max(COST_PER_TEST, COST_PER_COMMAND / count) if self.budget.is_open else 0.0,
            0.0 if seconds is None else seconds * min(1.0, share),
            options.longest_delay,
            options.leaks,
            options.has_faults,
            self.ledger.baseline.identities,
            options.writes_baseline,
            seconds or 0.0,
            not self.budget.is_open,
        )

    def _search(self, test: str, budget: Budget, on_run: Callable[[int], object] = int) -> Result:
        """Search one test in this process."""
        if budget.seconds < 0:
            return Result(test, Status.UNTESTED, _NO_TIME, limit=limits.Limit.TIME.value)
        if number := self._runner_of.get(test):
            return search_for(self._shared_runner(number), test, budget, on_run).run()
        program = self.suite.program_of(test)
        if shares_start(program) and not program.prefix:
            result = search_for(self._shared_runner(), test, budget, on_run).run()
        else:
            with Runner(Subject(self.target, {**self._config, TEST: test})) as runner:
                result = search_for(runner, test, budget, on_run).run()
        if program.remedy and result.status is Status.PASSED:
            result.status = Status.UNTESTED
            result.reason = f"{program.limit}; {program.remedy}"
        return result

    def search(self, tests: Sequence[str], on_run: Callable[[int], object]) -> Iterator[Result]:
        """Yield the result of each test. `on_run` is called now and then with the runs of the current one.

        A limit of time is shared only after a first run has shown which of the tests can use it.
        """
        uncollected = {result.test: result for result in self._uncollected}
        yield from (uncollected[test] for test in tests if test in uncollected)
        tests = [test for test in tests if test not in uncollected]
        runs = self.settings.runs
        if self.budget.seconds is None or len(tests) < 2:
            yield from self._search_each(tests, on_run, runs)
            return
        reached = load_reached(self.ledger.folder)
        waiting = sorted(tests, key=lambda test: reached.get(_FIRST_RUNS + test, 0))
        timed: dict[str, Result] = {}
        counts: dict[str, int] = {}
        try:
            while waiting:
                concurrent: list[str] = []
                for result in self._first_runs(waiting, on_run):
                    waiting = waiting[1:]
                    counts[_FIRST_RUNS + result.test] = result.runs
                    if result.status is Status.PASSED and result.is_concurrent:
                        concurrent.append(result.test)
                    elif result.status is Status.PASSED and result.reads_clock:
                        timed[result.test] = result
                    else:
                        yield result
                concurrent.sort(key=lambda test: reached.get(test, 0))
                share = _EARLY_SHARE if waiting else _CONCURRENT_SHARE if timed else 1.0
                for result in self._search_each(concurrent, on_run, runs, share):
                    counts[result.test] = result.runs
                    if result.reason == _NO_TIME:
                        result.reason = "the time ran out after its first run; raise --max-time"
                    yield result
        finally:
            add_reached(self.ledger.folder, counts)
        for result in self._search_each([*timed], on_run, runs):
            # It has only one order, which has passed, although no time may be left for delays.
            yield result if result.runs else timed[result.test]

    def _first_runs(
        self, tests: Sequence[str], on_run: Callable[[int], object]
    ) -> Iterator[Result]:
        """Run tests once each, in order. Stop early if the concurrent ones so far need the rest of the time.

        In a suite that is too large for its time, no test would get a second schedule otherwise.
        """
        at_first = self.budget.seconds_left() or 0.0
        cpu_of_all = cpu_of_concurrent = 0.0
        share = _FIRST_RUN_SHARE * len(tests)
        with closing(self._search_each(tests, on_run, 1, share)) as results:
            for result in results:
                yield result
                cpu_of_all += result.cpu_seconds
                if result.status is Status.PASSED and result.is_concurrent:
                    cpu_of_concurrent += result.cpu_seconds
                left = self.budget.seconds_left() or 0.0
                if cpu_of_concurrent:
                    needed = MIN_RUNS * (at_first - left) * cpu_of_concurrent / cpu_of_all
                    if left < min(needed, at_first / 2):
                        return

    def _search_each(
        self, tests: Sequence[str], on_run: Callable[[int], object], runs: int, share: float = 1.0
    ) -> Generator[Result]:
        """Yield the results of tests in order. Each gets `share` times its part of the time that is left."""
        workers = min(worker_count(self.settings), len(tests))

        def start(index: int) -> tuple[str, Budget]:
            self.current = tests[index]
            part = share * workers / (len(tests) - index)
            return tests[index], self._budget(len(tests), part, runs)

        if workers <= 1:
            for index in range(len(tests)):
                yield self._search(*start(index), on_run)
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
                        pool.submit(start(started))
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
        # Its first run has the default schedule.
        identity = identify(trace.violation)._replace(is_flaky=finding.found_in > 1)
        is_known = self.ledger.is_known(identity)
        key = trace.violation.group, finding.severity, is_known
        # A test that fails in two ways at the same held lines has two findings.
        if key in self.groups and self.groups[key].test == test:
            key = identity.fingerprint, finding.severity, is_known
        if key in self.groups:
            self.ledger.enter(identity, test)
            group = self.groups[key]
            if test not in (group.test, *group.others):
                group.others.append(test)
            return group
        if (source := Path(test.partition("::")[0])).suffix == ".py":
            declare_sources([source])
        path = Path(self.settings.out) / f"test-{digest(trace)[:8]}.jsonl"
        kept = self.ledger.keep(trace, path, "test", self.seed, test, identity)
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
            is_whole_command = result.test == self.suite.programs[0].title
            if is_whole_command and not result.is_concurrent:
                unchecked[result.test] = (
                    "it is no known test runner, and no second thread or message offered another order"
                )
        is_passing = searched and all(one.status is Status.PASSED for one in searched)
        if (
            self._options.has_faults
            and is_passing
            and not any(one.faults.tried for one in searched)
        ):
            unchecked["--faults"] = "no test has met a fault; check that one talks to the server"
        record = completed_runs(sum(result.runs for result in searched), unchecked)
        record.unexcused = self.ledger.find_unexcused()
        record.unconfirmed = {
            f"a failure of {result.test}": f"the same schedule did not fail again ({summary})"
            for result in results
            for summary in result.unconfirmed
        }
        return record


def _may_start_runner(folder: Path, words: Sequence[str]) -> bool:
    """Return whether a Python script is worth a run that looks for runners. Most scripts are one test."""
    script = next(word for word in reversed(words) if word.endswith("demi_script.py"))
    source = (folder / words[words.index(script) + 1]).read_bytes()
    return b"test" in source.lower()
