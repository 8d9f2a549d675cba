"""Make a `Target` of two requests in a scene, and run them one after the other for comparison."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing
from dataclasses import replace
from functools import partial
from typing import Any

import msgspec

from demi.core.events import Program
from demi.core.invariant import Detail, Invariant, Severity, StateInvariant, View
from demi.core.target import Config, Profile, Target
from demi.history.serial import Scenario, ServiceRun
from demi.racing.accepted import AcceptedList
from demi.racing.checker import INVARIANT, CapturedRequests, Finding, RaceChecker
from demi.webapp.config import RULES, TEST_REQUEST_RULES
from demi.webapp.scenes.execution import MAX_STATEMENTS, Execution, RunRecord
from demi.webapp.scenes.messages import COMMAND, RECORDER_VERSION, TARGET_NAME, Request
from demi.webapp.scenes.outcomes import PairOutcomes
from demi.webapp.scenes.partners import Partner
from demi.webapp.scenes.scene import Scene, StartState
from demi.webapp.scenes.world import REQUEST_NODES, SceneWorld

TARGET_DOC = "Two requests of a project's own tests, as `pytest --demi-races` found them racing."
INVARIANT_DOC = "two concurrent requests end as they do in one of their sequential orders"
SINCE = {
    RULES: 2,
    "capture": 1,
    "second_client": "",
    "fault": "",
    "django_settings": "",
}
"""What a trace means that lacks one of these settings."""
RULE_SETTINGS = RULES, "capture"


class PairConfig(msgspec.Struct):
    """The settings of a trace. They name requests, and hold none of their content or credentials."""

    test: str = ""
    request: int = 0
    """The number of request A among those of its test."""
    partner_test: str = ""
    partner_request: int = 0
    partner_credentials: int = 0
    """The request of `test` whose credentials request B uses, or 0 for its own."""
    warm_tables: list[str] = []
    """The tables that start with what one execution of A leaves in them."""
    repeats: int = 0
    """How often A is sent before the race."""
    tables: list[str] = []
    """The tables whose statements are events; empty for all tables."""
    manage_py: str = ""
    """The script that runs the test, if that is not pytest."""
    finding: str = ""
    """If the run shows several defects, the headline of the one that the trace is about."""
    rules: int = TEST_REQUEST_RULES
    capture: int = RECORDER_VERSION
    """These two only state how the trace was recorded."""
    second_client: str = ""
    """If B is A as a second client sends it, whether that has a new `session` or is a new `user`."""
    fault: str = ""
    """What is done to A, which then runs alone."""
    django_settings: str = ""
    """The settings module that was named on the command line of the tests."""

    def as_settings(self) -> dict[str, object]:
        """Return the fields as the settings of a target."""
        return dict(sorted(msgspec.structs.asdict(self).items()))


def make_profile(config: Config) -> Profile:
    """Return the profile of a pair, which takes no generated inputs."""
    return Profile(steps=MAX_STATEMENTS, again=lambda inputs, seed: Program())


def build_start_state(scene: Scene, warm_tables: Sequence[str], repeats: int) -> StartState:
    """Return the database state from which two requests race. The captured request is first run once to
    fill `warm_tables`, and then `repeats` more times.
    """
    start = scene.start
    if warm_tables:
        with closing(Execution(scene, start, [scene.observed.request], (), "warm")) as execution:
            execution.run_alone(0)
        start = scene.capture(start, warm_tables)
    if repeats:
        requests = [scene.observed.request] * repeats
        with closing(Execution(scene, start, requests, (), "repeat")) as execution:
            for index in range(repeats):
                execution.run_alone(index)
        start = scene.capture(start)
    return start


def _condition(first: Request, second: Request) -> str:
    """Return what must be assumed for two requests to overlap. Clients and workers always can."""
    if first.is_task and first == second:
        return f"two runs of {first.operation} with the same arguments overlap"
    commands = [request.operation for request in (first, second) if request.method == COMMAND]
    return f"{commands[0]} runs while other work is in progress" if commands else ""


class _PairChecker(RaceChecker):
    """A checker whose failures are only possible if there is a `condition`."""

    condition = ""

    def findings(self, scenario: Scenario, seen: ServiceRun) -> list[Finding]:
        changes: dict[str, Any] = {"severity": Severity.POSSIBLE, "condition": self.condition}
        return [
            replace(finding, detail=replace(finding.detail, **changes))
            if self.condition and finding.detail.severity is Severity.FAILURE
            else finding
            for finding in super().findings(scenario, seen)
        ]


class Pair:
    """Two requests to race from one database state: A, which was captured from a test, and its partner B."""

    def __init__(
        self,
        scene: Scene,
        start: StartState,
        partner: Partner,
        config: PairConfig,
        accepted: AcceptedList,
    ) -> None:
        """Adapt the partner's request to the scene, and build the checker and the target that race the
        two requests.
        """
        self.scene = scene
        self.start = start
        self.partner = partner
        self.accepted = accepted
        self.requests = scene.observed.request, partner.request_in(scene)
        self.is_symmetric = self.requests[0] == self.requests[1]
        self.config = msgspec.structs.replace(
            config,
            test=scene.observed.test,
            request=scene.observed.number,
            partner_test=partner.donor.observed.test,
            partner_request=partner.donor.observed.number,
            partner_credentials=partner.credentials,
        )
        self.outcomes = PairOutcomes(scene, start, self.requests, self.sequential)
        self.scenario = self.outcomes.scenario
        captured = CapturedRequests(
            REQUEST_NODES, self.outcomes.remarks, config.second_client, self.outcomes.asks_row_locks
        )
        self.checker = _PairChecker(self.outcomes.serial, accepted, captured=captured)
        self.checker.condition = _condition(*self.requests)
        self._sequential: dict[tuple[tuple[int, ...], int], RunRecord] = {}
        self.target = Target(
            TARGET_NAME,
            TARGET_DOC,
            self.make_world,
            self.invariants,
            make_profile,
            PairConfig().as_settings(),
            since=SINCE,
            rules=RULE_SETTINGS,
        )

    def make_world(self, config: Config) -> SceneWorld:
        """Return a world whose events are the statements on the configured tables."""
        return SceneWorld(self.scene, self.start, self.requests, set(config["tables"]) or None)

    def invariants(self, config: Config) -> list[Invariant]:
        """Return the invariant that compares a run with the sequential orders."""
        check = partial(self._check, config["finding"])
        return [StateInvariant(INVARIANT, INVARIANT_DOC, check, local=True)]

    def sequential(self, order: tuple[int, ...], variant: int = 0) -> RunRecord:
        """Run the requests of `order` sequentially. Each such run is made once."""
        if (order, variant) not in self._sequential:
            with closing(
                Execution(self.scene, self.start, self.requests, (), variant)
            ) as execution:
                for index in order:
                    execution.run_alone(index)
                self._sequential[order, variant] = execution.record()
        return self._sequential[order, variant]

    def adopt_repetitions(self, other: Pair) -> None:
        """Reuse the repeated sequential runs of an equal pair with the same start state. They serve only
        to detect generated values.
        """
        if other.start is self.start:
            self._sequential |= {key: run for key, run in other._sequential.items() if key[1]}

    def _check(self, headline: str, view: View) -> Detail | None:
        """Once both requests have ended, return how the run differs from every sequential order, or None."""
        assert isinstance(view, SceneWorld)
        if not view.quiescent():
            return None
        run = self.outcomes.service_run(view.execution.record())
        return self.checker.verdict(self.scenario, run, headline)
