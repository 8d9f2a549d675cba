"""The search drivers of web applications: one for each way of running them."""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import TYPE_CHECKING

from demi.core.target import Config, Scope
from demi.fuzzer.driver import DefaultDriver, RecheckResult
from demi.fuzzer.plan import FuzzPlan
from demi.scheduler.execute import Subject

if TYPE_CHECKING:
    from demi.fuzzer.results import Block, HuntResult
    from demi.fuzzer.run import RunSpan
    from demi.scheduler.workers import TaskEngine
    from demi.trace.model import Trace

EVERY_PAIR = (
    "each two requests at once of which one changes something, at every place of one switch"
)


class InProcessDriver(DefaultDriver):
    """Searches an application inside demi's process, where the seed selects the scenario."""

    runs_on_cluster = False

    def __init__(self, scope: Scope) -> None:
        self._scope = scope

    def first_seed(self, seed: int, *, chosen_by_user: bool) -> int:
        return seed if chosen_by_user else seed - seed % self._scope.period

    def describe_plan(self, config: Config) -> Sequence[str]:
        return self._scope.before(config)

    def describe_coverage(
        self, config: Config, plan: FuzzPlan, result: HuntResult, run_limit: int
    ) -> str:
        return self._scope.after(config, plan.seed, result.runs)


class MultiprocessDriver(DefaultDriver):
    """Searches an application that runs as processes, which are started once for many runs."""

    minimizes_findings = True  # in the started system, where an attempt costs milliseconds
    replays_old_seeds = False
    seeds_select_runs = False
    runs_on_cluster = False
    recheck_replaces_replay = True  # a trace holds the sequential results of the old code

    def __init__(self, scope: Scope | None) -> None:
        self._scope = scope

    def first_seed(self, seed: int, *, chosen_by_user: bool) -> int:
        return 0  # the number of a run selects its requests, and all their orders are tried

    def describe_plan(self, config: Config) -> Sequence[str]:
        return self._scope.before(config) if self._scope else ()

    def make_workers(
        self, subject: Subject, plan: FuzzPlan, count: int, *, keep: int, single_pass: bool
    ) -> TaskEngine[RunSpan, Block]:
        from demi.webapp.multiprocess.search import service_engine

        return service_engine(subject, plan, count, keep, single_pass)

    def recheck(self, subject: Subject, trace: Trace, attempts: int) -> RecheckResult:
        """Send the recorded requests to a newly started system, in every order with one switch."""
        from demi.history.serial import Scenario
        from demi.history.serial_report import refused_since
        from demi.webapp.multiprocess.recorded import ORDERS
        from demi.webapp.multiprocess.search import ServiceHunt

        scenario = Scenario.of(json.loads(subject.config[ORDERS])["program"])
        config = {name: value for name, value in subject.config.items() if name != ORDERS}
        subject.world.close()
        plan = FuzzPlan(subject.target.profile(config), trace.header.strategy)
        hunt = ServiceHunt(subject.target, config, plan, 1, True)
        try:
            seen, run, tried = hunt.again(scenario)
        finally:
            hunt.close()
        recorded = trace.violation
        rejected = refused_since(recorded.detail.rows, run) if recorded and run else ""
        return RecheckResult(seen, tried, rejected)

    def describe_coverage(
        self, config: Config, plan: FuzzPlan, result: HuntResult, run_limit: int
    ) -> str:
        if not result.timed_out and result.runs < run_limit:
            return EVERY_PAIR
        return self._scope.after(config, plan.seed, result.runs) if self._scope else ""
