"""Define what a node with threads or processes is to the simulated network."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from hashlib import blake2b
from typing import Any

from demi.core.world import PlaceVisit
from demi.interpose.breakpoints import Breakpoints
from demi.interpose.random_stream import Stream, stream_seed
from demi.machine.tcp import OUT

NVAL = 32
"""The poll bit of a descriptor that is not open."""


def usual_address(index: int) -> str:
    """Return the address of the node with this index, unless its target gives it another."""
    return f"10.0.{index // 250}.{index % 250 + 1}"


class NodeHost:
    """The address, random stream and input history of one node.

    Attributes:
        clock: The index of the clock that the node uses.
    """

    runnable: Collection[object] = ()
    """The threads that could run now. A node of processes has none between two steps."""

    def __init__(self, index: int, name: str, clock: int = 0) -> None:
        """Create the node with this index and name, which reads the clock with the index `clock`."""
        self.index = index
        self.name = name
        self.clock = clock
        self.address = usual_address(index)
        self.further_addresses: Sequence[str] = ()
        self.epoch = 0
        """How often it has been restarted in this run."""
        self.changes = 0
        """How often its descriptors have changed, over all runs."""
        self.durable: dict[str, Any] = {}
        """State that survives a crash."""
        self.past: list[object] = []
        """The inputs that it has received since `history` was last called."""
        self.machine: Any = None
        """Its addresses and ports since it was last started."""
        self.visits: list[PlaceVisit] | None = None
        """The places that its threads have reached, while they are being recorded."""
        self._history = blake2b(digest_size=12)
        self.reset(0)

    def reset(self, seed: int) -> None:
        """Return to the state of a machine that has just been switched on."""
        self.up = False
        self.serving = ""
        """The id of the call that it works for in this step."""
        stream_name = f"{self.name}/{self.epoch}" if self.epoch else self.name
        self.random = Stream(stream_seed(seed, stream_name))
        self.changes += 1
        self.ended = ""
        """How its program ended by itself, such as `signal 15` or `code 3`."""
        self.breakpoints = Breakpoints()
        self.stops: list[int] = []
        """For each of its next steps, the point at which that step is preempted."""
        self.stop = 0
        """That point for the current step; 0 for none."""

    def begin(self, seed: int) -> None:
        """Start a new run."""
        self.epoch, self._history = 0, blake2b(digest_size=12)
        self.durable.clear()
        self.past.clear()
        self.visits = None
        self.reset(seed)

    def history(self) -> bytes:
        """Return a digest of all its inputs in this run, which determine its state."""
        for received in self.past:
            self._history.update(f"{received!r};".encode("utf-8", "surrogatepass"))
        self.past.clear()
        return self._history.digest()

    def __repr__(self) -> str:
        return f"<host {self.name}>"


class Waitable:
    """An object with a descriptor that threads can wait for."""

    __slots__ = ("bits", "error", "host", "seats", "timeout", "watch")

    def __init__(self, host: NodeHost) -> None:
        self.host = host
        self.watch: list[Any] = []
        """The threads that wait for its next change."""
        self.seats: list[Any] = []
        """The poll objects that watch it permanently."""
        self.error = 0
        """An errno that is reported once."""
        self.bits = OUT
        """The poll bits that are set."""
        self.timeout: float | None = None
        """0 if its descriptor is non-blocking."""

    def changed(self) -> None:
        """React to a change of `bits`."""
