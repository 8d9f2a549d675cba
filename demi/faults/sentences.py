"""Put the faults of a trace into words."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from demi.core.events import External
from demi.core.world import SECONDS, TURNS
from demi.faults import kinds
from demi.faults.arguments import action_of, arguments_of, effect_of, takes_input_in_same_turn
from demi.faults.clusters.points import parse_point
from demi.faults.kinds import FaultKind
from demi.faults.recognize import StoredEvent, kind_of_entry

HOLD = "hold"
"""The label of the event that arms a hold in `demi test`. In a target, that is an `interrupt` with the same
arguments.
"""


def describe(kind: FaultKind, external: External) -> str:
    """Say in a sentence what an event of a kind does, or return "" if its id says it as well."""
    given = arguments_of(external)
    seconds = given.get(SECONDS)
    node, peer = (*external.nodes, "", "")[:2]
    if kind is kinds.CONNECTION_FAULT and (effect := effect_of(external)) is not None:
        duration = f"{seconds:g}" if isinstance(seconds, int | float) else 0
        return effect.describe(str(given.get("server")), duration)
    if kind in kinds.HOLDS and "line" in given:
        held = f"a thread of {node} is held before {given.get('file')}:{given['line']}"
        return f"{held} for {seconds} s" if seconds else held
    if kind in kinds.POINTS:
        return parse_point(external).describe(node)
    if kind is kinds.ADMIN and given.get(kinds.OFFLINE):
        return f"{kind.sentence.format(node=node, action=action_of(external))} while it is down"
    if kind is kinds.SLOW_DISK and given.get(kinds.AFTER):
        return f"after {given[kinds.AFTER]} more, {kind.sentence.format(node=node)}"
    if kind in (kinds.CUT, kinds.HEAL) and "port" in given:  # one of a switch's parallel links
        node = f"port {given['port']} of {node}"
    return kind.sentence.format(
        node=node,
        peer=peer,
        seconds=seconds,
        action=action_of(external),
        signal=given.get(kinds.SIGNAL),
    )


def describe_scheduling(entry: StoredEvent) -> str:
    """Say what an entry does that prepares a preemption or collects garbage, with `{node}` for its node."""
    kind = kind_of_entry(entry)
    if kind is kinds.GARBAGE_COLLECTION:
        return "collects the garbage of {node}"
    if kind is not kinds.PREEMPTION:
        return ""
    if takes_input_in_same_turn(entry.external()):
        return "lets an input join the next timer of {node}"
    return "preempts the next step of {node}" if TURNS in arguments_of(entry.external()) else ""


def held_place(entry: StoredEvent) -> Mapping[str, Any]:
    """Return the arguments of an entry that holds a thread at a place in a file, and otherwise nothing."""
    if not entry.is_external:
        return {}
    external = entry.external()
    is_of_test = external.label == HOLD and external.drawn is None  # A target's input is drawn.
    is_hold = is_of_test or kind_of_entry(entry) is kinds.LINE_HOLD
    return arguments_of(external) if is_hold and "file" in arguments_of(external) else {}
