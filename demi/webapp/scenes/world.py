"""Present two racing requests as a `World`.

The nodes are the requests `A` and `B` and the databases. An event is a statement that reaches its database.
If the statement has to wait for a lock, the attempt is a step all the same, and the step that frees the lock
sends a `resume` event. An enabled event therefore never disappears, which systematic exploration relies on.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence
from hashlib import blake2b

from demi.core.errors import TargetError
from demi.core.events import Event, External, Kind
from demi.core.invariant import View
from demi.core.world import Capabilities, Step
from demi.databases.model import SQLITE
from demi.databases.statements import ANY_TABLE
from demi.dpor.dependence import TableAccess
from demi.webapp.scenes.execution import Breakpoint, Execution
from demi.webapp.scenes.messages import Request
from demi.webapp.scenes.racing_request import Access
from demi.webapp.scenes.scene import Scene, StartState

REQUEST_NODES = ("A", "B")
_SQLITE_WRITE_LOCK = "the write lock of SQLite"


class SceneWorld(View):
    """Two racing requests as a `World`, and as the `View` that invariants see of it.

    The methods without a docstring, and their names, are those of the protocol in `core/world.py`.

    Args:
        scene: The scene in which the requests run.
        start: The content of the databases at the start of each run.
        requests: The requests `A` and `B`.
        focus: The tables whose statements are events, or None for all. A statement on another table
            is folded into the step before it.
    """

    capabilities = Capabilities(
        how="in forks of a test", given="the order of work between statements"
    )

    def __init__(
        self,
        scene: Scene,
        start: StartState,
        requests: Sequence[Request],
        focus: Collection[str] | None,
    ) -> None:
        self._scene = scene
        self._start = start
        self._requests = requests
        self._focus = focus
        self.names = (*REQUEST_NODES, *scene.databases)
        self.touched = range(len(self.names))
        self._node_of = {copy: self.names.index(name) for name, copy in scene.databases.items()}
        self._execution: Execution | None = None
        self._events: dict[Event, tuple[Access, str]] = {}
        self._enabled: dict[int, Event] = {}
        self._last_access = TableAccess(frozenset(), frozenset())
        self.breakpoint: Breakpoint | None = None

    @property
    def execution(self) -> Execution:
        """The run in progress."""
        assert self._execution is not None, "reset comes first"
        return self._execution

    def reset(self, seed: int) -> Step:
        """Start a new execution of both requests, each up to its first database access."""
        self.close()
        self._execution = Execution(self._scene, self._start, self._requests, self._focus)
        self._events = {}
        self._enabled = {}
        self._execution.breakpoint = self.breakpoint
        for index in range(len(REQUEST_NODES)):
            self._execution.start(index)
        return Step((int(Kind.START), -1, 0, 0), sent=self._new_events())

    def _new_events(self) -> list[Event]:
        """Enable an event for each request that has come to a statement, and return these events."""
        sent = []
        for index, worker in self.execution.workers.items():
            access = worker.pending
            if (
                access is not None
                and index not in self._enabled
                and self.execution.can_proceed(index)
            ):
                channel = int(Kind.DELIVER), self._node_of[access.link.database], index
                event = (*channel, sum(known[:3] == channel for known in self._events))
                self._events[event] = access, "resume " * worker.is_blocked + access.statement.label
                self._enabled[index] = event
                sent.append(event)
        return sent

    def access_of(self, event: Event) -> Access:
        """Return the statement that an event delivers."""
        return self._events[event][0]

    def call_of(self, event: Event) -> tuple[int, int]:
        """Return the request of an event, and the number of the `DatabaseCall` that leads to it."""
        access = self.access_of(event)
        return access.request, access.call.number

    def enabled(self) -> list[Event]:
        """Return the next database access of each request that can proceed."""
        return sorted(self._enabled.values())

    def allowed(self, event: Event) -> bool:
        """Return whether an event is enabled."""
        return event in self._enabled.values()

    def step(self, event: Event) -> Step:
        """Take an event if it is enabled, and otherwise return a step that says it was not."""
        return self.take(event) if self.allowed(event) else Step(event, enabled=False)

    def take(self, event: Event) -> Step:
        """Let a request make its held database access and run up to its next one."""
        execution = self.execution
        access = self.access_of(event)
        worker = execution.workers[access.request]
        del self._enabled[access.request]
        before = set(execution.accesses)
        execution.proceed(access.request)
        folded = [
            other for other in execution.accesses if other not in before and other is not access
        ]
        log = [f"folded: {_summarize(folded)}"] if folded else []
        # A request that ends gives up the locks of a transaction that it has left open.
        dropped = (
            {table for link in worker.links for table in link.locks} if worker.response else set()
        )
        sent = self._new_events()
        # A server executes the statement that waited as soon as its lock is free.
        woken = [self.access_of(other) for other in sent if other[2] != access.request]
        self._last_access = _table_access([access, *folded, *woken], dropped)
        return Step(event, sent=sent, log=log, involved=(access.request,))

    def last_table_access(self) -> TableAccess:
        """Return which tables the last step accessed."""
        return self._last_access

    def observe(self) -> SceneWorld:
        """Return the world itself, which is its own view."""
        return self

    def state(self, node: int) -> dict[str, object]:
        """Return the status of a request, or for a database the number of writes per table."""
        if node >= len(REQUEST_NODES):
            workers = self.execution.workers.values()
            waiting = [worker.pending for worker in workers if worker.is_blocked]
            writes = Counter(
                table
                for access in self.execution.accesses
                if self._node_of[access.link.database] == node and access not in waiting
                for table in sorted(access.statement.writes)
                if self._focus is None or table in self._focus
            )
            return {"writes": dict(writes)}
        worker = self.execution.workers[node]
        status = "waits for a lock" if worker.is_blocked else "runs"
        if worker.response is not None:
            status = f"answered {worker.response.status}"
        return {"request": self._requests[node].operation, "status": status}

    def quiescent(self) -> bool:
        """Return whether no request can proceed."""
        return not self._enabled

    def digest(self) -> bytes:
        """Return a hash of the statements so far and of the enabled events."""
        # The rows hold times and tokens, so the history stands for the state.
        history = [(access.request, access.statement.text) for access in self.execution.accesses]
        return blake2b(repr((history, self.enabled())).encode(), digest_size=16).digest()

    def node_digest(self, node: int) -> str:
        """Return a short hash of a node's state."""
        return blake2b(repr(self.state(node)).encode(), digest_size=4).hexdigest()

    def label(self, event: Event) -> str:
        """Return the label of an event."""
        return self._events[event][1]

    def fingerprint(self, event: Event) -> object:
        """Return the text of an event's statement, which identifies it across runs."""
        return self.access_of(event).statement.text

    def payload(self, event: Event) -> dict[str, str]:
        """Return the statement of an event and the source lines that sent it."""
        access = self.access_of(event)
        return {"at": " < ".join(access.call.frames[:2]), "sql": access.statement.text}

    def offer(self, externals: Sequence[External]) -> list[Event]:
        """Accept an empty list only. Raise TargetError for any input or fault."""
        if externals:
            raise TargetError(
                "inputs and faults cannot be added to a race that pytest --demi-races has found"
            )
        return []

    def withdraw(self, event: Event) -> None:
        """Do nothing, since nothing can be offered."""

    def external(self, event: Event) -> External:
        """Raise KeyError: this world has no external events."""
        raise KeyError(event)

    def in_flight(self, dst: int, src: int) -> list[Event]:
        """Return the enabled events from `src` to `dst`."""
        return [event for event in self.enabled() if event[1:3] == (dst, src)]

    def channels(self) -> list[tuple[int, int]]:
        """Return the (destination, source) pairs that have an enabled event."""
        return [event[1:3] for event in self.enabled()]

    def checkpoint(self) -> object:
        """Raise NotImplementedError: this world has no checkpoints."""
        raise NotImplementedError

    def restore(self, saved: object) -> None:
        """Raise NotImplementedError: this world has no checkpoints."""
        raise NotImplementedError

    def close(self) -> None:
        """End the current execution, if there is one."""
        if self._execution is not None:
            self._execution.close()


def _summarize(accesses: Sequence[Access]) -> str:
    """Return a short summary of statements, counted by their label."""
    counts = Counter(access.statement.label for access in accesses)
    parts = [
        label if count == 1 else f"{count} × {label}" for label, count in sorted(counts.items())
    ]
    return ", ".join(parts[:4]) + (f" and {len(parts) - 4} more" if len(parts) > 4 else "")


def _table_access(accesses: Sequence[Access], dropped_locks: set[str]) -> TableAccess:
    """Return what a step reads and writes, which tells exploration whether two steps commute."""
    reads = {ANY_TABLE}
    writes = set(dropped_locks)
    for access in accesses:
        statement = access.statement
        locks = access.held_locks if statement.ends_transaction else statement.locks
        database = access.link.database
        reads |= statement.reads
        writes |= locks | database.indirectly_written(locks)
        if database.address.engine == SQLITE and (locks or dropped_locks):
            writes.add(_SQLITE_WRITE_LOCK)
    return TableAccess(frozenset(reads), frozenset(writes))
