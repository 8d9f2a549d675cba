"""Run the requests of a scenario sequentially against an in-process application."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from demi.core.errors import ContractError, TargetError
from demi.core.events import External, Kind
from demi.core.real_time import MORE_TIME
from demi.history.serial import (
    BACK_TO_BACK,
    CLOCK_SHIFT_SECONDS,
    PLAIN,
    HttpResult,
    Order,
    Scenario,
    ServiceRun,
    program_key,
)
from demi.webapp.accesses import sql_accesses
from demi.webapp.backend import Observation
from demi.webapp.config import AT_ONCE, CLIENTS, FIRST
from demi.webapp.exceptions import collect_exceptions
from demi.webapp.faults import as_probe, split_effects
from demi.webapp.inprocess.clients import sequential_outcome
from demi.webapp.inprocess.discovery import run_until_quiescent
from demi.webapp.inprocess.effects import select_variant
from demi.webapp.inprocess.preemption_points import CallSite
from demi.webapp.results import positions_of


class InProcessBackend:
    """The `Backend` of an application in demi's process. It builds a world when it first needs one.

    Attributes:
        calls: For each scenario, the calls of its longest concurrent request, after which a thread can be
            preempted.
    """

    def __init__(self, make: Callable[[Callable[[], float]], Any]) -> None:
        self.calls: dict[str, list[CallSite]] = {}
        self._later = 0.0
        self._make = make
        self._world: Any = None
        self._statements_before = 0
        self._exceptions: list[str] = []

    def serial(self, scenario: Scenario, order: Order, variant: int) -> ServiceRun:
        """Run a scenario sequentially in a newly started application."""
        return self._run(scenario, order, variant)

    def observe(self, scenario: Scenario) -> Observation:
        """Run a scenario, and tell what the application did for its concurrent request."""
        try:
            with collect_exceptions() as self._exceptions:
                order = tuple(range(len(scenario.at_once)))
                run, effects, _ = split_effects(self._run(as_probe(scenario), order, PLAIN))
        except ContractError as error:
            return Observation.of_unanswered(
                scenario, f"{error.what} ({error.where})", is_refused=True
            )
        statements = self._world.loop.threads.databases.statements[self._statements_before :]
        accesses = (
            access for entry in statements for access in sql_accesses(entry.sql, entry.changed)
        )
        return Observation(
            run, tuple(accesses), next(iter(self._exceptions), ""), effects=tuple(effects)
        )

    def get(self, path: str) -> HttpResult:
        """Send one GET request to a newly started application."""
        request = {"operation": f"GET {path}", "method": "GET", "path": path}
        return self.observe(Scenario((), (request,))).response

    def _begin(self, seed: int) -> Any:
        """Return a world in which the application has just started."""
        if self._world is None:
            self._world = self._make(lambda: self._later)
        self._world.reset(seed)
        run_until_quiescent(self._world)
        return self._world

    def _run(self, scenario: Scenario, order: Order, variant: int) -> ServiceRun:
        """Start the application, send a scenario's requests one at a time in `order`, and return
        the outcome.
        """
        seed = max(variant, 0)
        self._later = seed * CLOCK_SHIFT_SECONDS
        world = self._world = self._begin(seed)
        asked = [
            (FIRST, setup_request.get("at", index), dict(setup_request))
            for index, setup_request in enumerate(scenario.first)
        ]
        positions = positions_of(scenario.at_once)
        asked += [(AT_ONCE, positions[index], dict(scenario.at_once[index])) for index in order]
        select_variant(world.hosts[1], variant)
        calls: list[list[CallSite]] = []
        if variant == BACK_TO_BACK:
            self._input("hurry", {"requests": [list(asked_request) for asked_request in asked]})
        else:
            for part, position, request in asked:
                calls.append([])
                world.loop.threads.call_sites = calls[-1]
                self._statements_before = len(world.loop.threads.databases.statements)
                self._exceptions.clear()
                self._input("ask", {"part": part, "at": position, "request": request})
                world.loop.threads.call_sites = None
        longest = max(calls[len(scenario.first) :], key=len, default=[])
        self.calls.setdefault(program_key(scenario), longest)
        self._input("read", {"requests": [dict(final_request) for final_request in scenario.then]})
        if world.hosts[0] is None:
            raise TargetError("a step of demi's own client did not finish", remedy=MORE_TIME)
        return sequential_outcome(world.hosts[0], scenario)

    def forget_world(self) -> None:
        """Drop the world that a forked worker has inherited, without closing it, since the parent still
        uses its database files.
        """
        self._world = None

    def close(self) -> None:
        """Close the world; the next run creates a new one."""
        if self._world is not None:
            self._world.close()
            self._world = None

    def _input(self, label: str, args: object) -> None:
        """Give the first client an input, and run the world until it is quiescent."""
        made = External(Kind.INJECT, (CLIENTS[0],), label, args)
        self._world.step(self._world.offer((made,))[0])
        run_until_quiescent(self._world)
