"""Track which abstract states and events the runs of a hunt have reached."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence, Sized
from zlib import crc32

from demi.core.errors import TargetError
from demi.core.events import (
    Event,
)
from demi.core.invariant import View
from demi.core.world import (
    Step,
    World,
)
from demi.scheduler.record import state_fields

# steps whose states are looked at; then every 16th
EACH_STEP = 300
THINNED = 16

NOTHING = (0,)  # 0, and the length of what is empty, which is unlike any other number


class AbstractStates:
    """Collects digests of the simplified (abstract) system states that one run passes through, as a
    measure of coverage.

    By default, numbers and lengths are replaced by their rank among the nodes, so terms 7, 7 and 3
    count the same as 90, 90 and 12. This keeps the set finite, and when no new state appears, further
    runs of the same kind are unlikely to find anything. Zero is always included in the ranking, so that
    an empty list differs from a non-empty one.
    """

    def __init__(self, view: View, abstract: Callable[[View], object] | None) -> None:
        """Record the initial state. `abstract` is the target's own function for simplifying a state, if
        it has one.
        """
        self._view = view
        self._abstract = abstract
        self._nodes: list[object] = [None] * len(view.names)
        self._sizes: dict[str, list[object]] = {}
        self._ranks: dict[str, tuple[object, ...]] = {}
        self._known: dict[object, int] = {}
        self._steps = 0
        self.record_state()

    @property
    def seen(self) -> Iterable[int]:
        """The digests of the abstract states seen so far."""
        return self._known.values()

    def record_state(self) -> None:
        """Record the abstract state after a step.

        Long runs are only sampled, since this costs as much as a step.
        """
        self._steps += 1
        if self._steps > EACH_STEP and self._steps % THINNED:
            return
        changed = False
        for node, before in enumerate(self._nodes):
            now = self._view.state(node)
            if now is not before and now != before:
                self._nodes[node] = now
                changed = True
                if self._abstract is None:
                    self._rank(node, {} if now is None else state_fields(now))
        if not changed and self._known:
            return
        kind = (
            self._abstract_state(self._abstract) if self._abstract else tuple(self._ranks.values())
        )
        if kind not in self._known:
            self._known[kind] = crc32(
                repr(kind if self._abstract else sorted(self._ranks.items())).encode()
            )

    def _abstract_state(self, abstract: Callable[[View], object]) -> str:
        """Return the state as the target's `abstract` function sees it.

        Raises TargetError if it has an address.
        """
        text = repr(abstract(self._view))
        if " at 0x" in text:
            raise TargetError(
                f"an abstract state must be the same in every run, but it is {text}"[:200],
                remedy="make the `abstract` function return numbers, strings, or a tuple of them",
            )
        return text

    def _rank(self, node: int, fields: dict[str, object]) -> None:
        """Update the rank of each of a node's fields among the same fields of all nodes."""
        for name in {**self._sizes, **fields}:
            sizes = self._sizes.setdefault(name, [None] * len(self._nodes))
            size = _size(fields.get(name))
            if name not in self._ranks or sizes[node] != size:
                sizes[node] = size
                order = sorted({NOTHING, *(size for size in sizes if isinstance(size, tuple))})
                self._ranks[name] = tuple(
                    [order.index(size) if isinstance(size, tuple) else size for size in sizes]
                )


def _size(value: object) -> object:
    """Return a number or a length as a 1-tuple to be ranked.

    Other values are kept, or replaced by their type.
    """
    if value is None or isinstance(value, str | bool):
        return value
    if isinstance(value, int | float):
        return (value,)
    return (len(value),) if isinstance(value, Sized) else type(value).__name__


SEEN_MAX = 2_000_000  # of each kind; then the count stays, and memory with it


class Coverage:
    """An observer that counts distinct node states and classes of equivalent schedules over many runs.

    `world` is that of the current run. `classes` and `states` hold the hashes that are new since the
    last call of `take_new`.
    """

    def __init__(self, world: World) -> None:
        self.world = world
        self._known_classes: set[int] = set()
        self._known_states: set[int] = set()
        self.classes: list[int] = []
        self.states: list[int] = []
        self._nodes: list[int] = []

    def began(self, boot: Step) -> None:
        """Reset the hash of each node's event sequence for a new run."""
        self._nodes = [0] * len(self.world.names)

    def before(self, event: Event, enabled: Sequence[Event]) -> None:
        """Do nothing, since the effects of an event are known only afterwards."""

    def after(self, step: Step) -> None:
        """Add a step to its node's event hash, and record the node's state if it is new."""
        node = step.event[1]
        if node < 0:
            return
        self._nodes[node] = hash((self._nodes[node], step.event))
        seen = hash((node, self._state(node)))
        if seen not in self._known_states and len(self._known_states) < SEEN_MAX:
            self._known_states.add(seen)
            self.states.append(seen)

    def _state(self, node: int) -> object:
        """Return a node's observed state, or its digest if that state is not hashable."""
        shown = self.world.observe().state(node)
        try:
            hash(shown)
        except TypeError:
            return self.world.node_digest(node)
        return shown

    def finish_run(self) -> None:
        """Record the schedule class of the run that has just ended."""
        seen = hash(tuple(self._nodes))
        if seen not in self._known_classes and len(self._known_classes) < SEEN_MAX:
            self._known_classes.add(seen)
            self.classes.append(seen)

    def take_new(self) -> tuple[list[int], list[int]]:
        """Return and clear the hashes of the schedule classes and states that are new since the last call."""
        new = self.classes, self.states
        self.classes = []
        self.states = []
        return new
