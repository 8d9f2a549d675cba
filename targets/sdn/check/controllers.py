"""Invariants about the controllers: they keep probing, track their flow entries and do not leak memory.

These failures do not affect any packet immediately, so they are checked directly, whenever the network
is quiescent.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import cast

from demi.core.invariant import Detail, Invariant, Memory, View
from demi.targets.sdn.view import NetworkView

_Working = tuple[tuple[tuple[str, int], float], ...]


@dataclass(slots=True)
class Discovery:
    """The invariant that every link between switches is probed by LLDP at least every `seconds`."""

    seconds: float
    name: str = "Discovery"
    doc: str = "every working link is probed periodically"

    def start(self) -> Memory:
        """Return the initial memory. It has each port whose link works, and the time since which it does."""
        return None

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        """Report a link that has worked for the whole limit without an LLDP probe."""
        assert isinstance(view, NetworkView)
        world = view.world
        ports = world.wiring.cables
        known = dict.fromkeys(ports, 0.0) if memory is None else dict(cast(_Working, memory))
        memory = tuple(
            (port, known.get(port, world.clock.now))
            for port in ports
            if world.wiring.linked(port) and world.switch(port[0]) is not None
        )
        for port, since in memory if view.settled else ():
            last = world.probed.get(port)
            if world.clock.now < since + self.seconds:
                continue
            if last is None or last < world.clock.now - self.seconds:
                when = "never" if last is None else f"{world.clock.now - last:.1f} s ago"
                text = f"the link at {port[0]}, port {port[1]}, was last probed {when}"
                silent = "silent" if last is not None else "never"
                return memory, Detail((port[0], view.names[0]), text, silent)
        return memory, None


@dataclass(slots=True)
class Correspondence:
    """The invariant that each switch has as many flow entries as the application's `believes()` reports."""

    name: str = "Correspondence"
    doc: str = "each switch has as many flow entries as the application assumes"

    def premise(self, view: View) -> bool:
        """Return whether an application says what it believes."""
        assert isinstance(view, NetworkView)
        controllers = view.world.controllers
        return any(hasattr(app, "believes") for one in controllers for app in one.apps().values())

    def start(self) -> Memory:
        """Return the initial memory, which is None because this invariant keeps none."""
        return None

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        """Compare each application's entry counts with the switches' tables, when quiescent."""
        assert isinstance(view, NetworkView)
        if not view.settled:
            return memory, None
        for controller in view.world.controllers:
            for app in controller.apps().values():
                believes = getattr(app, "believes", None)
                for dpid, count in sorted(believes().items()) if believes else ():
                    name = view.world.topology.switch(dpid)
                    has = _count_entries(view, name)
                    if has is not None and has != count:
                        text = (
                            f"{controller.name} believes in {count} entries of {name}, it has {has}"
                        )
                        role = "too many" if count > has else "too few"
                        return memory, Detail((controller.name, name), text, role)
        return memory, None


def _count_entries(view: NetworkView, name: str) -> int | None:
    """Count a switch's flow entries, excluding table-miss entries. Returns None if it is down."""
    switch = view.world.wiring.switches.get(name)
    if switch is None:
        return None
    return sum(1 for table in switch.forwarding.tables for entry in table if entry.priority)


@dataclass(slots=True)
class Growth:
    """The invariant that a controller gains at most `limit` objects after it is first quiescent."""

    limit: int
    name: str = "MemoryGrowth"
    doc: str = "a controller's memory does not keep growing"

    def start(self) -> Memory:
        """Return the initial memory: no controller's objects have been counted yet."""
        return ()

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        """Compare each controller's object count with the first one measured, when quiescent."""
        assert isinstance(view, NetworkView)
        if not view.settled:
            return memory, None
        sizes = tuple(controller.memory() for controller in view.world.controllers)
        if not memory:
            return sizes, None
        for controller, first, now in zip(view.world.controllers, memory, sizes, strict=True):
            if now - first > self.limit:
                text = f"{controller.name} holds {now - first} objects more than at its first rest"
                return memory, Detail((controller.name,), text)
        return memory, None


def controller_invariants(probes: float, believes: bool, memory: int) -> Sequence[Invariant]:
    """Return the enabled controller invariants.

    Args:
        probes: The most seconds between two link probes, or 0 to not check.
        believes: Whether to compare the application's entry counts with the switches.
        memory: How many objects a controller may gain, or 0 to not check.
    """
    asked: list[Invariant] = []
    if probes:
        asked.append(Discovery(probes))
    if believes:
        asked.append(Correspondence())
    if memory:
        asked.append(Growth(memory))
    return asked
