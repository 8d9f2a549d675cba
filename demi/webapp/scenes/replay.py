"""Provide the target of recorded races, whose world is built by running the test again."""

from __future__ import annotations

import atexit
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from importlib.util import find_spec
from itertools import product
from pathlib import Path

import msgspec

from demi.core.errors import TargetError
from demi.core.invariant import Invariant
from demi.core.target import Config, Target
from demi.databases.model import SceneError
from demi.webapp.accepted import load_accepted
from demi.webapp.scenes.fault_runs import FaultRuns
from demi.webapp.scenes.fault_world import FaultWorld, fault_invariants, read_fault
from demi.webapp.scenes.messages import (
    REPLAY_VARIABLE,
    TARGET_NAME,
    Channel,
    SceneOffer,
    SceneReport,
)
from demi.webapp.scenes.pair import (
    RULE_SETTINGS,
    SINCE,
    TARGET_DOC,
    Pair,
    PairConfig,
    build_start_state,
    make_profile,
)
from demi.webapp.scenes.partners import Donor, Partner, make_donor
from demi.webapp.scenes.runners import SELECTION, Runner, agent_variables, stored_runner
from demi.webapp.scenes.scene import Copies, Scene
from demi.webapp.scenes.second_client import build_second_client
from demi.webapp.scenes.world import SceneWorld

DJANGO_RUNNER = "demi.django_runner.RaceRunner"


class PausedTest:
    """A subprocess that reruns a test for a replay, and pauses before its teardown so that its requests
    can be raced again.
    """

    def __init__(self, config: PairConfig, selection: Sequence[str], runner: Runner | None) -> None:
        """Start a stored runner, or else a plain one, on `selection`, telling it to capture the requests
        that `config` names.
        """
        variables = dict(os.environ)
        if runner is not None:
            command = [*runner.words]
            variables |= runner.variables
            variables |= agent_variables(variables, None, ()) | {SELECTION: json.dumps(selection)}
        else:
            command = _test_command(config, selection)
        self._owner = os.getpid()
        self._config = config
        self._copies = Copies()
        self._scene: Scene | None = None
        self._channel, theirs = Channel.pair()
        self._output = tempfile.TemporaryFile()  # noqa: SIM115 - it lives as long as the process
        wanted = [(config.test, config.request)]
        if config.partner_test != config.test:
            wanted.append((config.partner_test, config.partner_request))
        self._process = subprocess.Popen(
            command,
            cwd=runner.folder if runner else None,
            env=variables | {REPLAY_VARIABLE: json.dumps([theirs.fileno(), wanted])},
            pass_fds=[theirs.fileno()],
            stdin=subprocess.DEVNULL,
            stdout=self._output,
            stderr=subprocess.STDOUT,
        )
        theirs.close()
        atexit.register(self.close)

    def await_pair(self) -> Pair | None:
        """Return the recorded pair, or None if the tests end without having sent its requests."""
        config = self._config
        donors = []
        while isinstance(offer := self._channel.receive(), SceneOffer):
            if offer.problem or not (offer.snapshots or offer.observed.sends):
                Channel(self._channel.descriptors[0]).close()
                return None
            scene = Scene(offer, Channel(self._channel.descriptors[0]), self._copies)
            if offer.observed.test == config.test:
                self._scene = scene
                donors += [Donor(observed) for observed in (scene.observed, *scene.neighbours)]
                for donor in donors:
                    if (donor.observed.test, donor.observed.number) == (
                        config.partner_test,
                        config.partner_request,
                    ):
                        start = build_start_state(scene, config.warm_tables, config.repeats)
                        partner = Partner(donor, config.partner_credentials)
                        if config.second_client:
                            start, partner = build_second_client(scene, start, config.second_client)
                        return Pair(scene, start, partner, config, load_accepted(Path.cwd()))
                return None
            donors.append(make_donor(scene))
            scene.close()
            self._channel.send(SceneReport())
        return None

    def last_output_line(self) -> str:
        """Return the line of the test runner's output that most likely says what went wrong."""
        self._output.seek(0)
        lines = self._output.read().decode("utf-8", "replace").strip().splitlines()
        return next(
            (line for line in reversed(lines) if line.startswith(("E ", "ERROR"))),
            "".join(lines[-1:]),
        )

    def close(self) -> None:
        """Let the test go on to its teardown, and wait for that."""
        if self._owner == os.getpid():
            self._owner = 0
            if self._scene is not None:
                self._scene.close()
            self._copies.close()
            self._channel.hang_up()
            self._process.wait()


def _test_command(config: PairConfig, selection: Sequence[str]) -> list[str]:
    """Return the command line that runs the recorded test.

    A trace is data, so it may name only tests and settings of the project in this folder.
    """
    files = (
        [config.manage_py] if config.manage_py else [test.partition("::")[0] for test in selection]
    )
    for file in files:
        is_inside = (
            Path(file).resolve().is_relative_to(Path.cwd().resolve()) and Path(file).is_file()
        )
        if not is_inside or (config.manage_py and Path(file).name != "manage.py"):
            raise TargetError(
                f"the trace was recorded with {file!r}, which is not in this folder",
                remedy="go to the folder in which the tests ran",
            )
    if any(test.startswith(("-", "@")) for test in selection):
        raise TargetError(
            "the trace is invalid: the name of its test looks like an option of pytest"
        )
    module = config.django_settings if _is_project_module(config) else ""
    if config.manage_py:
        return [
            sys.executable,
            config.manage_py,
            "test",
            "--noinput",
            "--testrunner",
            DJANGO_RUNNER,
            *([f"--settings={module}"] if module else []),
            *selection,
        ]
    plugins = ["-n0"] if find_spec("xdist") else []
    if os.environ.get("PYTEST_DISABLE_PLUGIN_AUTOLOAD"):
        plugins = ["-p", "demi.pytest_plugin"]
    return [
        sys.executable,
        "-m",
        "pytest",
        "--demi-races",
        "-q",
        "-p",
        "no:randomly",
        *plugins,
        *([f"--ds={module}"] if module else []),
        *selection,
    ]


def _is_project_module(config: PairConfig) -> bool:
    """Return whether the recorded Django settings are a module in this folder."""
    parts = config.django_settings.split(".")
    if not all(part.isidentifier() for part in parts):
        return False
    test_file = Path(config.manage_py or config.test.partition("::")[0])
    roots = [Path("src"), *test_file.parents]
    paths = [root.joinpath(*parts) for root in roots if root.resolve().is_relative_to(Path.cwd())]
    return any(path.is_dir() or path.with_suffix(".py").is_file() for path in paths)


_paused: dict[tuple[int, bytes], tuple[PausedTest, Pair]] = {}


def load_pair(settings: Config) -> Pair:
    """Return the pair that the settings of a trace name. Its test is run once for all its worlds."""
    config = msgspec.convert({**settings, "tables": [], "finding": "", "fault": ""}, PairConfig)
    if not config.test:
        raise TargetError(
            "this target only replays what the tests of a project have found",
            remedy="run pytest --demi-races",
        )
    key = os.getpid(), msgspec.json.encode(config)
    if key not in _paused:
        while _paused:  # Two test processes would share one test database.
            _paused.popitem()[1][0].close()
        _paused[key] = _run_tests(config)
    return _paused[key][1]


def _run_tests(config: PairConfig) -> tuple[PausedTest, Pair]:
    """Run the test alone or, since it may depend on earlier ones, with the rest of its file or class."""
    tests = list(dict.fromkeys([config.partner_test, config.test]))
    groups = [
        test.rpartition(".")[0] if config.manage_py else test.partition("::")[0] for test in tests
    ]
    stored = stored_runner(Path.cwd(), config.test)
    # The user's own command collects all tests and may distribute them, so it is the last resort.
    runners = [None, stored] if stored and not stored.is_wrapped else [stored]
    for runner, selection in product(runners, (tests, list(dict.fromkeys(groups)))):
        paused = PausedTest(config, selection, runner)
        try:
            pair = paused.await_pair()
        except SceneError as error:
            paused.close()
            raise TargetError(
                f"the race cannot be repeated, because {error}", where=config.test
            ) from error
        if pair is not None:
            return paused, pair
        paused.close()
    raise TargetError(
        f"the test no longer sends request {config.request} to a database: {paused.last_output_line()}"[
            :400
        ],
        where=config.test,
        remedy="check that the test runs"
        + ("" if config.manage_py else "; give options that it needs in PYTEST_ADDOPTS"),
    )


def _make_world(settings: Config) -> SceneWorld:
    """Load the pair of requests that the settings name, and build its world."""
    if settings["fault"]:
        fault = read_fault(settings)
        return FaultWorld(FaultRuns(load_pair(settings)), fault)
    return load_pair(settings).make_world(settings)


def _invariants(settings: Config) -> Sequence[Invariant]:
    """Load the pair of requests that the settings name, and return its invariants."""
    if settings["fault"]:
        return fault_invariants(settings)
    return load_pair(settings).invariants(settings)


TARGET = Target(
    TARGET_NAME,
    TARGET_DOC,
    _make_world,
    _invariants,
    make_profile,
    PairConfig().as_settings(),
    since=SINCE,
    rules=RULE_SETTINGS,
)
