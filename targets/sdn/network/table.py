"""A flow table with lookup by tuple space search (Srinivasan, Suri and Varghese, SIGCOMM'99).

Entries that match on the same fields and masks, called a shape, share one dictionary. A lookup costs
one dictionary access per shape.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterator
from operator import itemgetter

from demi.targets.sdn.openflow import messages
from demi.targets.sdn.openflow.actions import Instructions
from demi.targets.sdn.openflow.messages import FlowMod
from demi.targets.sdn.openflow.oxm import ABSENT, Headers, Match, full_mask
from demi.targets.sdn.openflow.wire import Port

Shape = tuple[tuple[int, int], ...]
"""(field index, mask) of each field that a match looks at."""


class Entry:
    """One flow entry.

    `created` and `used` are in virtual seconds, and `packets` and `bytes` count what has matched.
    """

    __slots__ = ("bytes", "created", "instructions", "match", "mod", "packets", "priority", "used")

    def __init__(self, mod: FlowMod, now: float) -> None:
        """Create the entry that the flow-mod `mod` adds at the virtual time `now`."""
        self.mod = mod
        self.priority = mod.priority
        self.match: Match = mod.match
        self.instructions: Instructions = mod.instructions
        self.created = self.used = now
        self.packets = self.bytes = 0

    def count(self, size: int, now: float) -> None:
        """Count a packet of `size` bytes, which also restarts the idle timeout."""
        self.used = now
        self.packets += 1
        self.bytes += size

    def deadline(self) -> float | None:
        """Return when this entry expires unless it is used before, or None if it has no timeout."""
        times = []
        if self.mod.hard:
            times.append(self.created + self.mod.hard)
        if self.mod.idle:
            times.append(self.used + self.mod.idle)
        return min(times, default=None)


def _key_of(shape: Shape) -> Callable[[Headers], object]:
    """Return a function that extracts the lookup key for this match shape from a packet's headers."""
    if not shape:
        return lambda headers: ()
    if all(mask == full_mask(index) for index, mask in shape):
        return itemgetter(*[index for index, _ in shape])

    def masked(headers: Headers) -> tuple[int, ...]:
        """Return the shape's header fields with their masks applied."""
        return tuple(
            [headers[index] & mask if headers[index] != ABSENT else ABSENT for index, mask in shape]
        )

    return masked


class _Bucket:
    """The flow entries of one match shape, by key and sorted by priority.

    `top` is their highest priority.
    """

    __slots__ = ("entries", "key", "top")

    def __init__(self, shape: Shape) -> None:
        self.key = _key_of(shape)
        self.entries: dict[Hashable, list[Entry]] = {}
        self.top = -1

    def value(self, match: Match) -> object:
        """Return the dictionary key for a match of this shape."""
        values = tuple([value for _, value, _ in match])
        exact = isinstance(self.key, itemgetter)
        return values[0] if exact and len(values) == 1 else values


class Table:
    """A flow table. `entries` maps (priority, match) to each entry, in insertion order."""

    __slots__ = ("_buckets", "_order", "entries")

    def __init__(self) -> None:
        self.entries: dict[tuple[int, Match], Entry] = {}
        self._buckets: dict[Shape, _Bucket] = {}
        self._order: list[_Bucket] = []

    def __len__(self) -> int:
        return len(self.entries)

    def __iter__(self) -> Iterator[Entry]:
        return iter(self.entries.values())

    def add(self, entry: Entry) -> None:
        """Add an entry; one of the same priority and match is replaced."""
        key = (entry.priority, entry.match)
        old = self.entries.get(key)
        if old is not None:
            self.remove(old)
        self.entries[key] = entry
        shape = _shape(entry.match)
        bucket = self._buckets.get(shape)
        if bucket is None:
            bucket = self._buckets[shape] = _Bucket(shape)
            self._order.append(bucket)
        alike = bucket.entries.setdefault(bucket.value(entry.match), [])
        alike.append(entry)
        if len(alike) > 1:
            alike.sort(key=lambda other: -other.priority)
        if entry.priority > bucket.top:
            bucket.top = entry.priority
            self._order.sort(key=lambda other: -other.top)

    def remove(self, entry: Entry) -> None:
        """Remove an entry from the table and its lookup index."""
        del self.entries[entry.priority, entry.match]
        shape = _shape(entry.match)
        bucket = self._buckets[shape]
        value = bucket.value(entry.match)
        bucket.entries[value].remove(entry)
        if not bucket.entries[value]:
            del bucket.entries[value]
        if not bucket.entries:
            del self._buckets[shape]
            self._order.remove(bucket)
        elif entry.priority == bucket.top:
            bucket.top = max(alike[0].priority for alike in bucket.entries.values())
            self._order.sort(key=lambda other: -other.top)

    def lookup(self, headers: Headers) -> Entry | None:
        """Return the highest-priority entry that matches the headers, or None. Earlier entries win ties."""
        best: Entry | None = None
        for bucket in self._order:
            if best is not None and best.priority >= bucket.top:
                break
            alike = bucket.entries.get(bucket.key(headers))
            if alike is not None and (best is None or alike[0].priority > best.priority):
                best = alike[0]
        return best

    def shapes(self) -> list[Shape]:
        """Return the combinations of fields and masks that this table's entries match on."""
        return list(self._buckets)


def _shape(match: Match) -> Shape:
    """Return the fields and masks of a match, without its values."""
    return tuple([(index, mask) for index, _, mask in match])


def covers(wide: Match, narrow: Match) -> bool:
    """Return whether `wide` matches every packet that `narrow` does, as non-strict flow-mods require."""
    terms = {index: (value, mask) for index, value, mask in narrow}
    for index, value, mask in wide:
        if index not in terms:
            return False
        its_value, its_mask = terms[index]
        if its_mask & mask != mask or its_value & mask != value:
            return False
    return True


def overlap(match: Match, other: Match) -> bool:
    """Return whether some packet satisfies both matches."""
    terms = {index: (value, mask) for index, value, mask in match}
    for index, value, mask in other:
        its_value, its_mask = terms.get(index, (0, 0))
        if (value ^ its_value) & mask & its_mask:
            return False
    return True


def meant(mod: FlowMod, entry: Entry) -> bool:
    """Return whether a modify or delete flow-mod applies to this entry."""
    if mod.cookie_mask and (entry.mod.cookie ^ mod.cookie) & mod.cookie_mask:
        return False
    if mod.command in (messages.MODIFY_STRICT, messages.DELETE_STRICT):
        if entry.priority != mod.priority or entry.match != mod.match:
            return False
    elif not covers(mod.match, entry.match):
        return False
    if mod.command < messages.DELETE:
        return True
    actions = (*entry.instructions.apply, *entry.instructions.write)
    if mod.out_port != Port.ANY and not any(a[:2] == ("output", mod.out_port) for a in actions):
        return False
    return mod.out_group == Port.ANY or ("group", mod.out_group) in actions
