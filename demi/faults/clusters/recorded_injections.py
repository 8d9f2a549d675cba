"""Read the injections of a trace, with the events that have preceded each.

A trace names servers and steps, which any edit of the program changes. With the servers' roles and the
preceding events, its faults can be repeated on another release, with another leader or with other timers.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence
from typing import NamedTuple

from demi.core.clusters.effects import UNSTATED_EFFECTS, Effects
from demi.core.clusters.triggers import After, AtEvent
from demi.core.events import Kind
from demi.core.locations import WORKLOAD_CLIENT
from demi.core.log_lines import classify_line
from demi.core.service_lines import OTHER_WORKER
from demi.faults.clusters.leader_changes import StoredStep, external_of
from demi.faults.clusters.point_remarks import REMARK
from demi.faults.clusters.roles import Message, Roles
from demi.faults.clusters.run_recorder import Injection, RunRecorder, classify_message

RARE_COUNT = 4
"""A kind of log line that a run has at most so often marks a change of state."""
RARE_MESSAGE_SHARE = 0.01
"""So does a kind of message that has no greater share of a run's messages."""


class RecordedInjection(NamedTuple):
    """An injection of a trace.

    Attributes:
        trigger: If it has recorded none, the event for which it is guessed to wait.
        last_line: The rare log line that has preceded it, even if that is not its trigger.
    """

    injection: Injection
    trigger: AtEvent | None
    last_line: AtEvent | None


class _Line(NamedTuple):
    moment: After
    text: str


class _PrecedingEvents(NamedTuple):
    """What has preceded an injection: the lines since the one before, and the messages since a timer."""

    lines: list[_Line]
    messages: list[Message]


def read_injections(
    entries: Sequence[StoredStep],
    nodes: Sequence[str],
    fixed: Collection[str] = (),
    effects: Effects = UNSTATED_EFFECTS,
) -> dict[int, RecordedInjection]:
    """Return the injections that are not `fixed` by their steps, which count from 1."""
    servers = {*nodes} - {WORKLOAD_CLIENT}
    recorder = RunRecorder(servers, fixed, effects=effects)
    preceding: dict[int, _PrecedingEvents] = {}
    latest = _PrecedingEvents([], [])
    lines: list[_Line] = []
    messages: list[Message] = []
    for position, entry in enumerate(entries, 1):
        name = entry.name
        _follow(recorder, entry)
        if len(recorder.injections) > len(preceding):
            preceding[position] = latest
            latest = _PrecedingEvents([], [])
        elif name.kind == Kind.DELIVER:
            messages.append(Message(name.peer, name.node, name.label))
            latest.messages.append(messages[-1])
        elif name.kind == Kind.TIMER:
            latest.messages.clear()
        # What an injection's own step logs is over before the next one can wait for it.
        if entry.log and name.node in servers and not entry.is_external:
            logged = [_Line(recorder.moment, line) for line in entry.log]
            lines += logged
            latest.lines.extend(logged)
    finder = _TriggerFinder(lines, messages)
    pairs = zip(preceding.items(), recorder.injections, strict=True)
    return {position: finder.guess(injection, events) for (position, events), injection in pairs}


def read_roles(entries: Sequence[StoredStep], nodes: Sequence[str], effects: Effects) -> Roles:
    """Return the roles of the servers after some entries."""
    recorder = RunRecorder({*nodes} - {WORKLOAD_CLIENT}, (), effects=effects)
    for entry in entries:
        _follow(recorder, entry)
    return recorder.tracker.roles()


def _follow(recorder: RunRecorder, entry: StoredStep) -> None:
    name = entry.name
    if name.kind == Kind.DELIVER:
        recorder.begin_message(Message(name.peer, name.node, name.label))
    elif name.kind != Kind.TIMER:
        recorder.begin_injection(external_of(entry))
    if entry.log:
        recorder.tracker.shown.note_fields(name.node, entry.delta)
    now = entry.time
    recorder.end_step(name.node, entry.log, recorder.moment.seconds if now is None else now)


class _TriggerFinder:
    """Guesses the event that an injection waits for, by how rare each kind is in its run."""

    def __init__(self, lines: Sequence[_Line], messages: Sequence[Message]) -> None:
        self._lines = Counter(classify_line(line.text) for line in lines)
        self._messages = Counter(map(classify_message, messages))
        self._rare_messages = RARE_MESSAGE_SHARE * len(messages)

    def guess(self, injection: Injection, preceding: _PrecedingEvents) -> RecordedInjection:
        if (trigger := injection.external.cue) is not None:
            line = (
                trigger.after
                if isinstance(trigger.after, AtEvent) and not trigger.after.link
                else None
            )
            return RecordedInjection(injection, None, line)
        line = self._find_line(injection.moment, preceding.lines)
        exchange = [*map(classify_message, preceding.messages)]
        return RecordedInjection(injection, self._find(injection, exchange, line), line)

    def _find(
        self, injection: Injection, exchange: Sequence[Message], line: AtEvent | None
    ) -> AtEvent | None:
        was_calm = injection.roles is not None
        if was_calm:  # The cluster is in its routine, and only the place within that can matter.
            return _at_message(exchange, len(exchange) - 1) if exchange else None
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
