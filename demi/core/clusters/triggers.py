"""Define the trigger: the event for which an injection has waited, and the servers that had a role in it.

A trigger is recorded when its injection happens. It does not affect that run, and lets another run inject
at the same point of the protocol, although the times and the servers differ.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum
from typing import NamedTuple

PATIENCE_FACTOR = 3.0
LEAST_PATIENCE_SECONDS = 1.0
"""A trigger is awaited for so many times as long as in its run, and for so much longer. Both are guesses."""


class After(NamedTuple):
    """A moment of a run: its virtual time, and the number of events since the clock last advanced."""

    seconds: float
    events: int = 0


class StepKind(StrEnum):
    """What a server does in a step. The values are stored in traces, and follow a server's name."""

    CAMPAIGNS = "campaigns"
    VOTES = "votes"
    TAKES_OVER = "takes over"
    PROPOSES = "proposes"
    ACKNOWLEDGES = "acknowledges"
    CONFIRMS = "confirms"
    HEARTBEAT = "sends a heartbeat"


class AtEvent(NamedTuple):
    """The trigger of an injection that follows a log line or a message.

    Attributes:
        kind: The text of the line or the label of the message, without the words that have digits.
        link: The sender and the receiver of the message. A line has none, and may come from any server.
        delay: The time from the event to the injection.
    """

    kind: str
    link: tuple[str, ...] = ()
    delay: After = After(0.0)

    def __str__(self) -> str:
        return f"the {'message' if self.link else 'log line'} {' '.join(self.kind.split())[:60]!r}"


class AtElection(NamedTuple):
    """The trigger of an injection that follows the election of another leader."""

    delay: After = After(0.0)

    def __str__(self) -> str:
        return "an election"


class AtStep(NamedTuple):
    """The trigger of an injection that follows the `nth` step of a kind since its wait began."""

    kind: StepKind
    nth: int = 1
    delay: After = After(0.0)

    def __str__(self) -> str:
        return f"the step in which a server {self.kind}"


AwaitedEvent = AtEvent | AtElection | AtStep


class Trigger(NamedTuple):
    """Why an injection has come when it has.

    Attributes:
        after: The event for which it has waited.
        step: The number of that event in its run. Injections that came together have the same one.
        actor: The server that has logged the line, received the message, won the election or taken the step.
        source: The server whose message has caused that, or "".
        pause: The seconds from the injection before it to the beginning of the wait.
        waited: The seconds from then to the event.
        earlier: The events that were awaited before it in that time, each with the delay until the next wait.
    """

    after: AwaitedEvent
    step: int
    actor: str = ""
    source: str = ""
    pause: float = 0.0
    waited: float = 0.0
    earlier: tuple[Trigger, ...] = ()

    @property
    def patience(self) -> float:
        """For how many seconds another run waits for the event."""
        return PATIENCE_FACTOR * self.waited + LEAST_PATIENCE_SECONDS

    def renamed(self, names: Mapping[str, str]) -> Trigger:
        after = self.after
        if isinstance(after, AtEvent):
            after = after._replace(link=tuple(names.get(node, node) for node in after.link))
        actor, source = (names.get(node, node) for node in (self.actor, self.source))
        earlier = tuple(one.renamed(names) for one in self.earlier)
        return self._replace(after=after, actor=actor, source=source, earlier=earlier)
