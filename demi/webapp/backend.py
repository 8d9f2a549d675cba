"""What the web test needs from a way of running an application.

Finding the routes, logging in, probing operations, ranking pairs and checking a run against the sequential
orders are written once, against `Backend`. Concurrent runs stay with each backend, because their events
differ: calls and statements in demi's process, and messages between processes.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Protocol

from demi.history.serial import HttpResult, Order, Scenario, ServiceRun
from demi.racing.faults import Effect
from demi.webapp.accesses import Access


@dataclass(frozen=True, slots=True)
class Observation:
    """A sequential run, and what the application did for the request that is under test."""

    run: ServiceRun
    accesses: tuple[Access, ...] = ()
    exception: str = ""
    """The exception that the request raised, with its file and line."""
    is_refused: bool = False
    """The request did something that demi does not allow in a run, such as starting a process."""
    effects: tuple[Effect, ...] = ()
    """Its commits, calls, mails and jobs, in their order."""

    @classmethod
    def of_unanswered(
        cls, scenario: Scenario, exception: str, is_refused: bool = False
    ) -> Observation:
        """Return the observation of a run that ended early."""
        results = tuple(
            HttpResult(request["operation"], 0) for request in (*scenario.first, *scenario.at_once)
        )
        count = len(scenario.first)
        return cls(ServiceRun(results[:count], results[count:], ()), (), exception, is_refused)

    @property
    def response(self) -> HttpResult:
        """The response to the request that is under test."""
        return self.run.at_once[0] or HttpResult("", 0)


class Backend(Protocol):
    """Runs requests sequentially. Every call begins with the application's initial state."""

    def serial(self, scenario: Scenario, order: Order, variant: int) -> ServiceRun:
        """Run a scenario with its concurrent requests in the given order; this is a `SerialRun`."""

    def observe(self, scenario: Scenario) -> Observation:
        """Run a scenario with at most one concurrent request, and say what the application did for it."""

    def get(self, path: str) -> HttpResult:
        """Send one GET request outside of any scenario."""

    def close(self) -> None:
        """Stop the application and its servers."""
