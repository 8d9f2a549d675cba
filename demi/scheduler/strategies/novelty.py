"""Recognize the steps that do something new in their run, and end a run that only repeats itself."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from demi.core.events import Event, Kind
from demi.core.world import Step, World
from demi.scheduler.strategies.base import Strategy
from demi.scheduler.strategies.shape import kind_of
from demi.scheduler.strategies.wrappers import Wrapper


class Behaviours:
    """The behaviours that the nodes have shown in one run.

    A behaviour is what can be seen of a step without knowing the protocol: the node, the type of its
    event, the type of the first message that it sent, whether it sent several, and whether it set a
    timer. A node's first vote, refusal or election is therefore a new one, and its second is not.
    """

    def __init__(self, world: World) -> None:
        self._world = world
        self._seen: set[tuple[int, int, str, str, bool, bool]] = set()
        self._expected: Event | None = None
        self._label = ""

    def expect(self, event: Event) -> None:
        """Note the event that is to happen next, since a message has a label only while it is pending."""
        self._expected, self._label = event, kind_of(self._world, event)[3]

    def add(self, step: Step) -> bool:
        """Record the step that has just been executed, and return whether its behaviour is new.

        A step other than the expected one does not count as new.
        """
        if step.event != self._expected:
            return False
        self._expected = None
        world = self._world
        sent = step.sent
        known = len(self._seen)
        kind, node, _, _ = step.event
        answer = kind_of(world, sent[0])[3] if sent and sent[0] not in step.lost else ""
        self._seen.add((kind, node, self._label, answer, len(sent) > 1, bool(step.armed)))
        return len(self._seen) > known


class RepetitionLimiter(Wrapper):
    """Ends a run that timers keep going although no node has shown a new behaviour for a while.

    The run ends only in place of a timer, so a system without timers always comes to its own end.

    Attributes:
        has_ended_run: Whether the run was ended for this reason.
    """

    def __init__(
        self, inner: Strategy, patience: int, must_go_on: Callable[[], bool] = lambda: False
    ) -> None:
        """Wrap a strategy, and allow it `patience` steps in a row without a new behaviour.

        The run does not end while `must_go_on` returns True.
        """
        super().__init__(inner)
        self._patience = patience
        self._must_go_on = must_go_on
        self.has_ended_run = False

    def begin(self, world: World, seed: int, boot: Step) -> bool:
        """Start a run in which every behaviour is still new."""
        self._behaviours = Behaviours(world)
        self._repeated = 0
        self.has_ended_run = False
        return super().begin(world, seed, boot)

    def choose(self, enabled: Sequence[Event], last: Step | None) -> Event | None:
        """Return the inner strategy's choice, or None if that is a timer and the patience is used up."""
        self._repeated = 0 if last is None or self._behaviours.add(last) else self._repeated + 1
        event = self._inner.choose(enabled, last)
        if event is None:
            return None
        if self._repeated > self._patience and event[0] == Kind.TIMER and not self._must_go_on():
            self.has_ended_run = True
            return None
        self._behaviours.expect(event)
        return event
