"""The search drivers of web applications: one for each way of running them."""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import TYPE_CHECKING

from demi.core.target import Config, Scope
from demi.fuzzer.driver import DefaultDriver, KeepGoing, RecheckResult, always
from demi.fuzzer.plan import FuzzPlan
from demi.scheduler.execute import Subject
from demi.webapp.funnel import describe_operations, describe_pairs
from demi.webapp.unused_entries import describe_unused_entries

if TYPE_CHECKING:
    from demi.fuzzer.results import Block, HuntResult
    from demi.fuzzer.run import RunSpan
    from demi.scheduler.workers import TaskEngine
    from demi.trace.model import Trace

UNTESTED_AS_PROCESSES = (
    "Two SQL statements never overlap, so a race inside one, such as INSERT ... WHERE NOT EXISTS, was"
    " not tested. The application's memory, and its files other than SQLite's, were not compared."
)


class WebDriver(DefaultDriver):
    """The base search driver for web applications, which reports how many API operations succeeded and
    were raced.
    """

    runs_on_cluster = False
    start_counts_toward_time = True

    def describe_coverage(
        self, config: Config, plan: FuzzPlan, result: HuntResult, run_limit: int
    ) -> str:
        """Describe how many operations the search reached, or return "" if it counted none."""
        return describe_pairs(result.activity) if result.activity.races_requests else ""

    def closing_notes(self, config: Config, result: HuntResult) -> Sequence[str]:
        """Return the final notes on the operations and on unused entries of the settings."""
        return [*describe_operations(result.activity), *describe_unused_entries(result)]


class InProcessDriver(WebDriver):
    """Searches an application inside demi's process, where the seed selects the scenario."""

    def __init__(self, scope: Scope) -> None:
        self._scope = scope

    def first_seed(self, seed: int, *, chosen_by_user: bool) -> int:
        """Return the user's seed unchanged, or round a random one down to a multiple of the period after
        which the scenarios start over.
        """
        return seed if chosen_by_user else seed - seed % self._scope.period

    def describe_plan(self, config: Config) -> Sequence[str]:
        """Return the lines that announce what the search will try."""
        return self._scope.before(config)

    def make_workers(
        self, subject: Subject, plan: FuzzPlan, count: int, *, keep: int, single_pass: bool
    ) -> TaskEngine[RunSpan, Block] | None:
        """Return the workers of an in-process search, or None if the target is no application."""
        from demi.scheduler.workers import Workers
        from demi.webapp.inprocess.search import ApplicationScope, InProcessSearch

        scope = self._scope
        if not isinstance(scope, ApplicationScope):
            return None
        return Workers(count, lambda: InProcessSearch(subject, scope, plan, keep))

    def recheck(
        self,
        subject: Subject,
        trace: Trace,
        attempts: int,
        keep_going: KeepGoing = always,
        least: int = 0,
    ) -> RecheckResult:
        """Run the recorded requests in other orders, and look for the recorded anomaly among all others."""
        from demi.racing.checker import INVARIANT, RaceChecker

        recorded = trace.violation
        judges = [getattr(invariant, "judge", None) for invariant in subject.invariants]
        checker = next((judge for judge in judges if isinstance(judge, RaceChecker)), None)
        if checker is None or recorded is None or recorded.invariant != INVARIANT:
            return super().recheck(subject, trace, attempts, keep_going, least)
        checker.sought = recorded.detail
        try:
            return super().recheck(subject, trace, attempts, keep_going, least)
        finally:
            checker.sought = None


class MultiprocessDriver(WebDriver):
    """Searches an application that runs as processes, which are started once for many runs."""

    minimizes_findings = True  # in the started system, where an attempt costs milliseconds
    replays_old_seeds = False
    seeds_select_runs = False
    recheck_replaces_replay = True  # a trace holds the sequential results of the old code

    def __init__(self, scope: Scope | None) -> None:
        self._scope = scope

    def first_seed(self, seed: int, *, chosen_by_user: bool) -> int:
        """Return 0: this search always begins with the first scenario."""
        return 0  # the number of a run selects its requests, and all their orders are tried

    def describe_plan(self, config: Config) -> Sequence[str]:
        """Return the lines that announce what the search will try."""
        return self._scope.before(config) if self._scope else ()

    def closing_notes(self, config: Config, result: HuntResult) -> Sequence[str]:
        """Return the final notes and, if nothing was found, what this mode does not test."""
        limits = () if result.found else (UNTESTED_AS_PROCESSES,)
        return [*super().closing_notes(config, result), *limits]

    def make_workers(
        self, subject: Subject, plan: FuzzPlan, count: int, *, keep: int, single_pass: bool
    ) -> TaskEngine[RunSpan, Block]:
        """Return the workers that search the running deployment."""
        from demi.webapp.multiprocess.search import service_engine

        return service_engine(subject, plan, count, keep, single_pass)

    def recheck(
        self,
        subject: Subject,
        trace: Trace,
        attempts: int,
        keep_going: KeepGoing = always,
        least: int = 0,
    ) -> RecheckResult:
        """Send the recorded requests to a newly started system, in every order with one switch."""
        from demi.history.serial import Scenario
        from demi.webapp.multiprocess.recorded import ORDERS
        from demi.webapp.multiprocess.search import ServiceHunt

        scenario = Scenario.of(json.loads(subject.config[ORDERS])["program"])
        config = {name: value for name, value in subject.config.items() if name != ORDERS}
        subject.world.close()
        plan = FuzzPlan(subject.target.profile(config), trace.header.strategy)
        hunt = ServiceHunt(subject.target, config, plan, 1, True)
        try:
            return hunt.again(scenario, trace.violation)
        finally:
            hunt.close()
