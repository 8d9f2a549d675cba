"""Make the fault plan of a run, from its steps as they happen or from the entries of its trace."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from math import inf
from typing import NamedTuple, Protocol

from demi.core.clusters.cues import After, AtEvent
from demi.core.clusters.effects import UNSTATED_EFFECTS, Effects
from demi.core.events import FILL, REST, EventName, External, Kind
from demi.core.invariant import Fault
from demi.core.locations import WORKLOAD_CLIENT
from demi.core.log_lines import classify_line, kind_of_line
from demi.core.service_lines import OTHER_WORKER
from demi.faults.arguments import duration_of
from demi.faults.clusters.plan import Episode, FaultPlan, Injection
from demi.faults.clusters.point_remarks import REMARK
from demi.faults.clusters.roles import Leader, Message, RoleTracker
from demi.faults.in_force import faults_after
from demi.faults.recognize import StoredEvent, is_disturbance, kind_of, kind_of_entry

EPISODE_GAP_SECONDS = 0.8
"""The least time without inputs or faults that separates two episodes."""
RARE_COUNT = 4
"""A kind of log line that a run has at most so often marks a change of state."""
RARE_MESSAGE_SHARE = 0.01
"""So does a kind of message that has no greater share of a run's messages."""


class _Line(NamedTuple):
    moment: After
    text: str


class _PrecedingEvents(NamedTuple):
    """What has preceded an injection: the lines since the one before, and the messages since a timer."""

    lines: Sequence[_Line]
    messages: Sequence[Message]


def classify_message(message: Message) -> Message:
    return Message(message.sender, message.receiver, kind_of_line(message.label))


def awaits_repair(faults: Iterable[Fault]) -> bool:
    """Return whether any of the faults in force lasts until it is repaired."""
    return any(fault.until == inf and not fault.is_final for fault in faults)


class PlanRecorder:
    """Is told of each step of a run, first by one of the `begin` methods and then by `end_step`.

    Attributes:
        moment: The present.
        busy_until: The time of the last injection, or at which its effect ends by itself.
        episode_count: How many episodes have begun.
    """

    def __init__(
        self,
        servers: Collection[str],
        fixed: Collection[str],
        now: float = 0.0,
        effects: Effects = UNSTATED_EFFECTS,
    ) -> None:
        """`fixed` has the ids of the events that the target prescribes, which belong to no plan."""
        self.tracker = RoleTracker(servers, effects)
        self.moment = After(now)
        self.busy_until = now
        self._servers = servers
        self._fixed = fixed
        self._episodes: list[Episode] = []
        self._faults: tuple[Fault, ...] = ()
        self._is_between_episodes = True
        self._preceding: list[_PrecedingEvents] = []
        self._lines: list[_Line] = []
        self._exchange: list[Message] = []
        self._messages: list[Message] = []
        self._is_injecting = False
        self._is_filling = False

    @property
    def episode_count(self) -> int:
        return len(self._episodes)

    def begin_timer(self) -> None:
        self._exchange = []

    def begin_message(self, message: Message) -> None:
        self._exchange.append(message)
        self._messages.append(message)
        self.tracker.note_message(message, self.moment.seconds)

    def begin_injection(self, external: External) -> None:
        now = self.moment.seconds
        self._is_injecting = True
        self._is_filling = external.label == FILL and external.id not in self._fixed
        self.busy_until = max(self.busy_until, now + (duration_of(external) or 0))
        if external.id not in self._fixed and external.label != REST:
            self._add(Injection(external, self.moment, self.tracker.leader_name))
        if is_disturbance(external):
            self._faults = faults_after(self._faults, external, now)
        self.tracker.note_external(external, now)

    def end_step(
        self, node: str, lines: Sequence[str], now: float, is_healthy: bool = True
    ) -> None:
        """Note what a step has logged. While the cluster is unhealthy, its episode continues."""
        if self._is_filling:
            self._end_fill(now)
        self.moment = After(now, self.moment.events + 1 if now == self.moment.seconds else 0)
        if lines:
            self.tracker.note_output(node, lines, now)
            # What an injection's own step logs is over before the next one can wait for it.
            if node in self._servers and not self._is_injecting:
                self._lines += [_Line(self.moment, line) for line in lines]
        self._is_injecting = False
        if (
            is_healthy
            and not self._is_between_episodes
            and now > self.busy_until + EPISODE_GAP_SECONDS
        ):
            self._is_between_episodes = not awaits_repair(self._faults)

    def _end_fill(self, now: float) -> None:
        self._is_filling = False
        self.busy_until = max(self.busy_until, now)
        last = self._episodes[-1]
        *earlier, fill = last.injections
        injections = *earlier, replace(fill, lasted=now - fill.seconds)
        self._episodes[-1] = replace(last, injections=injections, end=self.busy_until)

    def _add(self, injection: Injection) -> None:
        if self._is_between_episodes:
            start = injection.seconds
            self._episodes.append(Episode((), start, start, self.tracker.roles()))
        self._is_between_episodes = False
        last = self._episodes[-1]
        injections = *last.injections, injection
        self._episodes[-1] = replace(last, injections=injections, end=self.busy_until)
        self._preceding.append(_PrecedingEvents(self._lines, self._exchange))
        self._lines = []
        self._exchange = []

    def plan(self) -> FaultPlan:
        """Return the plan of the run so far."""
        logged = [
            *(line for preceding in self._preceding for line in preceding.lines),
            *self._lines,
        ]
        triggers = _TriggerFinder(logged, self._messages)
        remaining = iter(self._preceding)
        episodes = []
        for episode in self._episodes:
            injections = tuple(
                triggers.annotate(one, next(remaining), is_first=position == 0)
                for position, one in enumerate(episode.injections)
            )
            episodes.append(replace(episode, injections=injections))
        return FaultPlan(tuple(episodes), self.moment.seconds)


class _TriggerFinder:
    """Guesses the event that an injection without a cue waits for, by how rare each kind is in its run."""

    def __init__(self, lines: Sequence[_Line], messages: Sequence[Message]) -> None:
        self._lines = Counter(classify_line(line.text) for line in lines)
        self._messages = Counter(map(classify_message, messages))
        self._rare_messages = RARE_MESSAGE_SHARE * len(messages)

    def annotate(
        self, injection: Injection, preceding: _PrecedingEvents, *, is_first: bool
    ) -> Injection:
        if (cue := injection.cue) is not None:
            if isinstance(cue.after, AtEvent) and not cue.after.link:
                return replace(injection, last_line=cue.after)
            return injection
        trigger = self._find(injection, preceding, is_first=is_first)
        line = self._find_line(injection.moment, preceding.lines)
        return replace(injection, trigger=trigger, last_line=line)

    def _find(
        self, injection: Injection, preceding: _PrecedingEvents, *, is_first: bool
    ) -> AtEvent | None:
        exchange = [*map(classify_message, preceding.messages)]
        if is_first:  # The cluster is in its routine, and only the place within that can matter.
            return _at_message(exchange, len(exchange) - 1) if exchange else None
        line = self._find_line(injection.moment, preceding.lines)
        if line is not None and not line.delay.seconds:
            return line
        nodes = {*injection.external.nodes}
        rare = [
            position
            for position, message in enumerate(exchange)
            if nodes <= {message.sender, message.receiver}
            and self._messages[message] <= min(RARE_COUNT, self._rare_messages)
        ]
        return _at_message(exchange, rare[0]) if rare else line

    def _find_line(self, moment: After, lines: Sequence[_Line]) -> AtEvent | None:
        """Return the last kind of line that is new since the injection before, and rare in the run."""
        firsts: dict[str, After] = {}
        for line in lines:
            if not line.text.startswith((OTHER_WORKER, REMARK)):  # These are demi's own.
                firsts.setdefault(classify_line(line.text), line.moment)
        for kind, logged in reversed(firsts.items()):
            if self._lines[kind] <= RARE_COUNT and any(map(str.isalpha, kind)):
                seconds = moment.seconds - logged.seconds
                delay = After(seconds) if seconds else After(0.0, moment.events - logged.events)
                return AtEvent(kind, (), delay)
        return None


def _at_message(exchange: Sequence[Message], position: int) -> AtEvent:
    sender, receiver, kind = exchange[position]
    return AtEvent(kind, (sender, receiver), After(0.0, len(exchange) - position - 1))


# ---- traces


class StoredStep(StoredEvent, Protocol):
    """What a plan needs of an entry of a trace."""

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


def read_plan(
    entries: Sequence[StoredStep],
    nodes: Sequence[str],
    fixed: Collection[str] = (),
    times: Sequence[float] = (),
    substitutes: Mapping[str, External] | None = None,
    effects: Effects = UNSTATED_EFFECTS,
) -> FaultPlan:
    """Return the plan of a trace. `times` has the end of each step, if the entries do not.

    `substitutes` take the place of the inputs with their ids.
    """
    recorder = PlanRecorder({*nodes} - {WORKLOAD_CLIENT}, fixed, effects=effects)
    for position, entry in enumerate(entries):
        name = entry.name
        if name.kind == Kind.DELIVER:
            recorder.begin_message(Message(name.peer, name.node, name.label))
        elif name.kind == Kind.TIMER:
            recorder.begin_timer()
        else:
            recorder.begin_injection((substitutes or {}).get(entry.id) or _external_of(entry))
        if entry.log:
            recorder.tracker.shown.note_fields(name.node, entry.delta)
        now = times[position] if times else entry.time
        recorder.end_step(name.node, entry.log, recorder.moment.seconds if now is None else now)
    return recorder.plan()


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
            tracker.note_external(_external_of(entry), now)
        now = entry.time or now
        if entry.log:
            tracker.note_output(name.node, entry.log, now)
        if tracker.elected != leader or tracker.used != used:
            leader = tracker.elected
            used = tracker.used
            changes.append(LeaderChange(position, now, leader, used))
    return changes


def _external_of(entry: StoredStep) -> External:
    external = entry.external()
    is_input = kind_of_entry(entry) is None and kind_of(external) is not None
    return replace(external, is_input=True) if is_input else external
