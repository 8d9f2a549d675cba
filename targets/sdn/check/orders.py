"""Check whether an application's flow tables depend on the order of messages from different switches.

The recorded messages are replayed to fresh copies of the application in other orders, keeping each
switch's own order and the original arrival times. Two copies that disagree reveal the bug without a
second controller. Shadow switches answer each copy, so it needs no network.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

from demi.authoring.order_independence import Order, one_swap
from demi.core.invariant import Detail, Memory, View
from demi.targets.sdn.check.eventual import at_rest
from demi.targets.sdn.controllers.imagined import Imagined
from demi.targets.sdn.controllers.interface import Controller
from demi.targets.sdn.controllers.observed import Observed, Told
from demi.targets.sdn.controllers.wrapped import Wrapped
from demi.targets.sdn.network.tables import content
from demi.targets.sdn.openflow import readable
from demi.targets.sdn.openflow.messages import PORT_DELETED, decode_port_descriptions
from demi.targets.sdn.openflow.wire import Type
from demi.targets.sdn.view import NetworkView

Tables = dict[int, frozenset[bytes]]


class Copy:
    """A fresh copy of a controller application. It receives its k-th message at `times[k]`."""

    def __init__(self, controller: Controller, seed: int, times: list[float]) -> None:
        """Start the controller afresh with this seed, and prepare shadow switches that record its flow
        entries.
        """
        controller.start(seed)
        self._controller = controller
        self._times = iter(times)
        self.imagined = Imagined(controller)

    def feed(self, told: Told) -> None:
        """Deliver one recorded switch message to the copy, and let it react."""
        controller = self._controller
        dpid = told.dpid
        controller.advance(max(0.0, next(self._times) - controller.now))
        if told.ports is not None:
            self.imagined.ports(dpid, dict(told.ports))
        elif not told.data:
            self.imagined.leave(dpid)
        elif told.data[1] == Type.PORT_STATUS:
            ports = decode_port_descriptions(told.data[16:])
            gone = told.data[8] == PORT_DELETED
            self.imagined.ports(dpid, dict.fromkeys(ports, False) if gone else ports)
        elif dpid in self.imagined.switches:
            controller.feed(dpid, told.data)
        self.imagined.run()

    def tables(self) -> Tables:
        """Return the flow entries that the application has installed, by datapath id."""
        return {dpid: content(it) for dpid, it in sorted(self.imagined.switches.items())}


@dataclass(slots=True)
class OrderIndependent:
    """The invariant that the first controller's flow entries do not depend on the order of switch messages.

    Attributes:
        make: Creates another instance of the controller.
    """

    orders: int
    make: Callable[[], Controller]
    name: str = "OrderDependent"
    doc: str = (
        "an application's flow entries do not depend on the order of messages from different "
        "switches"
    )
    _spare: list[Controller] = field(default_factory=list)

    def start(self) -> Memory:
        """Return the initial memory: no switch messages have been checked yet."""
        return 0

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        """Replay the recorded messages in other orders, and report a swap that changes the flow tables."""
        assert isinstance(view, NetworkView)
        first = _find_observer(view.world.controllers[0])
        if not at_rest(view.world) or first is None or len(first.notes) == memory:
            return memory, None
        if not self._spare:
            self._spare.append(self.make())
        notes = tuple(first.notes)
        seed = view.world.seed

        def tables_after(order: Order) -> Tables:
            """Return the flow tables that a fresh copy installs when it gets the messages in this order."""
            copy = Copy(self._spare[0], seed, [told.now for told in notes])
            for index in order:
                copy.feed(notes[index])
            return copy.tables()

        found = one_swap([told.dpid for told in notes], tables_after, self.orders, seed)
        if found is None:
            return len(notes), None
        pair = next((notes[a], notes[b]) for a, b in zip(*found, strict=True) if a != b)
        return len(notes), _detail(view, pair, *map(tables_after, found))


def _find_observer(controller: Controller) -> Observed | None:
    """Return the `Observed` wrapper around a controller, or None."""
    while isinstance(controller, Wrapped):
        if isinstance(controller, Observed):
            return controller
        controller = controller.inner
    return None


def _detail(view: NetworkView, pair: tuple[Told, Told], first: Tables, second: Tables) -> Detail:
    """Describe a pair of messages whose two orders lead to the tables `first` and `second`."""
    note, other = pair
    name = view.world.topology.switch
    differ = [
        dpid for dpid in sorted(first.keys() | second.keys()) if first.get(dpid) != second.get(dpid)
    ]
    text = (
        f"the entries of {', '.join(map(name, differ))} depend on which comes first: "
        f"{name(note.dpid)} {_brief(note)}, or {name(other.dpid)} {_brief(other)}"
    )
    return Detail((name(note.dpid), name(other.dpid)), text)


def _brief(told: Told) -> str:
    """Describe a recorded switch message in a few words."""
    if told.ports is not None:
        return "connects"
    if not told.data:
        return "is gone"
    if told.data[1] == Type.PORT_STATUS:
        said = readable.readable(told.data)
        return f"says that port {said['port']} is {said['link']}"
    return f"sends {readable.label(told.data)}"
