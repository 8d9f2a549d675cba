"""Begin and end the racing of a test session, whichever runner executes the tests."""

from __future__ import annotations

import json
import os
import sys
import unittest
from collections.abc import Callable
from functools import partial
from pathlib import Path
from types import ModuleType
from typing import Any

from demi.confinement.scratch import ScratchFolder
from demi.core.errors import EnvironmentFailure
from demi.databases.sql_parser import load_parser
from demi.store.baseline import Baseline
from demi.webapp.accepted import load_accepted
from demi.webapp.outside.rules import load_rules
from demi.webapp.scenes.capture import django_hooks, mocks, signers, sqlalchemy_hooks, sqlite_hooks
from demi.webapp.scenes.capture.changes import Changes
from demi.webapp.scenes.capture.clients import ClientHooks
from demi.webapp.scenes.capture.effects import hook_mail
from demi.webapp.scenes.capture.recorder import Recorder
from demi.webapp.scenes.capture.task_queues import QueueHooks
from demi.webapp.scenes.capture.tracking import TRACKER, ImportHooks
from demi.webapp.scenes.handover import has_receiver, seconds_spent
from demi.webapp.scenes.kept_databases import CREATION_MODULE, protect_kept_databases
from demi.webapp.scenes.messages import (
    REPLAY_VARIABLE,
    Channel,
    RaceOptions,
    SceneReport,
)
from demi.webapp.scenes.service import SchedulerProcess
from demi.webapp.scenes.spool import spooled_races


def _install_hooks(recorder: Recorder, root: str) -> None:
    """Install the hooks on `sqlite3`, and those on clients and ORMs for when they are imported."""

    def hook_redis(module: object) -> None:
        """Install the connection hooks in redis-py once it has been imported."""
        from demi.webapp.scenes.capture.redis_hooks import hook_connections

        hook_connections(module)

    load_parser()
    sqlite_hooks.install()
    hooks = ClientHooks(recorder).by_module() | {
        "django.db.backends.utils": django_hooks.hook_cursors,
        "sqlalchemy": sqlalchemy_hooks.hook_engines,
        "sqlalchemy.orm.session": sqlalchemy_hooks.hook_sessions,
        "redis.connection": hook_redis,
        "redis.asyncio.connection": hook_redis,
        "django.core.mail.backends.locmem": hook_mail,
    }
    hooks |= QueueHooks(recorder, root).by_module() | mocks.by_module() | signers.by_module()
    if recorder.wanted is not None:
        hooks[CREATION_MODULE] = protect_kept_databases
    ImportHooks(
        {name: partial(_apply_hook, hook, recorder) for name, hook in hooks.items()}
    ).install()


def _apply_hook(hook: Callable[[Any], None], recorder: Recorder, module: ModuleType) -> None:
    """Hook a module. If its version does not fit, the import succeeds and nothing more is raced, because
    a repeated request could reach the real database or queue through it.
    """
    try:
        hook(module)
    except Exception as error:
        package = module.__name__.partition(".")[0]
        version = getattr(sys.modules.get(package), "__version__", "in this version")
        recorder.give_up(f"demi cannot race with {package} {version}: {error}")


class RaceSession:
    """One test session with `--demi-races`. Creating it installs the hooks.

    Under `demi replay`, that command takes the place of the scheduler process.
    """

    def __init__(self, options: RaceOptions) -> None:
        self._options = options
        if has_receiver():
            options.prefix = "--"
            options.seconds_spent = seconds_spent() if options.max_time else 0.0
        load_rules(Path(options.root))
        load_accepted(Path(options.root))  # A malformed entry is reported before any test runs.
        self.baseline = Baseline.load(Path(options.root))
        self._scheduler: SchedulerProcess | None = None
        self._spool: ScratchFolder | None = None
        replay = os.environ.pop(REPLAY_VARIABLE, "")
        self.is_replay = bool(replay)
        self.recorder = Recorder(options)
        if replay:
            descriptor, wanted = json.loads(replay)
            os.set_inheritable(descriptor, False)
            self.recorder.scheduler = Channel(descriptor)
            self.recorder.wanted = [(test, number) for test, number in wanted]
        if options.since and not replay:
            self.recorder.changes = Changes(
                options.root, options.since, lambda: TRACKER.observation is not None
            )
            self.recorder.changes.watch()
        TRACKER.root = options.root
        _install_hooks(self.recorder, options.root)

    def spool_folder(self) -> str:
        """Return the folder whose races `finish` adds to the report, making it if necessary."""
        self._spool = self._spool or ScratchFolder("demi-found-")
        return str(self._spool.path)

    def start_scheduler(self, spool: str = "") -> None:
        """Start the scheduler process. Call this before the first test, whose mocks could interfere.

        `spool` is the `spool_folder` of the session that reports the races, if that is another one.
        Raises EnvironmentFailure, which the report then names too.
        """
        if self.recorder.scheduler is not None:
            return
        try:
            self._options.spool = spool or self.spool_folder()
            self._scheduler = SchedulerProcess(self._options)
        except EnvironmentFailure as error:
            self.recorder.report.errors.add(error.what)
            raise
        self.recorder.scheduler = self._scheduler.channel

    def hook_unittest(self) -> None:
        """Race the scenes of a `TestCase` right after its test method, before `tearDown` removes files."""
        real = getattr(unittest.TestCase, "_callTestMethod")  # noqa: B009 - typeshed does not know it
        recorder = self.recorder

        def call_test_method(case: Any, method: object) -> None:
            """Run a unittest method, and then race the scenes of its requests if it passed."""
            __tracebackhide__ = True
            has_passed = False
            try:
                real(case, method)
                has_passed = getattr(case._outcome, "success", True)
            finally:
                recorder.end_test(has_passed)

        setattr(unittest.TestCase, "_callTestMethod", call_test_method)  # noqa: B010

    def take_report(self) -> SceneReport:
        """Return the report of the scenes since the last call."""
        report = self.recorder.report
        self.recorder.report = SceneReport()
        return report

    def finish(self) -> SceneReport:
        """Stop the scheduler, and return the report that has not been taken, with all spooled races."""
        self.recorder.end_test(has_passed=False)
        if self._scheduler is not None:
            self._scheduler.close()
        report = self.take_report()
        if self._spool is not None:
            with self._spool as folder:
                report.add(SceneReport(races=spooled_races(folder)))
        return report
