"""Name the messages of an unknown protocol after the functions that send them. Their ids do not change."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from demi.core.locations import SENT, UNKNOWN_LABELS
from demi.trace.locations import LOCATIONS, bare_function, locations_in
from demi.trace.message_details import read_decoded
from demi.trace.model import SENDER, Entry


def message_name(entry: Entry) -> str:
    """Return what views call the message, timer or input of a step."""
    if (decoded := read_decoded(entry)) is not None and decoded[0]:
        return decoded[0]
    name = entry.extra.get(SENDER)
    return name if isinstance(name, str) else entry.name.label


def with_message_names(entries: Sequence[Entry]) -> tuple[Entry, ...]:
    """Return the entries of a run, with a name for each message that has a stack but no known protocol."""
    stacks = {
        position: tuple(name for name in map(bare_function, location.frames) if name[:1] != "<")
        for position, entry in enumerate(entries)
        if LOCATIONS in entry.extra and entry.name.label in UNKNOWN_LABELS
        for location in locations_in(entry.extra)
        if location.kind == SENT
    }
    distinct = {*stacks.values()}
    named = [*entries]
    names = {stack: stack[count_helpers(stack, distinct)] for stack in distinct if stack}
    for position, stack in stacks.items():
        if stack:
            entry = named[position]
            named[position] = replace(entry, extra={**entry.extra, SENDER: names[stack]})
    return (*named,)


def count_helpers(stack: tuple[str, ...], stacks: Iterable[tuple[str, ...]]) -> int:
    """Return how many of the innermost functions of a sending stack most other senders call too."""
    similar = [other for other in stacks if other[:1] == stack[:1]]
    for depth in range(1, len(stack)):
        callers = sum(other[:depth] == stack[:depth] for other in similar)
        if 2 * callers <= len(similar) or callers == 1:
            return depth - 1
    return len(stack) - 1
