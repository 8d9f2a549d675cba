"""Define `Node`, the base class of actors, and the `Context` through which they act."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, MutableMapping, Sequence
from typing import Any, Protocol

from demi.core.events import Event
from demi.core.world import Step
from demi.interpose.payload import Freezer, Opaque, Serialized, serialize
from demi.interpose.random_stream import Stream, stream_seed


class Node:
    """Base of user nodes; override what is needed.  Keep state in instance attributes.

    Attributes may be any tree of numbers, strings, tuples, lists, dicts, sets, dataclasses and plain
    objects.  For anything else define `snapshot() -> immutable` and `restore(saved)`, which is
    called on an object made without `__init__`.
    """

    def on_start(self, ctx: Context) -> None:
        """The node starts for the first time."""

    def on_message(self, ctx: Context, sender: str, msg: Any) -> None:
        """A message arrived.  sender: a node name, or "ext" for an injected input."""

    def on_timer(self, ctx: Context, name: str) -> None:
        """An armed timer fired; it is no longer armed."""

    def on_restart(self, ctx: Context) -> None:
        """The node is back after a crash: a new object, only `ctx.durable` survived."""
        self.on_start(ctx)


class Durable(Opaque, MutableMapping[str, Any]):
    """What survives a crash: values are frozen when stored, so later mutation does not leak in.

    kept: as stored, for the world.
    """

    __slots__ = ("_freezer", "kept")

    def __init__(self, freezer: Freezer) -> None:
        self._freezer = freezer
        self.kept: dict[str, Any] = {}

    def __getitem__(self, key: str) -> Any:
        kept = self.kept[key]
        return kept.open() if type(kept) is Serialized else kept

    def __setitem__(self, key: str, value: Any) -> None:
        frozen = self._freezer.immutable(value)
        self.kept[key] = value if frozen else serialize(value, f"durable[{key!r}]")

    def __delitem__(self, key: str) -> None:
        del self.kept[key]

    def __iter__(self) -> Iterator[str]:
        return iter(self.kept)

    def __len__(self) -> int:
        return len(self.kept)

    def saved(self) -> dict[str, Any]:
        """A copy that is safe to keep: the values are immutable."""
        return dict(self.kept)

    def load(self, saved: dict[str, Any]) -> None:
        """Return to a copy made by `saved`."""
        self.kept = dict(saved)


class Effects(Protocol):
    """What a context asks of its world.  current: the step that is being taken.

    reads_clock: some node has read its clock, which is state from then on.
    """

    current: Step
    reads_clock: bool

    @property
    def index(self) -> Mapping[str, int]: ...
    @property
    def freezer(self) -> Freezer: ...

    def push(self, src: int, dst: int, packet: Any, /) -> Event:
        """Put a message in flight."""

    def index_of(self, name: str, sender: str) -> int:
        """The index of a node name.  Raises ContractError for an unknown one."""

    def serialized(self, node: int, msg: Any) -> Serialized:
        """A mutable message frozen at the send."""

    def arm(self, node: int, name: str, after: float) -> None:
        """Arm a timer, replacing an earlier arming."""

    def disarm(self, node: int, name: str) -> None:
        """Disarm a timer if it is armed."""

    def logged(self, text: str) -> None:
        """A log line of the running handler."""

    def clock(self, node: int) -> float:
        """Virtual seconds at a node."""


class Context(Opaque):
    """The only way in which a node acts on anything outside itself.

    name: its own name.  peers: the other nodes, in canonical order.  durable: survives a crash.
    """

    __slots__ = (
        "_immutable", "_index", "_node", "_origin", "_random", "_world", "durable", "name", "peers"
    )  # fmt: skip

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

    def send(self, dst: str, msg: Any) -> None:
        """Put a message in flight to `dst`; itself is allowed.  ContractError for an unknown node."""
        world = self._world
        to = self._index.get(dst)
        if to is None:
            to = world.index_of(dst, self.name)
        immutable, push = self._immutable, world.push  # locals: `self.f()` looks for a method first
        if not immutable(msg):
            msg = world.serialized(self._node, msg)
        event = push(self._node, to, msg)
        step = world.current
        if step.sent:
            step.sent.append(event)
        else:
            step.sent = [event]

    def forward(self, sender: str, msg: Any) -> None:
        """Send a message to oneself again as if it came from `sender` (behind its newer messages)."""
        world = self._world
        if not self._immutable(msg):
            msg = world.serialized(self._node, msg)
        event = world.push(world.index_of(sender, self.name), self._node, msg)
        world.current.sent = [*world.current.sent, event]

    def set_timer(self, name: str, after: float) -> None:
        """Arm (or re-arm) the timer `name` to fire `after` seconds of virtual time from now."""
        self._world.arm(self._node, name, after)

    def cancel_timer(self, name: str) -> None:
        """Disarm; nothing happens when it is not armed."""
        self._world.disarm(self._node, name)

    def log(self, text: str) -> None:
        """A line for the trace; it decides nothing."""
        self._world.logged(text)

    @property
    def now(self) -> float:
        """Virtual seconds."""
        world = self._world
        world.reads_clock = True
        return world.clock(self._node)

    @property
    def random(self) -> Stream:
        """The node's own stream, a `random.Random`."""
        if self._random is None:
            self._random = Stream(self._origin)
        return self._random

    # ---- for the world; the same objects for all its life, since a node may keep them

    def begin(self, seed: int) -> None:
        """A new run."""
        self._origin = stream_seed(seed, self.name) & Stream._MASK
        if self._random is not None:
            self._random.state = self._origin
        self.durable.kept = {}

    @property
    def has_stream(self) -> bool:
        """Has the node asked for its random numbers?"""
        return self._random is not None

    def drawn(self) -> int | None:
        """The state of the stream; None while nothing was drawn."""
        if self._random is None or self._random.state == self._origin:
            return None
        return self._random.state

    def rewind(self, state: int | None) -> None:
        """Return to a state told by `drawn`."""
        if self._random is not None:
            self._random.state = self._origin if state is None else state
        elif state is not None:
            self._random = Stream(state)
