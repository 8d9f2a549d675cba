"""A world of unmodified pysyncobj nodes in one process, with one library call per step.

Each node has its own clock. It moves only on the timer `tick` (a small step, never past the election
deadline) and the timer `election` (a jump just past it), so an election is always its own event.
Messages may take any time. A crash runs no clean-up code, and keeps the journal and its metadata.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Sequence
from typing import Any

from demi.confinement.scope import confine_target
from demi.core.errors import DemiError, TargetError
from demi.core.events import Event, External, Kind, remove_sorted
from demi.core.world import Capabilities, Step
from demi.interpose.network.faults import Faults
from demi.interpose.network.model import timer_slot
from demi.interpose.python.call_sites import failure_of
from demi.interpose.random_stream import Stream, stream_seed
from demi.targets.pysyncobj.library import HOST, Files, hold, release
from demi.targets.pysyncobj.links import CONNECTED, DISCONNECTED, Connections
from demi.targets.pysyncobj.machine import Door, Packet, Peer, build
from demi.targets.pysyncobj.observe import ClusterView, election_deadline
from demi.targets.pysyncobj.reading import DELIVER, ELECTION, TIMER, TIMERS, Reading

BOOT: Event = (int(Kind.START), -1, -1, 0)
_ELECTION = timer_slot(ELECTION)
_PAST = 1e-6
_NONE: list[Event] = []

NODES_MAX = 99  # a trace header is input from a stranger: a huge cluster must not hang us
TICK_SECONDS_MAX = 60.0


class PySyncObjWorld(Reading):
    """A cluster of connected pysyncobj nodes n1, n2 and so on.

    Raises TargetError if the installed release cannot be run this way.

    Attributes:
        tick: The seconds by which one tick advances a node's clock.
        batch: The most bytes of log entries per message.
    """

    def __init__(self, nodes: int, tick: float, batch: int = 2**16) -> None:
        if batch < 1:
            raise TargetError(f"pysyncobj needs a batch of at least 1 byte, not {batch}")
        if not 1 <= nodes <= NODES_MAX or not 0 < tick <= TICK_SECONDS_MAX:
            raise TargetError(
                f"pysyncobj needs 1 to {NODES_MAX} nodes and a tick above 0, at most"
                f" {TICK_SECONDS_MAX:g} s, not nodes={nodes} and tick={tick}"
            )
        confine_target()
        self.names: Sequence[str] = tuple(f"n{i + 1}" for i in range(nodes))
        self.index = {name: i for i, name in enumerate(self.names)}
        self.capabilities = Capabilities("fifo", "free")
        self.seed = 0
        self._tick = tick
        self._batch = batch
        self._peers = [Peer(name, i) for i, name in enumerate(self.names)]
        self._closed = False
        hold()
        try:
            self.reset(0)
        except BaseException:
            self.close()
            raise

    # ---- the life of a run

    def reset(self, seed: int) -> Step:
        """Start a new run with all nodes up and connected, and return the boot step."""
        count = len(self.names)
        self.seed = seed
        self.events: list[Event] = []
        self.current = step = Step(BOOT)
        self.links = Connections(self.events, count)
        self.links.step = step
        self._network = self.links.network
        self._doors: list[Door | None] = [None] * count
        self._machines: list[Any] = [None] * count  # Machine, or None while down
        self._graves: list[object] = []  # what crashed stays referenced: no finalizer runs in a run
        self._clocks = [0.0] * count
        self._streams = [Stream(stream_seed(seed, name)) for name in self.names]
        self._files: list[Files] = [{} for _ in self.names]
        self._armings = [dict.fromkeys(TIMERS, 0) for _ in self.names]
        self._last: tuple[Event, Packet] | None = None
        self._view = ClusterView(self.names, self._machines)
        self._outside = Faults(self, "pysyncobj")
        for node in range(count):
            try:
                self._start(node)
            except Exception as error:
                raise TargetError(
                    f"the installed release of pysyncobj cannot be run: {type(error).__name__}: {error}",
                    remedy="install a release from 0.3.11 to 0.3.17",
                ) from error
        for node, door in enumerate(self._doors):
            assert door is not None
            for peer in self._peers:
                if peer.index != node:
                    door.connected(peer)
        HOST.log.clear()
        self._view.update_all()
        return step

    def enabled(self) -> Sequence[Event]:
        """Return the events that can happen next, sorted."""
        return self.events

    def allowed(self, event: Event) -> bool:
        """Return whether an event is currently enabled."""
        index = bisect_left(self.events, event)
        return index < len(self.events) and self.events[index] == event

    def step(self, event: Event) -> Step:
        """Execute an event if it is enabled, and return the resulting step."""
        if not self.allowed(event):
            return Step(event, False)
        return self.take(event)

    def take(self, event: Event) -> Step:
        """Execute an event that is known to be enabled."""
        self.current = self.links.step = step = Step(event)
        kind, node, peer, _ = event
        if kind == DELIVER:
            packet: Packet = self._network.take(event, _NONE)
            self._last = (event, packet)
            self._deliver(node, peer, packet)
        elif kind == TIMER:
            self._fire(node, peer, event)
        else:
            self._outside.take(event)
        if HOST.log:
            step.log = tuple(HOST.log)
            HOST.log.clear()
        self._view.update(node)
        return step

    def observe(self) -> ClusterView:
        """Return the read-only view of the cluster for invariants."""
        return self._view

    def close(self) -> None:
        """Remove the stubs from the library."""
        if not self._closed:
            self._closed = True
            release()

    # ---- one node runs

    def _enter(self, node: int) -> None:
        """Point the library's stubs at this node's clock, random stream and files."""
        HOST.now = self._clocks[node]
        HOST.draw = self._streams[node].random
        HOST.files = self._files[node]

    def _deliver(self, node: int, src: int, packet: Packet) -> None:
        """Deliver a message or a connection notice from `src` to a node."""
        door = self._doors[node]
        assert door is not None  # a crash loses what is in flight to the node
        label, data, read = packet
        self._enter(node)
        try:
            if label == CONNECTED:
                self.links.told.add((node, src))
                self.links.open.add((node, src))
                door.connected(self._peers[src])
            elif label == DISCONNECTED:
                self.links.told.discard((node, src))
                door.disconnected(self._peers[src])
            else:
                door.receive(self._peers[src], read(data))
        except Exception as error:
            self._fail(node, error)

    def _fire(self, node: int, slot: int, event: Event) -> None:
        """Fire a node's tick or election timer: advance its clock, and run one library tick."""
        machine = self._machines[node]
        armings = self._armings[node]
        armings[slot] = n = armings[slot] + 1
        again = (TIMER, node, slot, n)
        self.events[bisect_left(self.events, event)] = again  # the same place in canonical order
        self.current.armed = [again]
        now, deadline = self._clocks[node], election_deadline(machine)
        if slot == _ELECTION:
            self._clocks[node] = max(now, deadline + _PAST)
        elif now <= deadline < now + self._tick:
            self._clocks[node] = deadline  # the library compares with <
        else:
            self._clocks[node] = now + self._tick
        self._enter(node)
        try:
            machine.doTick()
        except Exception as error:
            self._fail(node, error)

    def inject(self, node: int, external: External) -> None:
        """Submit a client command to a node. The library queues it for its next tick."""
        self._enter(node)
        try:
            self._machines[node].command(*self.input(external))
        except Exception as error:
            self._fail(node, error)

    # ---- starting and stopping

    def _start(self, node: int) -> None:
        """Create a node's `SyncObj` and transport, and arm its timers."""
        self._enter(node)
        self._doors[node] = door = Door(node, self.links.post)
        self._machines[node] = build(node, self._peers, door, self._batch)
        for slot in sorted(TIMERS):
            event = (TIMER, node, slot, self._armings[node][slot])
            insort(self.events, event)
            self.current.armed = [*self.current.armed, event]

    def boot(self, node: int) -> None:
        """Restart a node on its old journal, and begin connecting it to its running peers."""
        try:
            self._start(node)
        except Exception as error:
            self._fail(node, error)
            return
        for other in range(len(self.names)):
            if other != node and self.alive(other):
                self.links.connect(node, other)

    def stop(self, node: int) -> None:
        """Crash a node: discard its state except for the journal, its timers and its connections."""
        self._graves.append(self._machines[node])
        self._machines[node] = self._doors[node] = None
        for slot, n in sorted(self._armings[node].items()):
            event = (TIMER, node, slot, n)
            if remove_sorted(self.events, event):
                self.current.cancelled = [*self.current.cancelled, event]
                self._armings[node][slot] = n + 1
        self.links.died(node, [other for other in range(len(self.names)) if other != node])

    def _fail(self, node: int, error: Exception) -> None:
        """Crash a node whose library call raised, and record the failure in the step."""
        if isinstance(error, DemiError):
            raise error
        self.stop(node)
        self._outside.refresh()
        self.current.failure = failure_of(self.names[node], error)

    def alive(self, node: int) -> bool:
        """Return whether a node is running."""
        return self._machines[node] is not None

    # ---- what the outside does

    @property
    def held(self) -> set[tuple[int, int]]:
        """The stalled (source, destination) directions."""
        return self.links.held

    @property
    def cut(self) -> set[tuple[int, int]]:
        """The pairs of nodes that are partitioned."""
        return self.links.cut

    def sever(self, a: int, b: int, one_way: bool) -> None:
        """Partition two nodes or, with `one_way`, stall the direction from `a` to `b`."""
        self.links.sever(a, b, one_way)

    def mend(self, a: int, b: int, one_way: bool) -> None:
        """Undo `sever`, and reconnect the two nodes if both are running."""
        self.links.mend(a, b, one_way)
        if not one_way and self.alive(a) and self.alive(b):
            self.links.connect(a, b)

    def offer(self, externals: Sequence[External]) -> list[Event]:
        """Offer external inputs, and return their events."""
        return self._outside.offer(externals)

    def withdraw(self, event: Event) -> None:
        """Withdraw an external input that was offered and not yet executed."""
        self._outside.withdraw(event)

    def input(self, external: External) -> tuple[Any, ...]:
        """Return the arguments of a `command` input. Raises TargetError for any other input."""
        if external.label != "command":
            raise TargetError(
                f"pysyncobj has no input {external.label!r}",
                where=external.id,
                remedy="known: command",
            )
        args = external.args
        if not isinstance(args, dict) or "value" not in args:
            return (args,)
        return (args["value"], bytes(args["size"])) if args.get("size") else (args["value"],)

    # ---- no checkpoints: re-execution is exact, and a copy of foreign objects is not

    def checkpoint(self) -> object:
        """Raise NotImplementedError: pysyncobj nodes cannot be checkpointed."""
        raise NotImplementedError(
            "pysyncobj nodes cannot be checkpointed; run the schedule again instead"
        )

    def restore(self, saved: object) -> None:
        """Raise NotImplementedError: pysyncobj nodes cannot be restored from a checkpoint."""
        raise NotImplementedError(
            "pysyncobj nodes cannot be checkpointed; run the schedule again instead"
        )
