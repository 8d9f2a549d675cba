"""Race the requests of a command, and find out whether its tests pass."""

from __future__ import annotations

import shlex
from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, closing
from dataclasses import replace
from pathlib import Path

import msgspec

from demi.core.errors import DemiError
from demi.core.formatting import plural
from demi.databases.model import SceneError
from demi.trace.codec import encode, loads
from demi.webapp.scenes.capture.recorder import FRUITLESS_WRITES, SCENES_PER_OPERATION
from demi.webapp.scenes.messages import SKIPPED, Observation, Race, RaceOptions, SceneReport, Skip
from demi.webapp.scenes.racer import Racer
from demi.webapp.scenes.runners import Runner, announced_runners
from demi.webapp.wire.launcher import NOT_STARTED
from demi.webapp.wire.options import CONSENT, TARGET_NAME, CommandOptions
from demi.webapp.wire.scene import ServerScene
from demi.webapp.wire.session import CommandRun, OutsideStateError

PASSES_MAX = 3
"""How often a failing command is run. The last time, nothing is raced."""
ATTEMPTS = 3
"""After so many of its requests could not be raced, an operation is given up."""
ADDRESSES_SHOWN = 4
_PYTHON_FILES = "pyproject.toml", "setup.py", "tox.ini", "noxfile.py", "Pipfile", "requirements.txt"
NO_RUNNER = "demi saw neither pytest nor Django's runner in it, so it ran behind the proxies"


class CommandReport(SceneReport):
    """What racing a command has found, and how the command itself has ended."""

    no_pair: tuple[str, str] = ("", "")
    """If nothing has passed through demi: what did not, and what to do about it."""
    exit_code: int | None = None
    """That of the last run of the command; None if there is none, or if it was interrupted."""
    passes: int = 0
    notes: list[str] = msgspec.field(default_factory=list)


class CommandSearch:
    """Races each kind of write that a command's requests make. `report` is filled as the work goes.

    Racing restores the databases, but not what else a request touches, such as a mock that counts its
    calls. So if the command fails, it is run again without racing what has been raced.

    Args:
        options: The command.
        race_options: What is tried in each scene.
        notify: Gets a label and a text whenever something should not wait for the report.
        on_tick: Is called several times a second, with what is going on.
    """

    def __init__(
        self,
        options: CommandOptions,
        race_options: RaceOptions,
        notify: Callable[[str, str], None],
        on_tick: Callable[[str], None],
    ) -> None:
        self._options = options
        self._notify = notify
        self._on_tick = on_tick
        self._racer = Racer(race_options)
        self.report = CommandReport(skip_pattern=options.skip)
        self.runners: list[Runner] = []
        """The Python runners that the command has started."""
        self._shapes: defaultdict[str, set[frozenset[tuple[str, str]]]] = defaultdict(set)
        self._fruitless = Counter[str]()
        self._attempts = Counter[str]()

    def run(self, output: int | None = None) -> None:
        """Run the command until it passes, or until it has failed without any racing."""
        report = self.report
        options = self._options
        while True:
            report.passes = report.passes + 1
            report.exit_code = None
            with closing(CommandRun(options, output)) as run:
                if options.server and report.passes == 1:
                    self._announce(run)
                try:
                    with closing(run.scenes(self, lambda: self._on_tick(""))) as scenes:
                        for scene in scenes:
                            self._race(scene)
                finally:
                    self._conclude(run)
            if run.missing_server and not self.why_in_process():
                raise run.missing_server
            if (
                not (run.exit_code and run.has_repeated)
                or options.is_self_started
                or not options.command
            ):
                return
            self._attempts.update({name: ATTEMPTS for name in self._shapes if self._shapes[name]})
            self._attempts.update(dict.fromkeys(+self._attempts, ATTEMPTS))
            self._notify(
                "again",
                f"the command has ended with {run.exit_code}. Racing may have disturbed its tests, so it"
                " runs again without the races that are done.",
            )

    def why_in_process(self) -> str:
        """Return why the command should rather be raced inside its Python runners, or "" if it should not."""
        if self.report.database_requests:
            return ""
        if names := dict.fromkeys(one.runner for one in self.runners if one.has_application):
            return f"starts {' and '.join(names)} and sends no real HTTP request that uses demi's database"
        return ""

    def _is_python_project(self) -> bool:
        return any(Path(self._options.folder, name).is_file() for name in _PYTHON_FILES)

    def _announce(self, run: CommandRun) -> None:
        """Say at which addresses a server and its clients reach demi."""
        options = self._options
        if options.is_self_started:
            for store in run.stores:
                password = "" if store.is_copy else f" and the password {store.password}"
                advice = f"start your server with this address{password}"
                self._notify("database", f"{store.url} ({advice})")
        if not options.command:
            self._notify(
                "requests", f"{run.proxy} (send them here, and press Ctrl-C for the report)"
            )

    # ---- which requests are raced

    def wants(self, operation: str) -> bool:
        """Return whether a request of this operation could show something new."""
        return (
            self.report.passes < PASSES_MAX
            and len(self._shapes[operation]) < SCENES_PER_OPERATION
            and self._fruitless[operation] < FRUITLESS_WRITES
            and self._attempts[operation] < ATTEMPTS
        )

    def takes(self, observed: Observation, has_snapshot: bool) -> bool:
        """Count a request, and return whether it has made a new kind of successful write."""
        report = self.report
        operation = observed.request.operation
        shape = frozenset(observed.writes)
        report.requests += 1
        report.database_requests += bool(observed.databases)
        is_skipped = observed.request.matches(self._options.skip)
        report.skip_matches += is_skipped
        if not observed.is_successful_write:
            return False
        report.writing.add(operation)
        if is_skipped:
            report.skips.add(Skip(SKIPPED, operation))
            return False
        if (
            report.passes == PASSES_MAX
            and not self._shapes[operation]
            and not self._attempts[operation]
        ):
            report.skips.add(
                Skip("the tests reached it only when nothing was raced before", operation)
            )
        if shape in self._shapes[operation] or not has_snapshot or not self.wants(operation):
            self._fruitless[operation] += 1
            return False
        self._shapes[operation].add(shape)
        return self._racer.has_time_for(observed, report)

    def racing(self) -> AbstractContextManager[None]:
        """Return the context in which a request is repeated, whose time counts for `--max-time`."""
        return self._racer.time.running(self.report)

    def skip(self, observed: Observation, error: SceneError) -> None:
        """List a request that cannot be raced. A later one of its operation may do better."""
        operation = observed.request.operation
        self.report.skips.add(Skip(error.reason, operation))
        self._shapes[operation].discard(frozenset(observed.writes))
        # Each repetition of such a request may harm a later test.
        self._attempts[operation] += ATTEMPTS if isinstance(error, OutsideStateError) else 1

    def _race(self, scene: ServerScene) -> None:
        """Race a scene, and add what it shows to the report, also after Ctrl-C."""
        part = SceneReport()
        operation = scene.observed.request.operation
        relay = scene.traffic.on_relay

        def on_relay() -> None:
            """Show progress, too."""
            relay()
            self._on_tick(operation)

        scene.traffic.on_relay = on_relay
        try:
            self._racer.race(scene, part)
        except DemiError as error:
            part.skips.add(Skip(str(error), operation, is_partial=bool(part.raced)))
        finally:
            part.runs, part.races = scene.runs, [*map(self._with_command, part.races)]
            self.report.add(part)
        for race in part.races:
            if race.severity == "failure" and race.trace:
                self._notify("found", f"{race.fingerprint}; its report follows the tests")

    def _with_command(self, race: Race) -> Race:
        """Return a race whose trace names this backend and the command."""
        if not race.trace:
            return race
        trace = loads(race.trace)
        config = dict(sorted({**trace.header.config, "command": self._options.key}.items()))
        header = replace(trace.header, target=TARGET_NAME, config=config)
        return msgspec.structs.replace(race, trace=encode(replace(trace, header=header)))

    # ---- the end of a run

    def _conclude(self, run: CommandRun) -> None:
        """Add to the report how a run of the command has ended, and what did not pass through demi."""
        report = self.report
        report.exit_code = run.exit_code
        self.runners = announced_runners(run.scratch)
        report.skips |= {Skip(reason, operation) for operation, reason in run.passed_on.items()}
        notes = [*run.traffic.problems][:ADDRESSES_SHOWN]
        if run.impatient:
            notes.append(
                f"the client of {_some(sorted(run.impatient))} hung up while the request was raced;"
                " raise the timeouts of the tests"
            )
        if run.blocked and (run.exit_code or not report.raced):
            notes.append(
                f"the command could not connect to {_some([*run.blocked])}. If that is a database, name its"
                f" port, as in --with postgres:5433. To let it reach other servers, pass {CONSENT}"
            )
        report.notes = [*dict.fromkeys([*report.notes, *notes])]
        name = "REDIS_URL" if not run.stores[0].user else "DATABASE_URL"
        if run.exit_code == NOT_STARTED and not report.requests:
            report.no_pair = "the command did not start", "correct what its last line says"
        elif run.exit_code and not report.requests:
            reached = "had reached" if run.traffic.accepted else "never reached"
            advice = (
                f"if it lacks its tables, create them in the command, since demi's {run.stores[0].engine}"
                " starts empty, or use --copy URL"
                if run.traffic.accepted
                else f"if it could not reach its database, let it read {name}, or use --env NAME"
            )
            report.no_pair = (
                f"the command failed with exit code {run.exit_code} before it sent a request, and"
                f" {reached} demi's database",
                f"correct what its output above says; {advice}",
            )
        elif not report.database_requests and (report.requests or not run.traffic.accepted):
            seen = f"none of {plural(report.requests, 'request')}" if report.requests else "nothing"
            report.no_pair = (
                f"{seen} sent a statement to demi's {run.stores[0].engine}",
                f"let the application read {name}, or name its own variable with --env NAME; choose"
                " another database with --with",
            )
        elif not report.requests:
            report.no_pair = (
                "no HTTP request passed through demi",
                "let the tests send real HTTP requests, through the proxy in the variable HTTP_PROXY;"
                " demi does not see a handler that a test calls directly",
            )
        else:
            report.no_pair = "", ""
        if self._options.command and not (report.requests or self.runners):
            why, remedy = report.no_pair
            if self._is_python_project() and not run.exit_code:
                remedy = (
                    f"run Python tests with pytest, which also runs those of unittest; or {remedy}"
                )
            elif self._is_python_project() and run.has_sought_internet:
                # What was blocked may as well be a real database, so only the user may lift that.
                remedy = (
                    "if it installs packages before its Python tests, as tox and nox do, run"
                    f" `demi races --no-proxies -- {shlex.join(self._options.command)}`, which lets"
                    f" it reach any machine; otherwise {remedy}"
                )
            report.no_pair = f"{why} ({NO_RUNNER})", remedy


def _some(names: Sequence[str]) -> str:
    """List the first few of some names."""
    more = len(names) - ADDRESSES_SHOWN
    return ", ".join(names[:ADDRESSES_SHOWN]) + (f" and {more} more" if more > 0 else "")
