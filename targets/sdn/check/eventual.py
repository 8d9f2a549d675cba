"""Eventual correctness of several controllers, after Panda et al. (NSDI'17).

A part is a group of controllers that can reach each other, with the switches that only they reach.
Nothing is required across parts, since no design could guarantee it. The invariants are checked only
when the network is quiescent and the time allowed for convergence has passed.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

from demi.core.invariant import Detail, Invariant, Memory, View, is_quiescent
from demi.targets.sdn.controllers.observed import Informed
from demi.targets.sdn.flight import control_link
from demi.targets.sdn.network.switch import Switch
from demi.targets.sdn.network.tables import content
from demi.targets.sdn.scl.proxy import PERIOD
from demi.targets.sdn.view import NetworkView

if TYPE_CHECKING:
    from demi.targets.sdn.world import NetworkWorld


class Part(NamedTuple):
    """A partition of the control network: connected controllers, and the switches that only they reach."""

    controllers: Mapping[str, Informed]
    switches: Mapping[str, Switch]


def parts(world: NetworkWorld) -> list[Part]:
    """Return the partitions of the control network, ordered by their first controller."""
    alive = [node for node, controller in enumerate(world.controllers) if controller.alive]
    groups: list[list[int]] = []
    while alive:
        group = [alive.pop(0)]
        for node in group:
            near = [other for other in alive if control_link(node, other) not in world.parted]
            group += near
            alive = [other for other in alive if other not in near]
        groups.append(sorted(group))
    reached = [{switch for node, switch in world.open if node in group} for group in groups]
    found = []
    for index, group in enumerate(groups):
        elsewhere = set().union(*reached[:index], *reached[index + 1 :])
        switches = {}
        for node in sorted(reached[index] - elsewhere):
            switch = world.wiring.switches[world.names[node]]
            if switch is not None:
                switches[world.names[node]] = switch
        knowing = {world.names[node]: world.controllers[node] for node in group}
        informed = {
            name: controller
            for name, controller in knowing.items()
            if isinstance(controller, Informed)
        }
        found.append(Part(informed, switches))
    return found


def at_rest(world: NetworkWorld) -> bool:
    """Return whether the network is quiescent, with no blocked channel or paused controller."""
    return is_quiescent(world.events) and not world.held and not world.paused


Question = Callable[[Part], Iterator[Detail]]


@dataclass(slots=True)
class Eventually:
    """An invariant that runs the check `ask` on every control-network partition, when quiescent."""

    name: str
    doc: str
    ask: Question

    def start(self) -> Memory:
        """Return the initial memory, which is None because this invariant keeps none."""
        return None

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        """Return the first problem in any partition, if the network is quiescent."""
        assert isinstance(view, NetworkView)
        if not at_rest(view.world):
            return memory, None
        found = (detail for part in parts(view.world) for detail in self.ask(part))
        return memory, next(found, None)


def _check_awareness(part: Part) -> Iterator[Detail]:
    """Yield a violation for each port whose real link state differs from what a controller, or its proxy,
    has received.
    """
    for name, switch in part.switches.items():
        for who, informed in part.controllers.items():
            known = informed.heard(switch.dpid)
            yield from _wrong_ports(who, name, known, switch, "has not heard")


def _check_responsiveness(part: Part) -> Iterator[Detail]:
    """Yield the ports whose state a controller's application has not been told correctly."""
    for name, switch in part.switches.items():
        for who, informed in part.controllers.items():
            known = informed.told(switch.dpid)
            yield from _wrong_ports(who, name, known, switch, "does not act on it")


def _wrong_ports(
    who: str, name: str, known: Mapping[int, bool], switch: Switch, what: str
) -> Iterator[Detail]:
    """Yield a violation for each port of a switch whose real state differs from `known`."""
    ports = switch.forwarding.ports
    for port in sorted(known.keys() | ports.keys()):
        up = ports.get(port, False)
        if known.get(port) is not up and (up or known.get(port)):
            state = "has a link" if up else "has no link"
            yield Detail((who, name), f"port {port} of {name} {state}, and {who} {what}")


def _check_agreement(part: Part) -> Iterator[Detail]:
    """Yield the switches for which two controllers want different flow entries."""
    for name, switch in part.switches.items():
        (first, first_view), *others = part.controllers.items()
        for second, other in others:
            count = len(first_view.wants(switch.dpid) ^ other.wants(switch.dpid))
            if count:
                text = f"{first} and {second} want other entries of {name}: {count} differ"
                yield Detail((first, second, name), text)


def _check_installed(part: Part) -> Iterator[Detail]:
    """Yield the switches whose flow entries differ from what a controller wants."""
    for name, switch in part.switches.items():
        has = content(switch)
        for who, informed in part.controllers.items():
            wanted = informed.wants(switch.dpid)
            if has != wanted:
                lacks = len(wanted - has)
                more = len(has - wanted)
                text = f"{name} lacks {lacks} entries that {who} wants, and has {more} others"
                yield Detail((who, name), text)


@dataclass(slots=True)
class Churn:
    """The invariant that flow tables stop changing, rather than being repaired endlessly."""

    name: str = "Churn"
    doc: str = "flow tables stop changing some time after the last event"

    def start(self) -> Memory:
        """Return the initial memory: no version of any flow table has been seen yet."""
        return ()

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        """Report a table that changed shortly before quiescence.

        `memory` has each table's version and time.
        """
        assert isinstance(view, NetworkView)
        world = view.world
        now = world.clock.now
        switches = world.wiring.switches
        versions = [
            -1 if switch is None else switch.forwarding.version for switch in switches.values()
        ]
        before = memory or [(-1, now)] * len(versions)
        memory = tuple(
            old if old[0] == version else (version, now)
            for old, version in zip(before, versions, strict=True)
        )
        if at_rest(world):
            since = {name: when for name, (_, when) in zip(switches, memory, strict=True)}
            for name in [name for part in parts(world) for name in part.switches]:
                if now - since[name] < PERIOD:
                    text = f"{name} was still changed {now - since[name]:.1f} s before rest"
                    return memory, Detail((name,), text)
        return memory, None


def eventual_invariants() -> Sequence[Invariant]:
    """Return the invariants that several controllers must eventually satisfy."""
    return [
        Eventually(
            "Awareness", "connected controllers have learned the same link states", _check_awareness
        ),
        Churn(),
        Eventually(
            "Agreement", "connected controllers want the same flow entries", _check_agreement
        ),
        Eventually(
            "Installed",
            "each switch has the flow entries that its controllers want",
            _check_installed,
        ),
        Eventually(
            "Responsive", "controllers act on the current link states", _check_responsiveness
        ),
    ]
