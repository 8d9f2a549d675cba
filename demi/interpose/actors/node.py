"""Define `Node`, the base class of actors, and the `Context` through which they act."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, MutableMapping, Sequence
from typing import Any, Protocol

from demi.core.events import Event
from demi.core.world import Step
from demi.interpose.payload import Freezer, Opaque, Serialized, serialize
from demi.interpose.random_stream import Stream, stream_seed


class Node:
    """The base class of actors. Override the handlers that you need, and keep state in attributes.

    Attributes may be any tree of numbers, strings, tuples, lists, dicts, sets, dataclasses and plain
    objects. For anything else, define `snapshot() -> immutable` and `restore(saved)`; `restore` is
    called on an object that was created without `__init__`.
    """

    def on_start(self, ctx: Context) -> None:
        """Handle the first start of the node."""

    def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
        """Handle a message. The sender is a node name, or "ext" for an injected input."""

    def on_timer(self, ctx: Context, name: str) -> None:
        """Handle a timer that has fired. It is no longer armed."""

    def on_restart(self, ctx: Context) -> None:
        """Handle a restart after a crash. The object is new; only `ctx.durable` has survived."""
        self.on_start(ctx)


class Durable(Opaque, MutableMapping[str, Any]):
    """The storage that survives a crash. Values are frozen when they are stored.

    `kept` holds them in their frozen form, for the world.
    """

    __slots__ = ("_freezer", "kept")

    def __init__(self, freezer: Freezer) -> None:
        self._freezer = freezer
        self.kept: dict[str, Any] = {}

    def __getitem__(self, key: str) -> Any:
        """Return a stored value; a mutable one is deserialized into a fresh copy."""
        kept = self.kept[key]
        return kept.open() if type(kept) is Serialized else kept

    def __setitem__(self, key: str, value: object) -> None:
        """Store a value, serializing it unless it is immutable."""
        frozen = self._freezer.immutable(value)
        self.kept[key] = value if frozen else serialize(value, f"durable[{key!r}]")

    def __delitem__(self, key: str) -> None:
        del self.kept[key]

    def __iter__(self) -> Iterator[str]:
        return iter(self.kept)

    def __len__(self) -> int:
        return len(self.kept)

    def saved(self) -> dict[str, Any]:
        """Return a copy that can be kept, since its values are immutable."""
        return dict(self.kept)

    def load(self, saved: dict[str, Any]) -> None:
        """Restore a copy that `saved` has made."""
        self.kept = dict(saved)


class Effects(Protocol):
    """The operations that a context needs from its world.

    `current` is the step being executed.
    """

    current: Step

    def note_clock_read(self, now: float) -> None:
        """Note that a node has seen the time, which is thus part of the state."""

    @property
    def index(self) -> Mapping[str, int]:
        """The index of each node, by name."""
        ...

    @property
    def freezer(self) -> Freezer:
        """The helper that checks whether values are immutable."""
        ...

    def push(self, src: int, dst: int, packet: object, /) -> Event:
        """Put a message in flight."""

    def index_of(self, name: str, sender: str) -> int:
        """Return the index of a node name. Raise ContractError for an unknown one."""

    def serialized(self, node: int, msg: object) -> Serialized:
        """Freeze a mutable message as it is at the time of sending."""

    def arm(self, node: int, name: str, after: float) -> None:
        """Arm a timer, replacing an earlier arming."""

    def disarm(self, node: int, name: str) -> None:
        """Disarm a timer if it is armed."""

    def logged(self, text: str) -> None:
        """Record a log line of the running handler."""

    def clock(self, node: int) -> float:
        """Return the virtual time of a node in seconds."""


class Context(Opaque):
    """The only way in which a node acts on anything outside itself.

    Attributes:
        name: The node's own name.
        peers: The names of the other nodes, in canonical order.
        durable: A mapping that survives a crash.
    """

    __slots__ = (
        "_immutable",
        "_index",
        "_node",
        "_origin",
        "_random",
        "_world",
        "durable",
        "name",
        "peers",
    )

    def __init__(self, world: Effects, node: int, name: str, peers: Sequence[str]) -> None:
        self._world = world
        self._node = node
        self._random: Stream | None = None
        self._origin = 0
        self._index = world.index
        self._immutable = world.freezer.immutable
        self.name = name
        self.peers = tuple(peers)
        self.durable = Durable(world.freezer)

    def send(self, dst: str, msg: object) -> None:
        """Send a message to a node, which may be this one. Raise ContractError for an unknown node."""
        world = self._world
        to = self._index.get(dst)
        if to is None:
            to = world.index_of(dst, self.name)
        # calling locals is faster
        immutable = self._immutable
        push = world.push
        if not immutable(msg):
            msg = world.serialized(self._node, msg)
        event = push(self._node, to, msg)
        step = world.current
        if step.sent:
            step.sent.append(event)
        else:
            step.sent = [event]

    def forward(self, sender: str, msg: object) -> None:
        """Queue a message for this node again, as if `sender` had just sent it."""
        world = self._world
        if not self._immutable(msg):
            msg = world.serialized(self._node, msg)
        event = world.push(world.index_of(sender, self.name), self._node, msg)
        world.current.sent = [*world.current.sent, event]

    def set_timer(self, name: str, after: float) -> None:
        """Arm (or re-arm) the timer `name` to fire `after` seconds of virtual time from now."""
        self._world.arm(self._node, name, after)

    def cancel_timer(self, name: str) -> None:
        """Cancel a timer. Nothing happens if it is not armed."""
        self._world.disarm(self._node, name)

    def log(self, text: str) -> None:
        """Add a line to the trace. It has no effect on the run."""
        self._world.logged(text)

    @property
    def now(self) -> float:
        """The node's virtual time in seconds."""
        now = self._world.clock(self._node)
        self._world.note_clock_read(now)
        return now

    @property
    def random(self) -> Stream:
        """The node's own seeded `random.Random`."""
        if self._random is None:
            self._random = Stream(self._origin)
        return self._random

    # ---- for the world, which reuses these objects because a node may keep references to them

    def begin(self, seed: int) -> None:
        """Prepare for a new run."""
        self._origin = stream_seed(seed, self.name) & Stream._MASK
        if self._random is not None:
            self._random.state = self._origin
        self.durable.kept = {}

    @property
    def has_stream(self) -> bool:
        """Whether the node has ever accessed `random`."""
        return self._random is not None

    def drawn(self) -> int | None:
        """Return the state of the random stream, or None if nothing has been drawn from it."""
        if self._random is None or self._random.state == self._origin:
            return None
        return self._random.state

    def rewind(self, state: int | None) -> None:
        """Restore a state that `drawn` has returned."""
        if self._random is not None:
            self._random.state = self._origin if state is None else state
        elif state is not None:
            self._random = Stream(state)
