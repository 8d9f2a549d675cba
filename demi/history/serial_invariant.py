"""The invariant `demi.Serial`."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import ClassVar, Protocol

from demi.core.invariant import Detail, View
from demi.history.serial import Order, Scenario, SerialRun, ServiceRun

Observation = Callable[[View], "tuple[Scenario, ServiceRun] | None"]
"""Returns the requests of a run and their outcome, or None while there is nothing to check."""


class RunChecker(Protocol):
    """Compares concurrent runs with sequential ones."""

    run: SerialRun | None

    def verdict(self, scenario: Scenario, seen: ServiceRun) -> Detail | None:
        """Check a concurrent run, and return the `Detail` of a violation, or None if the run is correct."""

    def serial(self, scenario: Scenario, order: Order, variant: int) -> ServiceRun:
        """Return the sequential run of a scenario in a given order, running it only on first use."""


@dataclass(frozen=True, slots=True)
class Serial:
    """Concurrent requests must give the responses and the state of some sequential order.

    `check(demi.Serial())` is all that a target made with `demi.application` needs, because the
    application is its own specification. The target then fills in `judge`, which makes and compares the
    sequential runs, and `told`, which observes the concurrent run.
    """

    judge: RunChecker | None = None
    told: Observation = lambda view: None
    name: str = "Serial"
    doc: str = (
        "some order of the same requests, one after the other, gives the same answers and state"
    )
    local: bool = False
    at_rest: ClassVar[bool] = True

    @property
    def of_application(self) -> bool:
        """Whether this invariant still needs an application to make its sequential runs."""
        return self.judge is None

    def premise(self, view: View) -> bool:
        """Return whether the run has ended, so that there is something to check."""
        return view.quiescent() and self.told(view) is not None

    def start(self) -> None:
        """Return the initial memory; this invariant needs none."""

    def check(self, view: View, memory: None) -> tuple[None, Detail | None]:
        """Check the run once the system is quiescent."""
        view.ask_every_step()
        observed = self.told(view) if view.quiescent() else None
        if observed is None or self.judge is None:
            return None, None
        return None, self.judge.verdict(*observed)
