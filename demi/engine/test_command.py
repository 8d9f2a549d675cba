"""The operation behind `demi test`: list the tests of a command, search each, and store what fails."""

from __future__ import annotations

import os
import shlex
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from pathlib import Path

from demi.core.errors import DemiError, TargetError
from demi.core.invariant import Severity
from demi.core.target import Target, configure
from demi.engine.hunt_store import current_commit, timestamp
from demi.engine.loader import TESTS_PREFIX
from demi.engine.prepare import SEED_BYTES, worker_count
from demi.engine.project import Project
from demi.engine.settings import DEFAULTS, RANDOM, Settings
from demi.flaky.commands import Harness, Program
from demi.flaky.outcomes import Ending
from demi.flaky.runs import Runner, Schedule
from demi.flaky.search import FIRST_RUN_CPU_SECONDS, Budget, Finding, Leaks, Result, Search, Status
from demi.flaky.target import FOLDER, TEST, WITH, Suite, load_tests, shares_start
from demi.flaky.world import WORLD_SEED, RunInput
from demi.interpose.processes.start_date import START_DATE
from demi.scheduler.execute import Subject
from demi.scheduler.workers import Killed, Workers
from demi.trace.codec import digest, save
from demi.trace.model import Trace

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
    has_run_limit: bool = False


@dataclass(slots=True)
class Group:
    """The tests that fail because of the same held lines, with the finding of the first.

    Attributes:
        path: Its trace.
        number: Its number in the store, if it is stored with this very trace.
    """

    test: str
    finding: Finding
    path: Path
    number: int | None = None
    others: list[str] = field(default_factory=list)


class SuiteSearch:
    """One `demi test` command. Use it as a context manager.

    Attributes:
        groups: The findings so far.
        store_error: Why findings are not stored, or "".
    """

    def __init__(
        self, project: Project, words: Sequence[str], settings: Settings, options: Options
    ) -> None:
        self._began = time.monotonic()
        self.settings, self._options = settings, options
        self._store = project.configuration.store_folder(settings)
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
        self.groups: dict[tuple[str, Severity], Group] = {}
        self.store_error = ""
        self._exits = ExitStack()
        self._shared: Runner | None = None
        self._hunt_id = 0

    def __enter__(self) -> SuiteSearch:
        return self

    def __exit__(self, *error: object) -> None:
        self._exits.close()
        self._shared = None

    def list_tests(self) -> list[str]:
        """Build the programs, and return the names of their tests. Raises TargetError if there are none."""
        tests = [test for program in self.suite.programs for test in self._list(program)]
        if not tests:
            raise TargetError(
                f"{' '.join(self.suite.words)} collects no tests",
                remedy="check the paths and patterns by which it chooses them",
            )
        return [*dict.fromkeys(tests)]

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
            outcome = runner.run(RunInput(""), Schedule(), FIRST_RUN_CPU_SECONDS).outcome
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
        settings, options = self.settings, self._options
        is_limited = options.has_run_limit or settings.runs != DEFAULTS.runs or settings.max_time
        return Budget(
            settings.runs,
            self.seed,
            0.0 if is_limited else max(COST_PER_TEST, COST_PER_COMMAND / count),
            self._seconds_left() * min(1.0, workers / left) if settings.max_time else 0.0,
            options.longest_delay,
            options.leaks,
            options.has_faults,
        )

    def _seconds_left(self) -> float:
        return self.settings.max_time - (time.monotonic() - self._began)

    def _search(self, test: str, budget: Budget, on_run: Callable[[int], object] = int) -> Result:
        """Search one test in this process."""
        if budget.seconds < 0:
            return Result(test, Status.UNTESTED, "the time ran out before it; raise --max-time")
        program = self.suite.program_of(test)
        if shares_start(program) and not program.prefix:
            result = Search(self._shared_runner(), test, budget, on_run).run()
        else:
            with Runner(Subject(self.target, {**self._config, TEST: test})) as runner:
                result = Search(runner, test, budget, on_run).run()
        if program.remedy and result.status is Status.PASSED:
            result.status, result.reason = Status.UNTESTED, f"{program.limit}; {program.remedy}"
        return result

    def search(self, tests: Sequence[str], on_run: Callable[[int], object]) -> Iterator[Result]:
        """Yield the result of each test, in order. `on_run` is called now and then with its runs so far."""
        workers = min(worker_count(self.settings), len(tests))
        if workers == 1:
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
        key = trace.violation.group, finding.severity
        if key in self.groups:
            self.groups[key].others.append(test)
            return self.groups[key]
        path = Path(self.settings.out) / f"test-{digest(trace)[:8]}.jsonl"
        save(trace, path)
        group = self.groups[key] = Group(test, finding, path)
        if self._store is not None and not self.store_error:
            try:
                group.number = self._record(self._store, trace)
            except DemiError as error:
                self.store_error = str(error)
        return group

    def _record(self, folder: Path, trace: Trace) -> int:
        from demi.store.database import Purpose, begin, open_store
        from demi.store.findings import record

        with open_store(folder) as store:
            if not self._hunt_id:
                name = self.target.name
                purpose = Purpose("test", name, self._config, {}, name, place=current_commit())
                self._hunt_id = begin(store, purpose, self.seed, timestamp())
            return record(store, trace, self._hunt_id, None, timestamp())[0].id
