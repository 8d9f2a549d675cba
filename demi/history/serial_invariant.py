"""The invariant `demi.Serial`."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import ClassVar

from demi.core.invariant import Detail, View
from demi.history.serial import (
    Scenario,
    ServiceRun,
)
from demi.history.serial_checker import SerialChecker

Told = Callable[[View], "tuple[Scenario, ServiceRun] | None"]
"""What was asked in a run so far, and what was answered; None before there is anything to judge."""


@dataclass(frozen=True, slots=True)
class Serial:
    """What requests at once are answered, and what is there then, is what some order of them gives.

    `check(demi.Serial())` is all that a target made with `demi.application` needs: the application itself
    says what is right.  judge, told: who makes the serial runs, and what was seen in a run.
    """

    judge: SerialChecker | None = None
    told: Told = lambda view: None
    name: str = "Serial"
    doc: str = (
        "some order of the same requests, one after the other, gives the same answers and state"
    )
    local: bool = False
    at_rest: ClassVar[bool] = True

    @property
    def of_application(self) -> bool:
        """Does it wait for an application that makes its serial runs?"""
        return self.judge is None

    def premise(self, view: View) -> bool:
        """See `demi.invariant.Conditional`."""
        return view.quiescent() and self.told(view) is not None

    def start(self) -> None:
        """It remembers nothing."""

    def check(self, view: View, memory: None) -> tuple[None, Detail | None]:
        view.ask_every_step()
        told = self.told(view) if view.quiescent() else None
        wrong = None if told is None or self.judge is None else self.judge.explain(*told)
        return None, None if wrong is None else Detail(
            (), wrong.text, wrong.key, rows=tuple(wrong.rows)
        )
