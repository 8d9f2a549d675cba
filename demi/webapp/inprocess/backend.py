"""Run the requests of a scenario sequentially against an in-process application."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from demi.core.events import External, Kind
from demi.history.serial import (
    BACK_TO_BACK,
    CLOCK_SHIFT_SECONDS,
    Scenario,
    ServiceRun,
    program_key,
)
from demi.webapp.config import AT_ONCE, CLIENTS, FIRST
from demi.webapp.inprocess.clients import positions_of, sequential_outcome
from demi.webapp.inprocess.discovery import run_until_quiescent
from demi.webapp.inprocess.effects import select_variant


class InProcessBackend:
    """Makes serial runs, in a world of its own that each process makes when it first needs it.

    calls: program -> how many calls one of its requests at once made at most, behind which threads may stop.
    """

    def __init__(self, make: Callable[[Callable[[], float]], Any]) -> None:
        self.calls: dict[str, int] = {}
        self._later = 0.0
        self._make = make
        self._world: Any = None

    def __call__(self, program: Scenario, order: tuple[int, ...], how: int) -> ServiceRun:
        seed = max(how, 0)
        self._later = seed * CLOCK_SHIFT_SECONDS
        if self._world is None:
            self._world = self._make(lambda: self._later)
        world = self._world
        world.reset(seed)
        run_until_quiescent(world)
        asked = [(FIRST, one.get("at", at), dict(one)) for at, one in enumerate(program.first)]
        positions = positions_of(program.at_once)
        asked += [(AT_ONCE, positions[at], dict(program.at_once[at])) for at in order]
        select_variant(world.hosts[1], how)
        calls = []
        if how == BACK_TO_BACK:
            self._input("hurry", {"requests": [list(one) for one in asked]})
        else:
            for part, at, request in asked:
                before = world.loop.threads.calls[0]
                self._input("ask", {"part": part, "at": at, "request": request})
                calls.append(world.loop.threads.calls[0] - before)
        self.calls.setdefault(program_key(program), max(calls[len(program.first) :], default=0))
        self._input("read", {"requests": [dict(one) for one in program.then]})
        return sequential_outcome(world.hosts[0], program)

    def close(self) -> None:
        """Give the world back; the next run makes another."""
        if self._world is not None:
            self._world.close()
            self._world = None

    def _input(self, label: str, args: Any) -> None:
        made = External(Kind.INJECT, (CLIENTS[0],), label, args)
        self._world.step(self._world.offer((made,))[0])
        run_until_quiescent(self._world)
