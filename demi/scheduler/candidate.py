"""A run as a candidate: a list of requested events, which another run follows as far as it can.

A request says what an event was (its type, its content, what caused it) and not where it
stood, so any subsequence of a run is a request too, which `lenient.py` follows.  A trace has names and JSON,
not the fingerprints of the world that made it, so its content is compared in its JSON form; that is what
makes a trace of one release a question to the next.  Timers of equal threads or tasks are told apart by a
number (`serve.2`), which is another one after a thread less, so names are compared without it.

Not here: which subsequences to try (`demi/minimizer`).
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import Enum
from functools import lru_cache
from typing import Any

from demi.core.events import FIRST_EXTERNAL, Event, External, Kind, parse_id
from demi.core.world import Step, World
from demi.interpose.network.model import timer_slot
from demi.scheduler.record import Taken
from demi.trace.model import Trace

_NUMBER = re.compile(r"\.\d+(?=:|$)")
DELIVER, TIMER = int(Kind.DELIVER), int(Kind.TIMER)
NOWHERE = -1  # a node that the world does not have: its events are absent


class Match(Enum):
    """How a wanted delivery finds its message.

    CAUSE: what the same event sent, whatever it says now; SAME: that too, if it is still of its type.
    BEHIND: as SAME, else the oldest of its type; what stands before it in its channel is delivered first.
    """

    EXACT = "exact"
    CAUSE = "cause"
    SAME = "same"
    BEHIND = "behind"
    NEWEST = "newest"
    OLDEST = "oldest"

    @property
    def by_cause(self) -> bool:
        """Does it depend on who sent what?"""
        return self in (Match.CAUSE, Match.SAME, Match.BEHIND)


@dataclass(frozen=True, slots=True)
class RequestedEvent:
    """One event of a plan.

    name: its id in the run it came from.  choice: the event there, or the External.  label: message
    type or timer.  content: the message's fingerprint.  match: how far it may be from the content.
    place: its position in the run it came from, -1 if it came from none.  source: place of the event
    that sent the message or armed the timer, and which of the messages to this receiver, or of the timers
    of this name, it was there, from 0; () unknown.
    arming: for a timer of a trace, which one of its kind it was at its node, from 1; 0 unknown.
    """

    name: str
    choice: Taken
    label: str
    content: Any = None
    match: Match = Match.EXACT
    place: int = -1
    source: tuple[int, ...] = ()
    arming: int = 0

    @property
    def external(self) -> External | None:
        return self.choice if isinstance(self.choice, External) else None

    @property
    def is_timer(self) -> bool:
        """Does it ask for a timer to fire?"""
        return not isinstance(self.choice, External) and self.choice[0] == TIMER


Made = dict[Event, tuple[int, ...]]
"""For each pending event the position of its cause and its number there."""
Row = tuple[str, Taken, str, Any, tuple[int, ...]]


def sends(step: Step) -> Iterator[tuple[int, int, Event]]:
    """(receiver, which of the messages to it, from 0, event) for each message that a step sent."""
    counts: dict[int, int] = {}
    for event in step.sent:
        nth = counts.get(event[1], 0)
        counts[event[1]] = nth + 1
        yield event[1], nth, event


@lru_cache(maxsize=10_000)
def unnumbered(label: str) -> str:
    """The name of a timer without the number that tells equal threads apart."""
    return _NUMBER.sub("", label)


def wait_of(label: str) -> str:
    """How a timer waits: `timeout` for `Client.read.timeout.2`; "" where only its program says so.

    The function before it may have another name in the next release of a library.
    """
    return unnumbered(label).rpartition(".")[2] if "." in unnumbered(label) else ""


def _armings(trace: Trace) -> dict[str, int]:
    """For each timer of a trace which one of its kind it was at its node, from 1."""
    counts: dict[tuple[str, str], int] = {}
    found = {}
    for armed in (trace.header.boot.get("armed", ()), *(entry.armed for entry in trace.entries)):
        for timer in armed:
            name = parse_id(timer)
            kind = name.node, wait_of(name.label)
            found[timer] = counts[kind] = counts.get(kind, 0) + 1
    return found


def arms(world: World, step: Step) -> Iterator[tuple[str, int, Event]]:
    """(name, which of those of that name, from 0, event) for each timer that a step armed."""
    counts: dict[str, int] = {}
    for event in step.armed:
        name = unnumbered(world.label(event))
        nth = counts.get(name, 0)
        counts[name] = nth + 1
        yield name, nth, event


class CandidateRecorder:
    """An Observer that writes down a run as a plan.

    rows: per event its name, choice, label, content and source, as in `RequestedEvent`, which most runs never
    need to become; written: those that did.
    """

    def __init__(self, world: World) -> None:
        self._world = world
        self.rows: list[Row] = []
        self._made: Made = {}
        self.written: list[RequestedEvent] = []

    @property
    def plan(self) -> list[RequestedEvent]:
        """The run so far."""
        done = self.written
        for place in range(len(done), len(self.rows)):
            name, choice, label, content, source = self.rows[place]
            done.append(RequestedEvent(name, choice, label, content, Match.EXACT, place, source))
        return done

    @property
    def causes(self) -> list[int]:
        """For each event the position of the one during which it was sent or armed.

        -1 for externals and what existed at the start.
        """
        return [row[4][0] if row[4] else -1 for row in self.rows]

    def made(self) -> Made:
        """What is pending, for `resume`."""
        return dict(self._made)

    def resume(self, other: CandidateRecorder, done: int, made: Made) -> None:
        """Go on from another run's first events."""
        self.rows[:], self.written[:] = other.rows[:done], other.written[:done]
        self._made = dict(made)

    def began(self, boot: Step) -> None:
        self.rows.clear()
        self.written.clear()
        self._made.clear()
        self._note(-1, boot)

    def before(self, event: Event, enabled: Sequence[Event]) -> None:
        world = self._world
        if event[0] >= FIRST_EXTERNAL:
            external = world.external(event)
            self.rows.append((external.id, external, external.label, None, ()))
            return
        content = world.fingerprint(event) if event[0] == DELIVER else None
        self.rows.append(("", event, world.label(event), content, self._made.pop(event, ())))

    def after(self, step: Step) -> None:
        self._note(len(self.rows) - 1, step)

    def _note(self, here: int, step: Step) -> None:
        made = self._made
        if step.sent:
            for _, nth, event in sends(step):
                made[event] = here, nth
        if step.armed:
            for _, nth, event in arms(self._world, step):
                made[event] = here, nth


def trace_to_candidate(trace: Trace, names: Sequence[str]) -> list[RequestedEvent]:
    """The entries of a trace as a plan for a world with these node names."""
    index = {name: i for i, name in enumerate(names)}
    armings = _armings(trace)
    plan = []
    for entry in trace.entries:
        if entry.is_external:
            external = entry.external()
            plan.append(RequestedEvent(entry.id, external, external.label))
            continue
        name = entry.name
        node, peer = index.get(name.node, NOWHERE), index.get(name.peer, NOWHERE)
        if name.kind is Kind.TIMER:
            choice: Event = (int(Kind.TIMER), node, timer_slot(name.label), name.nth - 1)
        else:
            choice = (int(Kind.DELIVER), node, peer, 0)
        arming = armings.get(entry.id, 0)
        plan.append(RequestedEvent(entry.id, choice, name.label, entry.msg, arming=arming))
    return plan
