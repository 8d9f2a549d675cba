"""Define `World`, the interface through which the scheduler drives a system one event at a time."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from typing import Any, NamedTuple, Protocol, runtime_checkable

import msgspec

from demi.core.calls import CallTree
from demi.core.errors import TargetError
from demi.core.events import Event, External, valid_node_name
from demi.core.invariant import Failure, View

LOOP, STATEMENTS, CALLS = "turns of the event loop", "statements", "system calls"


@dataclass(frozen=True, slots=True)
class Capabilities:
    """What a world can promise; written into every trace and report.

    network: fifo, bag, causal or mailbox.  timers: ordered, bounded(h) or free.
    lossy: a fifo channel may lose its head: a later message may be stepped, what it overtakes is lost.
    checkpoint: `checkpoint`/`restore` work.  exact: same choices give same bytes in any process.
    tier: fidelity tier of the report (T0: in our process, exact).
    turns: between what a node may be stopped: `LOOP`, two turns of its event loop (`asyncio/timers.py`), or
    `STATEMENTS` or locks of its threads (`threads/program.py`), or `CALLS` of its processes
    (`processes/supervisor.py`); "" for nothing.
    clocks: each node has its own, so that it may be late; see `network/faults.py`.
    given: what of the order inside a node is no choice, in a few words for verdicts; "" for nothing.
    how: the system runs `in process` or as a `black box`, for reports.
    machine: raised when digests of states cover something else, or the same run has another number of enabled
    events; traces of other machines are replayed without comparing these two.
    """

    network: str = "fifo"
    timers: str = "free"
    lossy: bool = False
    checkpoint: bool = False
    exact: bool = True
    tier: str = "T0"
    how: str = "in process"
    turns: str = ""
    clocks: bool = False
    given: str = ""
    machine: int = 1


def node_names(given: Collection[str]) -> tuple[str, ...]:
    """The names of a world's nodes.  Raises TargetError for one that cannot stand in an event id."""
    for name in given:
        if not valid_node_name(name):
            raise TargetError(
                f"{name!r} cannot be a node name", remedy="use letters, digits, _ . -"
            )
    return tuple(given)


def batched_steps(world: World) -> AbstractContextManager[object]:
    """With this, many steps follow one another: a world may keep what each of them needs."""
    found: AbstractContextManager[object] = getattr(world, "together", nullcontext)()
    return found


Events = list[Event] | tuple[()]

"""What a step did; most lists of it are empty."""


class Step(msgspec.Struct, eq=False):
    """What one step did; a Struct, since it is made for every step and no other class is made as quickly.

    enabled: False when the event could not happen (nothing changed, the rest is empty).
    sent: deliveries created, in send order.  armed, cancelled: timers.  lost: deliveries that will
    never happen any more (overtaken, dropped, in flight to nobody).  received: False when the message
    reached a node that is down or across a cut link and so ran no handler.
    failure: the handler raised.  log: lines the node logged.
    involved: other nodes that it read or changed, by index.
    wide: it read or changed something of other nodes that none of these lists shows.
    stopped: the node is between two turns.  hurried: it ran to rest as no more interruptions are allowed.
    """

    event: Event
    enabled: bool = True
    received: bool = True
    sent: Events = ()
    armed: Events = ()
    cancelled: Events = ()
    lost: Events = ()
    failure: Failure | None = None
    log: Sequence[str] = ()
    involved: Sequence[int] = ()
    wide: bool = False
    stopped: bool = False
    hurried: bool = False


class World(Protocol):
    """A system under test whose every step waits for permission.

    These methods every world has.  What only some can do are parts with names of their own (`Turning`,
    `Calling`, `Ageing`, `Deferring`), which `turning(world)` and its kin hand out, or None.
    """

    names: Sequence[str]
    """Node names; the index of a name is the node of an `Event`.  Canonical order."""
    capabilities: Capabilities

    def reset(self, seed: int) -> Step:
        """Go back to the beginning, per-node streams from seed; returns what starting nodes did."""

    def offer(self, externals: Sequence[External]) -> list[Event]:
        """Make externals available; each is enabled while its precondition holds, until taken.

        Returns their events in order.  Raises TargetError for a node or input that does not exist.
        """

    def withdraw(self, event: Event) -> None:
        """Take back an external that was offered and not taken."""

    def enabled(self) -> Sequence[Event]:
        """The events that may happen now, sorted.  Live: read it before the next step only."""

    def allowed(self, event: Event) -> bool:
        """May `step(event)` happen now?  Wider than `enabled()` where a lossy channel may skip."""

    def step(self, event: Event) -> Step:
        """Run one event to quiescence."""

    def take(self, event: Event) -> Step:
        """`step` for an event known to be enabled: what a scheduler that read `enabled()` calls."""

    def observe(self) -> View:
        """The view for invariants; the same object until the next `reset`."""

    def digest(self) -> bytes:
        """Digest of the whole state: nodes, what is in flight, timers, links.  16 bytes, stable."""

    def node_digest(self, node: int) -> str:
        """Short digest (hex) of one node's state."""

    def external(self, event: Event) -> External:
        """The External behind an event of external kind."""

    def label(self, event: Event) -> str:
        """Message type, timer name or input label of a pending or just-stepped event."""

    def fingerprint(self, event: Event) -> object:
        """Hashable content of a pending delivery, equal in equivalent runs; None for others."""

    def payload(self, event: Event) -> Any:
        """JSON form of a pending or just-stepped event's content."""

    def in_flight(self, dst: int, src: int) -> Sequence[Event]:
        """Undelivered messages of one channel, oldest first."""

    def channels(self) -> Sequence[tuple[int, int]]:
        """(dst, src) of every channel with a message in flight, sorted."""

    def checkpoint(self) -> object:
        """An immutable copy of the whole state; raises NotImplementedError without the capability."""

    def restore(self, saved: object) -> None:
        """Return to a checkpoint of this world, in any order, any number of times."""

    def close(self) -> None:
        """Release what the world holds outside memory."""


Facts = tuple[Any, Sequence[str], str]

"""What a trace says of a step besides names: the content of its event, the labels of what it sent, and the
digest of its node, "" where it has none."""


@runtime_checkable
class SupportsTurns(Protocol):
    """A world whose nodes can be stopped between two turns of their event loop."""

    def by_turns(self, interruptions: Sequence[int]) -> None:
        """For the rest of the run each turn is an event, until so many events came between them, by node."""


@runtime_checkable
class SupportsCalls(Protocol):
    """A world that knows which message is a request or an answer, so that calls can fail."""

    def packet(self, event: Event) -> Any:
        """The message of a delivery, with the id of its call."""


@runtime_checkable
class SupportsTimeAdvance(Protocol):
    """A world in which time can pass for a node without an event."""

    def pass_time(self, node: int, seconds: float) -> None:
        """So many virtual seconds pass; what is due in them happens."""


@runtime_checkable
class Clocked(Protocol):
    """A world whose nodes share a clock."""

    @property
    def now(self) -> float:
        """The virtual time in seconds."""


@runtime_checkable
class Deferring(Protocol):
    """A world whose steps can be written down later, many at a time, which is quicker."""

    def noted(self, step: Step) -> object:
        """What `facts` needs of the step that has just happened; nothing that follows changes it."""

    def facts(self, noted: Sequence[Any]) -> Sequence[Facts]:
        """Those of several steps of this run."""


def turning(world: World) -> SupportsTurns | None:
    """The part of a world that stops nodes between turns."""
    return world if isinstance(world, SupportsTurns) else None


def calling(world: World) -> SupportsCalls | None:
    """The part of a world that knows calls."""
    return world if isinstance(world, SupportsCalls) else None


def ageing(world: World) -> SupportsTimeAdvance | None:
    """The part of a world that lets time pass."""
    return world if isinstance(world, SupportsTimeAdvance) else None


def clocked(world: World) -> Clocked | None:
    """The part of a world that has one clock."""
    return world if isinstance(world, Clocked) else None


def deferring(world: World) -> Deferring | None:
    """The part of a world that tells of steps later."""
    return world if isinstance(world, Deferring) else None


def calls_of(world: World) -> CallTree | None:
    """The calls between services so far, in a world that knows of them."""
    found: CallTree | None = getattr(world, "calls", None)
    return found


def reads_clock(world: World) -> bool:
    """Has a node looked at the time?  From then on the time is part of its state."""
    return bool(getattr(world, "reads_clock", False))


def has_workers(world: World) -> bool:
    """Could several workers of a server have taken one connection, in any run so far?"""
    return bool(getattr(world, "has_workers", False))


def due_of(world: object, event: Event) -> float:
    """When an armed timer is due, in virtual seconds, in a world that says it by `due(event)`; else 0."""
    due = getattr(world, "due", None)
    return 0.0 if due is None else float(due(event))


def now_of(world: object) -> float:
    """The virtual time in seconds, in a world of one clock, which says it by `now`; else 0."""
    return float(getattr(world, "now", 0.0))


def unseen_errors(world: object) -> Sequence[str]:
    """Errors of the program that nothing has looked at when a run is over; most worlds know of none."""
    find = getattr(world, "unseen_errors", None)
    return find() if find is not None else ()


def cut_off(world: object) -> Sequence[str]:
    """Timers (`host!name`) that only the end of the run keeps from firing; most worlds have no such end."""
    find = getattr(world, "cut_off", None)
    return find() if find is not None else ()


def never_shown(world: object) -> Sequence[str]:
    """Nodes that are up, but had nothing to show when an invariant asked for them, nor have it now."""
    find = getattr(world, "never_shown", None)
    return find() if find is not None else ()


def last_log_lines(world: object) -> Mapping[str, str]:
    """Where requests of clients were not carried out: nodes that may say why -> the last line of each."""
    find = getattr(world, "last_words", None)
    return find() if find is not None else {}


def out_of_reach(world: object) -> Sequence[str]:
    """Who was asked in this run at a port where it listens for its own node alone, each in a sentence."""
    find = getattr(world, "out_of_reach", None)
    return find() if find is not None else ()


BY_INPUT, BY_STATE = "input", "state"


class Reply(NamedTuple):
    """How a program ended an operation: well, or with a refusal.

    why: of a refusal.  cause: of it, where the program knows that the operation is meant to succeed:
    `BY_INPUT` if it never can, `BY_STATE` if it may another time.
    """

    operation: str
    well: bool
    why: str = ""
    cause: str = ""


def replies_of(world: object) -> Sequence[Reply]:
    """What programs that read operations have answered in this run; most worlds have none."""
    find = getattr(world, "replies", None)
    return find() if find is not None else ()
