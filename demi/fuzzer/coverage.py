"""Track which abstract states and events the runs of a hunt have reached."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence, Sized
from typing import Any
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
from demi.scheduler.record import shown

EACH_STEP, THINNED = 300, 16  # steps whose states are looked at; then every 16th

NOTHING = (0,)  # 0, and the length of what is empty, which is unlike any other number


class AbstractStates:
    """The kinds of states that one run shows: the order of numbers and of lengths stands for themselves.

    Terms and logs grow for ever, so that every state is new; but terms 7, 7 and 3 are as 90, 90 and 12.  So
    the kinds come to an end, and when no new one appears, more of the same runs show little.  Zero is always
    among what is compared: a list that only one node has is empty, or it is not.
    """

    def __init__(self, view: View, abstract: Callable[[View], object] | None) -> None:
        self._view = view
        self._abstract = abstract
        self._nodes: list[Any] = [None] * len(view.names)
        self._sizes: dict[str, list[object]] = {}
        self._ranks: dict[str, tuple[object, ...]] = {}
        self._known: dict[object, int] = {}
        self._steps = 0
        self.look()

    @property
    def seen(self) -> Iterable[int]:
        """Their digests."""
        return self._known.values()

    def look(self) -> None:
        """A step is over.  Of long runs not every state is looked at, since that takes as long as a step."""
        self._steps += 1
        if self._steps > EACH_STEP and self._steps % THINNED:
            return
        changed = False
        for node, before in enumerate(self._nodes):
            now = self._view.state(node)
            if now is not before and now != before:
                self._nodes[node], changed = now, True
                if self._abstract is None:
                    self._rank(node, {} if now is None else shown(now))
        if not changed and self._known:
            return
        kind = self._chosen(self._abstract) if self._abstract else tuple(self._ranks.values())
        if kind not in self._known:
            self._known[kind] = crc32(
                repr(kind if self._abstract else sorted(self._ranks.items())).encode()
            )

    def _chosen(self, abstract: Callable[[View], object]) -> str:
        """What the target says instead.  Raises TargetError for an object that differs in each run."""
        text = repr(abstract(self._view))
        if " at 0x" in text:
            raise TargetError(
                f"the kind of a state cannot be {text}"[:200],
                remedy="the function under abstract returns numbers, texts, or a tuple of them",
            )
        return text

    def _rank(self, node: int, fields: dict[str, Any]) -> None:
        """Put the fields of a node in their order among those of all nodes."""
        for name in {**self._sizes, **fields}:
            sizes = self._sizes.setdefault(name, [None] * len(self._nodes))
            size = _size(fields.get(name))
            if name not in self._ranks or sizes[node] != size:
                sizes[node] = size
                order = sorted({NOTHING, *(one for one in sizes if isinstance(one, tuple))})
                self._ranks[name] = tuple(
                    [order.index(one) if isinstance(one, tuple) else one for one in sizes]
                )


def _size(value: Any) -> object:
    """What is compared, as a tuple; other values stand for themselves."""
    if value is None or isinstance(value, str | bool):
        return value
    if isinstance(value, int | float):
        return (value,)
    return (len(value),) if isinstance(value, Sized) else type(value).__name__


SEEN_MAX = 2_000_000  # of each kind; then the count stays, and memory with it


class Coverage:
    """An Observer of many runs.  world: of the present one.

    classes, states: hashes of what was new since `taken`.
    """

    def __init__(self, world: World) -> None:
        self.world = world
        self._known_classes: set[int] = set()
        self._known_states: set[int] = set()
        self.classes: list[int] = []
        self.states: list[int] = []
        self._nodes: list[int] = []

    def began(self, boot: Step) -> None:
        self._nodes = [0] * len(self.world.names)

    def before(self, event: Event, enabled: Sequence[Event]) -> None:
        """Nothing: what happened is seen afterwards."""

    def after(self, step: Step) -> None:
        node = step.event[1]
        if node < 0:
            return
        self._nodes[node] = hash((self._nodes[node], step.event))
        seen = hash((node, self._state(node)))
        if seen not in self._known_states and len(self._known_states) < SEEN_MAX:
            self._known_states.add(seen)
            self.states.append(seen)

    def _state(self, node: int) -> object:
        """What a node shows, or the digest of its state when that cannot be hashed."""
        shown = self.world.observe().state(node)
        try:
            hash(shown)
        except TypeError:
            return self.world.node_digest(node)
        return shown

    def ended(self) -> None:
        """A run is over."""
        seen = hash(tuple(self._nodes))
        if seen not in self._known_classes and len(self._known_classes) < SEEN_MAX:
            self._known_classes.add(seen)
            self.classes.append(seen)

    def taken(self) -> tuple[list[int], list[int]]:
        """(classes, states) that are new since this was last asked."""
        new = self.classes, self.states
        self.classes, self.states = [], []
        return new
