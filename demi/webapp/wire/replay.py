"""Provide the target of a command's races, whose world is built by running the command again."""

from __future__ import annotations

import atexit
import os
import re
import tempfile
from collections.abc import Iterator
from contextlib import AbstractContextManager, nullcontext
from itertools import islice
from pathlib import Path

import msgspec

from demi.core.errors import TargetError
from demi.core.same_failure import is_same_violation
from demi.core.target import Config, Target
from demi.databases.model import SceneError
from demi.fuzzer.driver import DefaultDriver, KeepGoing, RecheckResult, always
from demi.racing.recheck import recheck
from demi.scheduler.execute import Subject
from demi.trace.model import Trace
from demi.webapp.accepted import load_accepted
from demi.webapp.scenes.backend import SceneBackend
from demi.webapp.scenes.driver import CANDIDATES_MAX
from demi.webapp.scenes.messages import Observation
from demi.webapp.scenes.pair import (
    RULE_SETTINGS,
    SINCE,
    Pair,
    PairConfig,
    build_start_state,
    make_profile,
)
from demi.webapp.scenes.partners import Donor, Partner, make_donor
from demi.webapp.wire.options import TARGET_NAME, CommandOptions
from demi.webapp.wire.session import CommandRun

TARGET_DOC = "Two requests of a command's tests, as `demi races` found them racing."
_REQUEST = re.compile(r"request \d+ to (.*?) in ")


class PausedCommand:
    """A command that is run up to a recorded request, whose client then waits."""

    def __init__(self, options: CommandOptions, config: PairConfig) -> None:
        if options.is_self_started or not options.command:
            raise TargetError(
                "demi did not start the server or send the requests of this race, so it cannot repeat it",
                remedy="run demi races again, or give it both --start and a command",
            )
        self._config = config
        self._owner = os.getpid()
        self._problem = ""
        named = (_REQUEST.match(test) for test in (config.test, config.partner_test))
        self._operation, self._partner_operation = (found[1] if found else "" for found in named)
        self._output = tempfile.TemporaryFile()  # noqa: SIM115 - it lives as long as the command
        self._run = CommandRun(options, self._output.fileno())
        self._scenes = self._run.scenes(self)
        atexit.register(self.close)
        self.pairs = self._pairs()
        """The recorded pair, and then the same pair at each later request of its operation."""
        first = next(self.pairs, None)
        if first is None:
            self._output.seek(0)
            said = "".join(self._output.read().decode("utf-8", "replace").strip().splitlines()[-1:])
            self.close()
            reason = self._problem or f"the tests no longer send it: {said}"
            raise TargetError(
                f"the race cannot be repeated, because {reason}"[:400],
                where=config.test,
                remedy="check that the tests run",
            )
        self.first = first

    def wants(self, operation: str) -> bool:
        """Return whether an operation may turn out to be a recorded one, whose name is not final yet."""
        return (
            operation.partition(" ")[0] in (self._operation + " " + self._partner_operation).split()
        )

    def takes(self, observed: Observation, has_snapshot: bool) -> bool:
        """Return whether a request is the recorded one, a later one of its kind, or its partner."""
        is_own = (
            observed.request.operation == self._operation
            and observed.number >= self._config.request
        )
        return has_snapshot and (is_own or observed.test == self._config.partner_test)

    def racing(self) -> AbstractContextManager[None]:
        """Return a context that counts nothing, since a replay has no limit in time."""
        return nullcontext()

    def skip(self, observed: Observation, error: SceneError) -> None:
        """Keep the reason for the error message."""
        self._problem = error.reason

    def _pairs(self) -> Iterator[Pair]:
        """Let the command go on to each request that can stand for the recorded one."""
        config = self._config
        donor = None
        for scene in self._scenes:
            if config.partner_test == config.test:
                donor = Donor(scene.observed)
            elif scene.observed.test == config.partner_test:
                donor = make_donor(scene)
                continue
            if donor is not None:
                start = build_start_state(scene, config.warm_tables, config.repeats)
                partner = Partner(donor, scene.observed.number if config.partner_credentials else 0)
                yield Pair(scene, start, partner, config, load_accepted(Path.cwd()))

    def close(self) -> None:
        """End the command."""
        if self._owner == os.getpid():
            self._owner = 0
            try:
                self._scenes.close()
            finally:
                self._run.close()


_paused: dict[tuple[int, bytes], PausedCommand] = {}


def _pause(root: Path, settings: Config) -> PausedCommand:
    """Return the command that the settings of a trace name. It is run once for all its worlds."""
    config = msgspec.convert({**settings, "tables": [], "finding": ""}, PairConfig)
    key = os.getpid(), msgspec.json.encode([config, settings["command"]])
    if key not in _paused:
        while _paused:
            _paused.popitem()[1].close()
        _paused[key] = PausedCommand(CommandOptions.load(root, str(settings["command"])), config)
    return _paused[key]


def make_target(root: Path) -> Target:
    """Return the target of the races that were found in the project at `root`."""
    return Target(
        TARGET_NAME,
        TARGET_DOC,
        lambda settings: _pause(root, settings).first.make_world(settings),
        lambda settings: _pause(root, settings).first.invariants(settings),
        make_profile,
        {"command": "", **PairConfig().as_settings()},
        since=SINCE,
        rules=RULE_SETTINGS,
    )


class CommandDriver(DefaultDriver):
    """The driver for the races of a command, which rechecks them by searching again."""

    recheck_replaces_replay = True

    def recheck(
        self,
        subject: Subject,
        trace: Trace,
        attempts: int,
        keep_going: KeepGoing = always,
        least: int = 0,
    ) -> RecheckResult:
        """Search the recorded request, and later ones of its operation, since a test may have been added."""
        recorded = trace.violation
        results = []
        if recorded is None:
            return RecheckResult(None, 0, "the trace has no violation")
        (paused,) = _paused.values()  # Building the subject has started it.
        subject.world.close()
        later = islice(paused.pairs, CANDIDATES_MAX - 1)
        pair: Pair | None = paused.first
        while pair is not None:
            results.append(recheck(SceneBackend(pair), pair.scenario, recorded.detail))
            if is_same_violation(recorded, results[-1].violation):
                return results[-1]
            pair = next(later, None)
        exercised = [result for result in results if not result.rejected]
        other = next(filter(None, (result.violation for result in exercised)), None)
        tried = sum(result.attempts for result in results)
        return RecheckResult(other, tried, "" if exercised else results[0].rejected)
