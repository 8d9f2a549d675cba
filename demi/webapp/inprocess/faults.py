"""Lose the response of an in-process application's outgoing call, and compare with a run without that fault.

A request of a scenario asks for this with the key `lose`, whose value names the call. If it then fails, its
client sends it again as the next concurrent request.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import cache
from pathlib import Path

from demi.core.invariant import Detail
from demi.history.serial import OUTGOING, PLAIN, RESEEDED, Order, Scenario, ServiceRun
from demi.interpose.asyncio.request_scope import request_label
from demi.interpose.python.call_sites import application_stack
from demi.racing.accepted import AcceptedList
from demi.racing.checker import RaceChecker, judge_recorded
from demi.racing.faults import Attempts, Effect, EffectKind, Fault, FaultChecker, FaultKind
from demi.webapp.config import LOSE
from demi.webapp.outside.stub import MAIL, Call, Stub, StubRule, call_of

ATTEMPT_NODES = ("request 1", "request 2")
FRAMES_MAX = 12
_DEMI = f"{Path(__file__).parents[2]}{os.sep}"


class LosingStub(Stub):
    """A stub that can lose the response to one call."""

    def __init__(self, rules: Sequence[StubRule]) -> None:
        super().__init__(rules)
        self.to_lose: tuple[str, str] | None = None
        """The label of a request, and the name of its call."""
        self.lost_at: Sequence[str] | None = None
        """The lines that made the call, once its response has been lost."""

    def before_call(self, call: Call) -> bool:
        if self.to_lose != (request_label(), call.name):
            return False
        # The stub is called from inside the application, so its own frames are the innermost.
        frames = application_stack(FRAMES_MAX)
        self.lost_at = [frame for frame in frames if not os.path.abspath(frame).startswith(_DEMI)]
        self.to_lose = None
        return True


class RetryChecker(RaceChecker):
    """Checks runs with a lost response, and all others as races."""

    accepted = AcceptedList()
    lost_at: Sequence[str] | None = None
    """What the stub of the run in question says."""

    def verdict(self, scenario: Scenario, seen: ServiceRun, headline: str = "") -> Detail | None:
        name = scenario.at_once[0].get(LOSE) if scenario.at_once else None
        if name is None:
            return super().verdict(scenario, seen, headline)
        request = {key: value for key, value in scenario.at_once[0].items() if key != LOSE}
        plain = Scenario(scenario.first, (request, request))
        if self.lost_at is None or not all(result and result.status for result in seen.at_once):
            return None
        start = self.serial(plain, (), PLAIN)

        def attempts(run: ServiceRun) -> Attempts:
            """Convert a run for the checker. Only the call whose response is lost has its lines."""
            effects = [
                effect._replace(frames=self.lost_at or ()) if effect.name == name else effect
                for effect in _effects_since(start, run)
            ]
            statuses = [result.status for result in run.at_once if result is not None]
            return Attempts(effects, statuses, run)

        @cache
        def without_fault(order: Order, variant: int) -> Attempts:
            """Return a run without the fault. A retry has random values of its own, and so has a variant."""
            return attempts(self.serial(plain, order, RESEEDED if variant else PLAIN))

        names = [effect.name for effect in without_fault((0,), PLAIN).effects]
        if name not in names:
            return None
        checker = FaultChecker(request["operation"], without_fault, self.accepted, ATTEMPT_NODES)
        detail = checker.check(
            Fault(FaultKind.LOST_RESPONSE, str(names.index(name))), attempts(seen)
        )
        details = [replace(detail, nodes=())] if detail else []
        return judge_recorded(self.sought, details) if self.sought else next(iter(details), None)


def _effects_since(start: ServiceRun, run: ServiceRun) -> Iterator[Effect]:
    """Yield the calls and mails of a run's concurrent requests, and then the tables that they wrote."""
    before = {result.operation: result.body for result in start.then}
    for result in (result for result in run.then if result.operation.startswith(OUTGOING)):
        destination = result.operation.removeprefix(OUTGOING)
        for message in result.body[len(before.get(result.operation, ())) :]:
            if destination == MAIL:
                yield Effect(EffectKind.MAIL, MAIL)
            else:
                call = call_of(destination, message)
                yield Effect(EffectKind.CALL, call.name, key=call.key)
    if written := frozenset().union(*(entry.access.writes for entry in run.statements)):
        yield Effect(EffectKind.COMMIT, "", tables=written)
