"""Make the sequential runs of a large in-process application in forks of one started copy."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from demi.history.serial import Order, Scenario, ServiceRun, program_key
from demi.interpose.random_stream import Stream, stream_seed
from demi.webapp.backend import Observation
from demi.webapp.inprocess.backend import InProcessBackend
from demi.webapp.inprocess.forks import Template
from demi.webapp.slow_start import reporting_start

CACHED_RUNS_MAX = 64
_Question = tuple[Scenario, tuple[int, ...], int]


class ForkedBackend(InProcessBackend):
    """A backend that makes each run in a fork of an already started application, the template.

    It uses the world of the search as its template if it can, which saves an import.
    """

    def __init__(self, make: Callable[[Callable[[], float]], Any], place: str) -> None:
        super().__init__(make)
        self._place = place
        self._unused: tuple[Any, Any, int] | None = None
        self._template: Template | None = None
        self._cache: dict[tuple[str, tuple[int, ...], int], tuple[ServiceRun, Any]] = {}

    def offer_world(self, world: Any) -> None:
        """Remember a newly built world, so that the application can be started in it for forking if it is
        still unused then.
        """
        self._unused = world, world.loop, world.loop.steps

    def template(self) -> Template:
        """Return a template, and start the application if there is none."""
        if self._template is None or not (self._template.parent or self._template.is_intact):
            world, loop, steps = self._unused or (None, None, 0)
            self._unused = None
            if world is None or world.loop is not loop or loop.steps != steps:
                super().close()
                world = self._world = self._make(lambda: 0.0)
            with reporting_start():
                self._template = Template(world, self._place)
        return self._template

    def adopt_template(self, world: Any) -> bool:
        """In a new worker process, claim the parent's started application in `world` for forking. Return
        False if it is missing, has changed or belongs to another worker.
        """
        template = self._template
        if (
            template is not None
            and template.world is world
            and template.is_intact
            and template.claim()
        ):
            return True
        self._template = self._unused = None
        return False

    def serial(self, scenario: Scenario, order: Order, variant: int) -> ServiceRun:
        """Run a scenario's requests sequentially in this order, and record their calls."""
        template = self.template()
        ask = self._answer if template.parent is None else template.ask_parent
        run, self.calls[program_key(scenario)] = ask((scenario, order, variant))
        result: ServiceRun = run
        return result

    def observe(self, scenario: Scenario) -> Observation:
        """Observe a scenario in a fork of the started application."""
        return self.template().call(partial(super().observe, scenario))

    def run_concurrently[Result](self, function: Callable[[], Result]) -> Result:
        """Call a function in a fork, from which it can request sequential runs."""
        return self.template().call(function, self._answer)

    def _answer(self, question: _Question) -> tuple[ServiceRun, Any]:
        """Make a sequential run. It is cached here, because a fork's own cache ends with the fork."""
        scenario, order, variant = question
        key = program_key(scenario), order, variant
        if key not in self._cache:
            if len(self._cache) >= CACHED_RUNS_MAX:
                del self._cache[next(iter(self._cache))]
            self._cache[key] = self.template().call(
                lambda: (self._run(*question), self.calls[key[0]])
            )
        return self._cache[key]

    def _begin(self, seed: int) -> Any:
        """Return this fork's started world. Unless `seed` is 0, reseed its hosts and shift their clocks
        first.
        """
        world = self.template().world
        for host in world.hosts if seed else ():
            if host is not None:
                host.skew, host.random = self._later, Stream(stream_seed(seed, host.name))
        return world

    def close(self) -> None:
        """Drop the template and close the backend."""
        self._template = self._unused = None
        super().close()
