"""Run the requests of a scenario sequentially against an in-process application."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from demi.core.errors import ContractError
from demi.core.events import External, Kind
from demi.history.serial import (
    BACK_TO_BACK,
    CLOCK_SHIFT_SECONDS,
    PLAIN,
    HttpResult,
    Scenario,
    ServiceRun,
    program_key,
)
from demi.webapp.accesses import sql_accesses
from demi.webapp.config import AT_ONCE, CLIENTS, FIRST
from demi.webapp.exceptions import collect_exceptions
from demi.webapp.inprocess.clients import sequential_outcome
from demi.webapp.inprocess.discovery import run_until_quiescent
from demi.webapp.inprocess.effects import select_variant
from demi.webapp.inprocess.preemption_points import CallSite
from demi.webapp.probing import Observation
from demi.webapp.results import positions_of


class InProcessBackend:
    """Makes serial runs, in a world of its own that each process makes when it first needs it.

    calls: program -> the calls of its longest concurrent request, after which threads may be preempted.
    """

    def __init__(self, make: Callable[[Callable[[], float]], Any]) -> None:
        self.calls: dict[str, list[CallSite]] = {}
        self._later = 0.0
        self._make = make
        self._world: Any = None
        self._statements_before = 0
        self._exceptions: list[str] = []

    def __call__(self, program: Scenario, order: tuple[int, ...], how: int) -> ServiceRun:
        return self._run(program, order, how)

    def observe(self, scenario: Scenario) -> Observation:
        """Run a scenario, and tell what the application did for its concurrent request."""
        try:
            with collect_exceptions() as self._exceptions:
                run = self._run(scenario, tuple(range(len(scenario.at_once))), PLAIN)
        except ContractError as error:
            return Observation.of_unanswered(
                scenario, f"{error.what} ({error.where})", is_refused=True
            )
        statements = self._world.loop.threads.databases.statements[self._statements_before :]
        accesses = (
            access for entry in statements for access in sql_accesses(entry.sql, entry.changed)
        )
        return Observation(run, tuple(accesses), next(iter(self._exceptions), ""))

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

    def _run(self, program: Scenario, order: tuple[int, ...], how: int) -> ServiceRun:
        seed = max(how, 0)
        self._later = seed * CLOCK_SHIFT_SECONDS
        world = self._world = self._begin(seed)
        asked = [(FIRST, one.get("at", at), dict(one)) for at, one in enumerate(program.first)]
        positions = positions_of(program.at_once)
        asked += [(AT_ONCE, positions[at], dict(program.at_once[at])) for at in order]
        select_variant(world.hosts[1], how)
        calls: list[list[CallSite]] = []
        if how == BACK_TO_BACK:
            self._input("hurry", {"requests": [list(one) for one in asked]})
        else:
            for part, at, request in asked:
                calls.append([])
                world.loop.threads.call_sites = calls[-1]
                self._statements_before = len(world.loop.threads.databases.statements)
                self._exceptions.clear()
                self._input("ask", {"part": part, "at": at, "request": request})
                world.loop.threads.call_sites = None
        longest = max(calls[len(program.first) :], key=len, default=[])
        self.calls.setdefault(program_key(program), longest)
        self._input("read", {"requests": [dict(one) for one in program.then]})
        return sequential_outcome(world.hosts[0], program)

    def forget_world(self) -> None:
        """Leave, in a new worker process, the parent's world and its database files to the parent."""
        self._world = None

    def close(self) -> None:
        """Give the world back; the next run makes another."""
        if self._world is not None:
            self._world.close()
            self._world = None

    def _input(self, label: str, args: Any) -> None:
        made = External(Kind.INJECT, (CLIENTS[0],), label, args)
        self._world.step(self._world.offer((made,))[0])
        run_until_quiescent(self._world)
