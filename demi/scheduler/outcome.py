"""Define how a run ends, and the observers that are notified of its steps."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum
from typing import Protocol

from demi.core.events import Event
from demi.core.invariant import Violation
from demi.core.world import Step


class ExitReason(Enum):
    """Why a run stopped."""

    VIOLATION = "violation"
    QUIESCENCE = "quiescence"  # nothing enabled and nothing further to offer
    TIME = "end of time"  # a timer would have fired after the last virtual second of the run
    STEPS = "step budget"
    STRATEGY = "strategy ended"  # a replay at its end, or a search with nothing left
    STOPPED = "stopped"  # Ctrl-C or a time budget


@dataclass(frozen=True, slots=True)
class Outcome:
    """How one run ended after `steps` steps."""

    reason: ExitReason
    steps: int
    violation: Violation | None = None


class Observer(Protocol):
    """Sees a run pass by: recorders, checkers, statistics."""

    def began(self, boot: Step) -> None:
        """The nodes were started."""

    def before(self, event: Event, enabled: Sequence[Event]) -> None:
        """`event` was chosen and is still pending."""

    def after(self, step: Step) -> None:
        """It happened."""


class Observers:
    """Several observers as one."""

    def __init__(self, *observers: Observer) -> None:
        self._observers = observers

    def began(self, boot: Step) -> None:
        for observer in self._observers:
            observer.began(boot)

    def before(self, event: Event, enabled: Sequence[Event]) -> None:
        for observer in self._observers:
            observer.before(event, enabled)

    def after(self, step: Step) -> None:
        for observer in self._observers:
            observer.after(step)
