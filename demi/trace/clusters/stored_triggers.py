"""Convert a trigger to the form in which a trace stores it, and back."""

from __future__ import annotations

import msgspec

from demi.core.clusters.triggers import (
    After,
    AtElection,
    AtEvent,
    AtStep,
    AwaitedEvent,
    StepKind,
    Trigger,
)


class _StoredTrigger(msgspec.Struct, omit_defaults=True):
    """A trigger as a trace has it. Exactly one of `line`, `message`, `election` and `kind` is set."""

    step: int
    line: str = ""
    message: str | None = None
    election: bool = False
    kind: StepKind | None = None
    nth: int = 1
    actor: str = ""
    source: str = ""
    pause: float = 0.0
    waited: float = 0.0
    delay: tuple[float, int] = (0.0, 0)
    earlier: list[object] = []


MAX_SECONDS = 1e9
MAX_COUNT = 1_000_000
"""A stored trigger with a greater number is damaged, and would make a run wait for ever."""


def trigger_to_json(trigger: Trigger) -> object:
    after = trigger.after
    stored = _StoredTrigger(trigger.step, actor=trigger.actor, source=trigger.source)
    stored.pause = round(trigger.pause, 6)
    stored.waited = round(trigger.waited, 6)
    stored.earlier = [*map(trigger_to_json, trigger.earlier)]
    if any(after.delay):
        stored.delay = round(after.delay.seconds, 6), after.delay.events
    if isinstance(after, AtStep):
        stored.kind = after.kind
        stored.nth = after.nth
    elif isinstance(after, AtElection):
        stored.election = True
    elif after.link:
        stored.message = after.kind
    else:
        stored.line = after.kind
    return msgspec.json.decode(msgspec.json.encode(stored))


def trigger_from_json(data: object) -> Trigger | None:
    """Return a stored trigger, or None for one that this release cannot use. Its trigger is then guessed."""
    try:
        stored = msgspec.convert(data, _StoredTrigger)
    except msgspec.ValidationError, UnicodeError:
        return None
    delay = After(*stored.delay)
    has_times = all(0 <= one < MAX_SECONDS for one in (stored.pause, stored.waited, delay.seconds))
    if not (has_times and 0 < stored.nth < MAX_COUNT and 0 <= delay.events < MAX_COUNT):
        return None
    after: AwaitedEvent
    if stored.kind is not None:
        after = AtStep(stored.kind, stored.nth, delay)
    elif stored.election:
        after = AtElection(delay)
    elif stored.message is not None:
        after = AtEvent(stored.message, (stored.source, stored.actor), delay)
    elif stored.line:
        after = AtEvent(stored.line, (), delay)
    else:
        return None
    flat = (one for one in stored.earlier if isinstance(one, dict) and "earlier" not in one)
    earlier = tuple(filter(None, map(trigger_from_json, flat)))
    return Trigger(
        after, stored.step, stored.actor, stored.source, stored.pause, stored.waited, earlier
    )
