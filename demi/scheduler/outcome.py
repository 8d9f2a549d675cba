"""Define how a run ends, and the observers that are notified of its steps."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum
from typing import TYPE_CHECKING, Protocol

from demi.core.events import Event
from demi.core.invariant import Violation
from demi.core.world import Step

if TYPE_CHECKING:
    from demi.core.exercise import Exercise


class ExitReason(Enum):
    """Why a run stopped."""

    VIOLATION = "violation"
    QUIESCENCE = "quiescence"  # no event is enabled and no input is left
    TIME = "end of time"  # a timer would have fired after the last virtual second of the run
    STEPS = "step budget"
    REPETITION = "repetition"  # timers kept the run going, but no node did anything new
    STRATEGY = "strategy ended"  # a replay or a search has no more events to choose
    STOPPED = "stopped"  # Ctrl-C or a time budget


@dataclass(frozen=True, slots=True)
class Outcome:
    """How one run ended after `steps` steps."""

    reason: ExitReason
    steps: int
    violation: Violation | None = None
    stopped_checks: tuple[tuple[str, str], ...] = ()
    """In a search: the invariants that gave up during the run, each with its reason."""
    record: Exercise | None = None
    """In a search: what only the run's strategy knows of what it has exercised."""
    checks: Mapping[str, str] = field(default_factory=dict)
    """In a search: the settings of `CHECK_SETTINGS` with which a replay ends in `violation`."""
    costly_wait: str = ""
    """What a wait has cost, if the run was given up for that reason."""
    unreached_limit: str = ""
    """Why an open obligation was not followed to the limit that its target states, if so."""
    others: tuple[Outcome, ...] = ()
    """In a search that has gone on after a violation: the later ones, each as if it had ended the run."""


class Observer(Protocol):
    """Receives the steps of a run. Recorders, checkers and statistics implement this."""

    def began(self, boot: Step) -> None:
        """Receive the effects of the start-up, after the nodes have started."""

    def before(self, event: Event, enabled: Sequence[Event]) -> None:
        """Receive the chosen event and the enabled ones, before the event is executed."""

    def after(self, step: Step) -> None:
        """Receive the effects of an event that has just been executed."""


class Observers:
    """Forwards each notification to several observers."""

    def __init__(self, *observers: Observer) -> None:
        self._observers = observers

    def began(self, boot: Step) -> None:
        """Tell each observer that the nodes have started."""
        for observer in self._observers:
            observer.began(boot)

    def before(self, event: Event, enabled: Sequence[Event]) -> None:
        """Tell each observer which event is about to be executed."""
        for observer in self._observers:
            observer.before(event, enabled)

    def after(self, step: Step) -> None:
        """Pass the effects of a finished step to each observer."""
        for observer in self._observers:
            observer.after(step)


def combine_observers(observer: Observer | None, other: Observer | None) -> Observer | None:
    """Combine two optional observers into one."""
    if observer is None or other is None:
        return observer or other
    return Observers(observer, other)
