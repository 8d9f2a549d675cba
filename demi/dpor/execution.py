"""Record the events of one execution and their happens-before order, as DPOR needs them."""

from __future__ import annotations

from collections.abc import Sequence

from demi.core.events import Event
from demi.core.world import Step
from demi.dpor.dependence import DELIVER, Footprint, Relation

# A run of this length is considered endless. It is cut off, and the result says so.
STEPS_MAX = 2_000


class SendOrder:
    """The causal order of sends, as bit sets, for networks with causal delivery.

    A message carries what its sender knew when sending it, including earlier sends of the same handler.
    """

    def __init__(self, nodes: int) -> None:
        """Start with no sends, for this number of nodes."""
        self._known: list[list[int]] = [
            [0] for _ in range(nodes)
        ]  # The sends that each node knows, after each of its steps.
        self._stamp: dict[Event, int] = {}  # The sends that each message knows, including itself.
        self._bit: dict[Event, int] = {}
        self._count = [0]  # The number of sends so far, after each step.

    def boot(self, sent: Sequence[Event]) -> None:
        """Record the messages sent in the initial state."""
        self._send(sent)

    def _send(self, sent: Sequence[Event]) -> None:
        """Assign each new message a bit, and stamp it with its sender's knowledge."""
        count = self._count[-1]
        for event in sent:
            bit = self._bit[event] = 1 << count
            count += 1
            known = self._known[event[2]]
            known[-1] |= bit
            self._stamp[event] = known[-1]
        self._count[-1] = count

    def is_sent_before(self, first: Event, second: Event) -> bool:
        """Return whether `first` was sent causally before `second`."""
        return self._stamp.get(second, 0) & self._bit.get(first, 0) != 0

    def append(self, event: Event, step: Step) -> None:
        """Record a step: its node learns from the delivered message, and then sends its own."""
        known = self._known[event[1]]
        heard = self._stamp.get(event, 0) if event[0] == DELIVER and step.received else 0
        known.append(known[-1] | heard)
        self._count.append(self._count[-1])
        self._send([sent for sent in step.sent if sent[2] == event[1]])

    def pop(self, node: int) -> None:
        """Undo the newest step, which happened at `node`."""
        self._known[node].pop()
        self._count.pop()


_MIX = 0x9E3779B97F4A7C15

_MASK = (1 << 64) - 1


class Execution:
    """The events of the current execution, with their happens-before order.

    Attributes:
        footprints: The resources that each step touched.
        past: For each position, the bit set of positions that happen before it.
        cause: The position of the step that enabled each event, or -1.
        created_at: The position that sent each message or armed each timer. Stale entries of abandoned
            branches are harmless, since an enabled event was always created by the current execution.
    """

    def __init__(self, relation: Relation) -> None:
        self.relation = relation
        self.events: list[Event] = []
        self.footprints: list[Footprint] = []
        self.past: list[int] = []
        self.cause: list[int] = []
        self.created_at: dict[Event, int] = {}
        self._plain = relation.plain
        self._at_node: list[list[int]] = [[] for _ in relation.names]
        self._sends = SendOrder(len(relation.names)) if relation.model == "causal" else None
        self._numbered: list[Event] = []  # Cache of `class_id`: the events at its last call,
        self._numbers: list[int] = []  # the hash of each,
        self._sums: list[int] = []  # and the sum of the hashes of each one's past.

    def __len__(self) -> int:
        return len(self.events)

    def boot(self, sent: Sequence[Event]) -> None:
        """Record the messages sent before the first step."""
        if self._sends is not None:
            self._sends.boot(sent)

    def append(self, event: Event, footprint: Footprint, step: Step) -> list[int]:
        """Append the step just taken, and return the positions that it races with, newest first."""
        here = len(self.events)
        created_at = self.created_at
        cause = created_at.get(event, -1)
        # The step that created this event and its past can never come after it, so they are no races.
        cover = self.past[cause] | 1 << cause if cause >= 0 else 0
        if self._plain:
            past, races = self._predecessor(event[1], footprint, cover)
        else:
            past, races = self._predecessors(footprint, cover)
        if self._sends is not None:
            order = self._sends
            events = self.events
            here_too = event[1]  # Causal delivery orders only messages to the same node.
            races = [
                f
                for f in races
                if events[f][1] != here_too or not order.is_sent_before(events[f], event)
            ]
            order.append(event, step)
        if step.sent:
            for sent in step.sent:
                created_at[sent] = here
        if step.armed:
            for armed in step.armed:
                created_at[armed] = here
        self.events.append(event)
        self.footprints.append(footprint)
        self.past.append(past)
        self.cause.append(cause)
        self._at_node[event[1]].append(here)
        return races

    def follow_all(self) -> None:
        """Let the newest step happen after all others, whatever it has touched."""
        self.past[-1] = (1 << len(self.past) - 1) - 1

    def _predecessor(self, node: int, footprint: Footprint, cover: int) -> tuple[int, list[int]]:
        """Return a new step's happens-before predecessors as a bit set, and the positions that it races
        with. This is the fast path for steps that conflict only at their own node.
        """
        before = self._at_node[node]
        if not before:
            return cover, []
        last = before[-1]
        if cover >> last & 1:
            return cover, []
        races = [last] if self.footprints[last].process != footprint.process else []
        return cover | self.past[last] | 1 << last, races

    def _predecessors(self, footprint: Footprint, cover: int) -> tuple[int, list[int]]:
        """Return a new step's happens-before predecessors as a bit set, and the positions that it races
        with. `cover` is the bit set of steps already known to precede it.
        """
        races = []
        footprints = self.footprints
        past = self.past
        dependent = self.relation.dependent
        rest = ((1 << len(footprints)) - 1) & ~cover
        process = footprint.process
        writes = footprint.writes
        touched = footprint.writes | footprint.reads
        while rest:
            # Newest first: the past of a dependent step is ordered through that step, so it is no race.
            earlier = rest.bit_length() - 1
            other = footprints[earlier]
            if (other.writes & touched or other.reads & writes) and dependent(other, footprint):
                if other.process != process:
                    races.append(earlier)
                cover |= past[earlier] | 1 << earlier
                rest &= ~cover
                continue
            rest ^= 1 << earlier
        return cover, races

    def pop(self) -> None:
        """Remove the newest event."""
        event = self.events.pop()
        self.footprints.pop()
        self.past.pop()
        self.cause.pop()
        self._at_node[event[1]].pop()
        if self._sends is not None:
            self._sends.pop(event[1])

    def not_after(self, f: int, end: int) -> int:
        """Return the bit set of positions between `f` and `end` that do not happen after `f`: notdep(f)."""
        past = self.past
        found = 0
        for i in range(f + 1, end):
            if not past[i] >> f & 1:
                found |= 1 << i
        return found

    def initials(self, sequence: int) -> list[int]:
        """Return the positions in a bit set that have no happens-before predecessor within it."""
        past = self.past
        found = []
        rest = sequence
        while rest:
            low = rest & -rest
            position = low.bit_length() - 1
            if not past[position] & sequence:
                found.append(position)
            rest ^= low
        return found

    def class_id(self) -> int:
        """Return a 64-bit hash that is equal for equivalent executions, in any process.

        It sums one hash per event, which covers that event and everything that happens before it.
        """
        same = 0  # The length of the prefix that is unchanged since the last call.
        for event, before in zip(self.events, self._numbered, strict=False):
            if event != before:
                break
            same += 1
        numbers = self._numbers
        sums = self._sums
        past = self.past
        del numbers[same:], sums[same:]
        for position in range(same, len(self.events)):
            below = 0
            rest = past[position]
            if rest:  # Reuse the sum of the newest event in the past, which covers most of it.
                newest = rest.bit_length() - 1
                below = sums[newest] + numbers[newest]
                rest &= ~(past[newest] | 1 << newest)
            while rest:
                low = rest & -rest
                below += numbers[low.bit_length() - 1]
                rest ^= low
            mixed = (hash((self.events[position], below & _MASK)) * _MIX) & _MASK
            numbers.append(mixed ^ mixed >> 29)
            sums.append(below)
        self._numbered = self.events[:]
        return sum(numbers) & _MASK
