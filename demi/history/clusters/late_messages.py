"""Find the messages of a run that younger ones have overtaken, although no fault held them up.

The default schedule delivers the oldest message first. So these are where a run departs from that order,
whether a burst, a shuffled backlog, a scenario or a search over orders is the reason.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass

from demi.core.events import Kind, parse_id
from demi.core.invariant import Fault
from demi.core.log_lines import kind_of_line
from demi.faults.clusters.roles import Message
from demi.faults.in_force import faults_after
from demi.trace.model import Trace


@dataclass(slots=True)
class LateMessage:
    """Steps count from 1, and are 0 where there is none.

    Attributes:
        id: That of its delivery.
        overtaken_step: The first step that has delivered a younger message.
        overtakers: How many younger messages have arrived before it.
    """

    id: str
    sent_step: int
    overtaken_step: int = 0
    arrival_step: int = 0
    overtakers: int = 0

    @property
    def kind(self) -> Message:
        """What it has in common with its like in another run."""
        name = parse_id(self.id)
        return Message(name.peer, name.node, kind_of_line(name.label))


def find_late_messages(trace: Trace, start: int, end: int) -> list[LateMessage]:
    """Return those that are overtaken after the step `start` and up to `end`, the most overtaken first."""
    flight = _MessagesInFlight()
    faults: tuple[Fault, ...] = ()
    now = 0.0
    for step, entry in enumerate(trace.entries, 1):
        now = entry.time or now
        if entry.is_external:
            faults = faults_after(faults, entry.external(), now)
        faults = tuple(fault for fault in faults if fault.until > now)
        if entry.name.kind == Kind.DELIVER:
            if start < step <= end:
                flight.note_overtaking(entry.id, step, faults)
            flight.note_arrival(entry.id, step)
        for sent in entry.out:
            flight.add(sent, step)
        for lost in entry.lost:
            flight.note_arrival(lost, 0)
    return sorted(flight.late, key=lambda one: -one.overtakers)


class _MessagesInFlight:
    def __init__(self) -> None:
        self.late: list[LateMessage] = []
        self._links = defaultdict[tuple[str, str], dict[str, LateMessage]](dict)
        self._numbers: dict[str, int] = {}
        """The order in which all messages were sent."""

    def _find_link(self, message: str) -> dict[str, LateMessage]:
        name = parse_id(message)
        return self._links[name.peer, name.node]

    def add(self, message: str, step: int) -> None:
        self._numbers[message] = len(self._numbers)
        self._find_link(message)[message] = LateMessage(message, step)

    def note_arrival(self, message: str, step: int) -> None:
        if (arrived := self._find_link(message).pop(message, None)) is not None:
            arrived.arrival_step = step

    def note_overtaking(self, younger: str, step: int, faults: Sequence[Fault]) -> None:
        number = self._numbers.get(younger, 0)  # Those of the start have no step.
        for link, messages in self._links.items():
            if not messages or any(_can_hold_up(fault, *link) for fault in faults):
                continue
            for message in messages.values():
                if self._numbers[message.id] >= number:
                    break
                message.overtakers += 1
                if not message.overtaken_step:
                    message.overtaken_step = step
                    self.late.append(message)


def _can_hold_up(fault: Fault, sender: str, receiver: str) -> bool:
    return receiver in fault.nodes and {*fault.nodes} <= {sender, receiver}
