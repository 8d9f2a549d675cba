"""Tell how the nodes of a violation came to the values that it is about. No text is escaped yet.

A field matters if the violation's message contains its name or its value as a word, or if its invariant
has read it.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Sequence
from typing import Any, NamedTuple

from demi.core.events import EventName, Kind
from demi.core.invariant import Violation
from demi.render.cells import brief
from demi.render.timeline import ObservedState, Story
from demi.trace.model import Entry

WORD = re.compile(r"[\w.\-]+")
WORDS_SCANNED = 2000  # characters of a violation's text that are searched for values
FIELDS_MAX = 3  # values said of a node
OTHER_NODES_MAX = 2  # nodes that are explained although the violation does not name them


class NodeHistory(NamedTuple):
    """Two sentences on a node, each of which is empty if there is nothing to say."""

    values: str
    """Its values, and the step that has set the last of them."""
    duplicate: str = ""
    """That the message of that step had arrived before."""


def mentioned_values(found: Violation, seen: ObservedState) -> list[str]:
    """Return the values of a node that the violation's text mentions, such as `leader` and `term 2`."""
    return [_format_field(field, seen.fields[field]) for field in mentioned_fields(found, seen)]


def mentioned_fields(found: Violation, seen: ObservedState) -> list[str]:
    """Return the fields of a node that the violation's text mentions by name or by value.

    A name of several words, such as `port 3`, must appear whole, since its value `down` says too little.
    Such a field counts only if it has changed, because an input may affect more nodes than its step
    records.
    """
    message = found.detail.text[:WORDS_SCANNED]
    words = set(WORD.findall(message)) - set(found.detail.nodes)
    fields = []
    for name, value in seen.fields.items():
        text = isinstance(value, str) and value in words and " " not in name
        number = name in words and isinstance(value, (bool, int, float))
        whole = " " in name and re.search(rf"\b{re.escape(name)}\b", message)
        if text or number or (whole and seen.since.get(name)):
            fields.append(name)
    return sorted(fields, key=lambda field: not isinstance(seen.fields[field], str))[:FIELDS_MAX]


def _format_field(field: str, value: object) -> str:
    """Format a state field briefly. A string value usually stands without the field's name."""
    said = brief(value, 16, "…")
    alone = isinstance(value, str) and " " not in field
    return said if alone else f"{field[:16]} {said}"


def describe_node_history(
    found: Violation, node: str, states: Story[Any], step: int
) -> NodeHistory:
    """Say how a node came to the values that a violation at a step is about.

    The sentence names the step that set the last of them, and says if its message disagrees with them.
    """
    seen = states.node_state_after(node, step).copy()
    read = [
        field
        for field, value in seen.fields.items()
        if f"{node}.{field}" in found.detail.read
        and seen.since.get(field)
        and isinstance(value, (str, int, float))
    ]
    fields = [*dict.fromkeys([*mentioned_fields(found, seen), *read])][:FIELDS_MAX]
    fields.sort(key=lambda field: not isinstance(seen.fields[field], str))
    since = max((seen.since.get(field, 0) for field in fields), default=0)
    values = ", ".join(_format_field(field, seen.fields[field]) for field in fields)
    if not since:
        return NodeHistory(f"{node}: {values}" if values else "")
    entry, name, diff = states.read_step(since)
    if all(" " in field for field in fields):  # of a part that an input may have changed unseen
        return NodeHistory(f"{node}: {values}, seen at step {since}, {entry.id}")
    trigger = _describe_trigger(entry, name)
    # A message with another term or version than its receiver's is often the stale one.
    message = entry.msg if name.kind == Kind.DELIVER and isinstance(entry.msg, dict) else {}
    differing = [
        _format_field(field, message[field])
        for field in fields
        if type(message.get(field)) is type(seen.fields[field]) is int
        and message[field] != seen.fields[field]
    ]
    trigger += f", which has {', '.join(differing)}" if differing else ""
    history = NodeHistory(f"{node}: {values} since step {since}, {trigger}")
    # Where the protocol is unknown, equal messages are mostly routine acknowledgements.
    if not diff.repeats or name.label == "chunk":
        return history
    taken = f"{node} took {name.label} from {name.peer}"
    return history._replace(duplicate=f"{taken} twice, in steps {diff.repeats} and {since}")


def nodes_to_explain(found: Violation, names: Sequence[str]) -> list[str]:
    """Return the nodes of a violation and, if its text names none, a few that its invariant has read."""
    nodes = [*found.detail.nodes]
    if set(names).isdisjoint(WORD.findall(found.detail.text[:WORDS_SCANNED])):
        # The invariant has looked closest at the nodes of which it has read the most fields.
        counts = Counter(field.rpartition(".")[0] for field in found.detail.read)
        most = max(counts.values(), default=0)
        others = [node for node, count in counts.items() if count == most and node not in nodes]
        nodes += others if len(others) <= OTHER_NODES_MAX else []
    return [node for node in nodes if node in names]


def _describe_trigger(entry: Entry, name: EventName) -> str:
    """Name the event that set a value, as in `by Vote#2 from n1`."""
    if name.kind == Kind.DELIVER:
        return f"by {name.label}#{name.nth} from {name.peer}"
    return f"by {entry.id}"
