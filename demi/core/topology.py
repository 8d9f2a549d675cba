"""Define how a world describes a simulated network of switches."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple, Protocol, runtime_checkable

import msgspec

from demi.core.invariant import Violation
from demi.core.locations import CodePoint


class Link(msgspec.Struct, frozen=True, array_like=True):
    """A cable between two switches. A port is 0 if it is unknown."""

    switch: str
    port: int
    other: str
    other_port: int


class Hop(msgspec.Struct, frozen=True, omit_defaults=True):
    """A switch on the way of a packet, and the names of the flow entries that match it there."""

    switch: str
    entries: tuple[str, ...] = ()


class Way(msgspec.Struct, frozen=True, omit_defaults=True):
    """How the packets that a violation is about pass through the network in the end.

    Attributes:
        end: `lost`, `drop`, `loop`, `controller` or `delivered`.
        why: For `lost`, the switch's reason, such as `down 2`. For `delivered`, the host.
    """

    source: str
    destination: str
    hops: tuple[Hop, ...]
    end: str
    why: str = ""


class NetworkReport(NamedTuple):
    """The network at the end of a run. Each initial entry is a switch, a name and the stack that sent it."""

    switches: tuple[str, ...]
    links: tuple[Link, ...]
    way: Way | None
    initial_entries: Sequence[tuple[str, str, Sequence[CodePoint]]]


@runtime_checkable
class SupportsTopology(Protocol):
    """A world that simulates a network of switches."""

    @property
    def network_time(self) -> float:
        """The virtual time in seconds."""

    def describe_topology(
        self, config: Mapping[str, object], violation: Violation | None
    ) -> NetworkReport:
        """Return the network of the run that has just ended."""

    def is_simulator_file(self, path: str) -> bool:
        """Return whether a source file belongs to the network or to a controller's framework."""
