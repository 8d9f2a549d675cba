"""Find out who has led in the course of a trace."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple, Protocol

from demi.core.clusters.effects import UNSTATED_EFFECTS, Effects
from demi.core.events import EventName, External, Kind
from demi.core.locations import WORKLOAD_CLIENT
from demi.faults.clusters.roles import Leader, Message, RoleTracker
from demi.faults.recognize import StoredEvent, kind_of, kind_of_entry


class StoredStep(StoredEvent, Protocol):
    """An entry of a trace, as far as the roles of the servers depend on it."""

    @property
    def id(self) -> str: ...

    @property
    def name(self) -> EventName: ...

    @property
    def log(self) -> Sequence[str]: ...

    @property
    def time(self) -> float | None: ...


class LeaderChange(NamedTuple):
    """A step at which the leader, or the server that clients use, changes or becomes unknown."""

    position: int
    seconds: float
    leader: Leader | None
    used: str = ""
    """The server that clients use, if they find one by themselves."""


def find_leaders(
    entries: Sequence[StoredStep], nodes: Sequence[str], effects: Effects = UNSTATED_EFFECTS
) -> list[LeaderChange]:
    """Return who has led in the course of a trace."""
    tracker = RoleTracker({*nodes} - {WORKLOAD_CLIENT}, effects)
    leader = None
    used = ""
    now = 0.0
    changes = []
    # A viewer waits for this, and most ids differ only in their number.
    parsed: dict[str, tuple[EventName, Message | None]] = {}
    for position, entry in enumerate(entries):
        stem = entry.id.rpartition("#")[0]
        if stem not in parsed:
            name = entry.name
            is_delivery = name.kind == Kind.DELIVER
            parsed[stem] = name, Message(name.peer, name.node, name.label) if is_delivery else None
        name, message = parsed[stem]
        if message:
            tracker.note_message(message, now)
        elif name.kind != Kind.TIMER:
            tracker.note_external(external_of(entry), now)
        now = entry.time or now
        if entry.log:
            tracker.note_output(name.node, entry.log, now)
        if tracker.elected != leader or tracker.used != used:
            leader = tracker.elected
            used = tracker.used
            changes.append(LeaderChange(position, now, leader, used))
    return changes


def external_of(entry: StoredStep) -> External:
    external = entry.external()
    is_input = kind_of_entry(entry) is None and kind_of(external) is not None
    return replace(external, is_input=True) if is_input else external
