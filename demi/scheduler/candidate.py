"""Represent a run as a plan: a list of requested events that another run can follow.

A requested event is described by its type, content and cause rather than by its position, so any
subsequence of a run is also a valid plan. `lenient.py` follows plans, and the minimizer chooses
which subsequences to try.

A plan that is built from a trace compares message contents in their JSON form, which lets a trace
be replayed against another version of the program. Timers of identical threads or tasks are
distinguished by a number (`serve.2`) that shifts when a thread is removed, so timer names are
compared without it.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from enum import Enum
from typing import Any

from demi.core.events import FIRST_EXTERNAL, Event, External, Kind, parse_id, without_thread_number
from demi.core.log_lines import kind_of_line
from demi.core.world import Step, World
from demi.faults.clusters.actions import ActionTracker
from demi.interpose.network.model import timer_slot
from demi.scheduler.record import Taken
from demi.trace.locations import SourceFiles, locations_in
from demi.trace.model import Trace

DELIVER = int(Kind.DELIVER)
TIMER = int(Kind.TIMER)
NOWHERE = -1  # the index of a node that the world lacks; its events are absent


class Match(Enum):
    """How a requested delivery selects a message on its link.

    Attributes:
        EXACT: The oldest message with the same type and content.
        CAUSE: The message that the same event sent, whatever its type and content are now.
        SAME: Like CAUSE, but only if the message still has the same type.
        BEHIND: Like SAME, or else the oldest of that type. Messages ahead of it are delivered
            first.
        NEWEST: The newest message of the same type.
        OLDEST: The oldest message of the same type.
    """

    EXACT = "exact"
    CAUSE = "cause"
    SAME = "same"
    BEHIND = "behind"
    NEWEST = "newest"
    OLDEST = "oldest"

    @property
    def by_cause(self) -> bool:
        """Whether matching depends on which event sent the message."""
        return self in (Match.CAUSE, Match.SAME, Match.BEHIND)


@dataclass(frozen=True, slots=True)
class RequestedEvent:
    """One event that a lenient replay should try to execute, with the details needed to recognize it in a
    changed run.

    Attributes:
        name: Its id in the original run.
        choice: The internal event in that run, or the external event.
        label: The message type or timer name.
        content: The fingerprint of the message.
        match: How to select a message for it.
        place: Its position in the original run, or -1 if it has none.
        source: The position of the event that sent the message or set the timer, and its index
            among that event's messages to this receiver or timers with this name. Empty if unknown.
        arming: For a timer from a trace, its number (from 1) among the node's timers of that kind,
            or 0 if unknown.
    """

    name: str
    choice: Taken
    label: str
    content: object = None
    match: Match = Match.EXACT
    place: int = -1
    source: tuple[int, ...] = ()
    arming: int = 0

    @property
    def external(self) -> External | None:
        """The input or fault that is requested, or None for a delivery or a timer."""
        return self.choice if isinstance(self.choice, External) else None

    @property
    def is_timer(self) -> bool:
        """Whether the event is the expiry of a timer."""
        return not isinstance(self.choice, External) and self.choice[0] == TIMER


Made = dict[Event, tuple[int, ...]]
"""Maps each pending event to its `RequestedEvent.source`."""
Row = tuple[str, Taken, str, Any, tuple[int, ...]]


def sent_messages(step: Step) -> Iterator[tuple[int, int, Event]]:
    """Yield (receiver, index among the messages to it, event) for each message that a step sent."""
    counts: dict[int, int] = {}
    for event in step.sent:
        nth = counts.get(event[1], 0)
        counts[event[1]] = nth + 1
        yield event[1], nth, event


def wait_kind(label: str) -> str:
    """Return the kind of wait in a timer's name, such as `timeout` for `Client.read.timeout.2`.

    The function before it may be renamed in a later version of a library, but the kind stays. The
    result is empty for a timer that the program named itself.
    """
    return (
        without_thread_number(label).rpartition(".")[2]
        if "." in without_thread_number(label)
        else ""
    )


def _number_timers(trace: Trace) -> dict[str, int]:
    """Number the timers of a trace, from 1, separately for each node and kind of wait."""
    counts: dict[tuple[str, str], int] = {}
    found = {}
    for armed in (trace.header.boot.get("armed", ()), *(entry.armed for entry in trace.entries)):
        for timer in armed:
            name = parse_id(timer)
            kind = name.node, wait_kind(name.label)
            found[timer] = counts[kind] = counts.get(kind, 0) + 1
    return found


def armed_timers(world: World, step: Step) -> Iterator[tuple[str, int, Event]]:
    """Yield (name, index among those with that name, event) for each timer that a step set."""
    counts: dict[str, int] = {}
    for event in step.armed:
        name = without_thread_number(world.label(event))
        nth = counts.get(name, 0)
        counts[name] = nth + 1
        yield name, nth, event


class CandidateRecorder:
    """An observer that records a run as a plan: a list of `RequestedEvent` objects that can be edited and
    replayed leniently.

    Attributes:
        rows: The name, choice, label, content and source of each event. Most runs are discarded, so
            these tuples are only converted to `RequestedEvent` objects on demand.
        written: The rows that have been converted so far.
    """

    def __init__(self, world: World) -> None:
        self._world = world
        self.rows: list[Row] = []
        self._sources: Made = {}
        self.written: list[RequestedEvent] = []
        self._actions = ActionTracker()

    @property
    def failed_actions(self) -> frozenset[str]:
        """Each failed action with the type of its error, so that a timeout excuses no other failure."""
        failed = (run for run in self._actions.runs if run.has_failed)
        return frozenset(
            f"{run.name}: {kind_of_line(run.reason.partition(':')[0])}" for run in failed
        )

    @property
    def plan(self) -> list[RequestedEvent]:
        """The run so far, as a plan."""
        done = self.written
        for place in range(len(done), len(self.rows)):
            name, choice, label, content, source = self.rows[place]
            done.append(RequestedEvent(name, choice, label, content, Match.EXACT, place, source))
        return done

    @property
    def causes(self) -> list[int]:
        """For each event, the position of the event that sent or set it, or -1 if there is none."""
        return [row[4][0] if row[4] else -1 for row in self.rows]

    def pending_sources(self) -> Made:
        """Return a copy of the map from each pending message or timer to the event that created it, for a
        later `resume`.
        """
        return dict(self._sources)

    def resume(self, other: CandidateRecorder, done: int, made: Made) -> None:
        """Copy the first `done` events of another recorder, and continue from there. `made` is that
        recorder's `pending_sources()` at that point.
        """
        self.rows[:], self.written[:] = other.rows[:done], other.written[:done]
        self._sources = dict(made)

    def began(self, boot: Step) -> None:
        """Discard the previous run, and record the messages and timers of the start-up."""
        self._actions = ActionTracker()
        self.rows.clear()
        self.written.clear()
        self._sources.clear()
        self._record_sources(-1, boot)

    def before(self, event: Event, enabled: Sequence[Event]) -> None:
        """Record the chosen event with its label, its content and the event that created it."""
        world = self._world
        if event[0] >= FIRST_EXTERNAL:
            external = world.external(event)
            self.rows.append((external.id, external, external.label, None, ()))
            return
        content = world.fingerprint(event) if event[0] == DELIVER else None
        self.rows.append(("", event, world.label(event), content, self._sources.pop(event, ())))

    def after(self, step: Step) -> None:
        """Record this step as the source of the messages and timers that it created."""
        if step.event[0] == Kind.INJECT:
            self._actions.note_external(self._world.external(step.event))
        elif step.log:
            self._actions.note_lines(step.log)
        self._record_sources(len(self.rows) - 1, step)

    def _record_sources(self, position: int, step: Step) -> None:
        """Record the event at `position` as the source of the messages and timers that its step created."""
        made = self._sources
        if step.sent:
            for _, nth, event in sent_messages(step):
                made[event] = position, nth
        if step.armed:
            for _, nth, event in armed_timers(self._world, step):
                made[event] = position, nth


def _at_moved_line(external: External, trace: Trace) -> External:
    """Return a hold at the line to which its statement has moved, and any other event as it is.

    A hold that missed its statement would let a replay pass although the code is as wrong as before.
    """
    args = external.args
    if not (isinstance(args, dict) and {"file", "line"} <= args.keys()):
        return external
    for entry in trace.entries:
        for location in locations_in(entry.extra):
            for frame in location.frames[:1]:
                if frame.line == args["line"] and f"/{frame.file}".endswith(f"/{args['file']}"):
                    return replace(external, args={**args, "line": SourceFiles().find_line(frame)})
    return external


def trace_to_candidate(trace: Trace, names: Sequence[str]) -> list[RequestedEvent]:
    """Convert a trace into a plan for a world with these node names."""
    index = {name: i for i, name in enumerate(names)}
    armings = _number_timers(trace)
    plan = []
    for entry in trace.entries:
        if entry.is_external:
            external = _at_moved_line(entry.external(), trace)
            plan.append(RequestedEvent(entry.id, external, external.label))
            continue
        name = entry.name
        node = index.get(name.node, NOWHERE)
        peer = index.get(name.peer, NOWHERE)
        if name.kind is Kind.TIMER:
            choice: Event = (int(Kind.TIMER), node, timer_slot(name.label), name.nth - 1)
        else:
            choice = (int(Kind.DELIVER), node, peer, 0)
        arming = armings.get(entry.id, 0)
        plan.append(RequestedEvent(entry.id, choice, name.label, entry.msg, arming=arming))
    return plan
