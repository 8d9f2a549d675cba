"""Do the tables that an application wants depend on the order in which switches speak?

What switches told a controller is told to fresh copies of its application in other orders; the messages of
one switch keep theirs.  Two such copies are two controllers that hear the same and disagree, so the defect
shows with one controller and without luck.  The k-th message comes when the k-th came in the run.

Imagined switches answer an application, so a copy needs no network.

Not here: the orders (`demi/authoring/order_independence.py`).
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
    """A fresh copy of an application; times: when the k-th message comes."""

    def __init__(self, controller: Controller, seed: int, times: list[float]) -> None:
        controller.start(seed)
        self._controller = controller
        self._times = iter(times)
        self.imagined = Imagined(controller)

    def feed(self, told: Told) -> None:
        """A switch says something."""
        controller, dpid = self._controller, told.dpid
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
        """What the application wants of each switch."""
        return {dpid: content(it) for dpid, it in sorted(self.imagined.switches.items())}


@dataclass(slots=True)
class OrderIndependent:
    """Asked at rest, of what the first controller was told.  make: another controller like it."""

    orders: int
    make: Callable[[], Controller]
    name: str = "OrderDependent"
    doc: str = (
        "what an application wants of its switches does not depend on the order of their messages"
    )
    _spare: list[Controller] = field(default_factory=list)

    def start(self) -> Memory:
        return 0

    def check(self, view: View, memory: Memory) -> tuple[Memory, Detail | None]:
        assert isinstance(view, NetworkView)
        first = _observed(view.world.controllers[0])
        if not at_rest(view.world) or first is None or len(first.notes) == memory:
            return memory, None
        if not self._spare:
            self._spare.append(self.make())
        notes, seed = tuple(first.notes), view.world.seed

        def shown(order: Order) -> Tables:
            copy = Copy(self._spare[0], seed, [told.now for told in notes])
            for at in order:
                copy.feed(notes[at])
            return copy.tables()

        found = one_swap([told.dpid for told in notes], shown, self.orders, seed)
        if found is None:
            return len(notes), None
        pair = next((notes[a], notes[b]) for a, b in zip(*found, strict=True) if a != b)
        return len(notes), _detail(view, pair, *map(shown, found))


def _observed(controller: Controller) -> Observed | None:
    while isinstance(controller, Wrapped):
        if isinstance(controller, Observed):
            return controller
        controller = controller.inner
    return None


def _detail(view: NetworkView, pair: tuple[Told, Told], first: Tables, second: Tables) -> Detail:
    """pair: those whose order matters.  first, second: the tables after either order."""
    one, other = pair
    name = view.world.topology.switch
    differ = [
        dpid for dpid in sorted(first.keys() | second.keys()) if first.get(dpid) != second.get(dpid)
    ]
    text = (
        f"the entries of {', '.join(map(name, differ))} depend on which comes first: "
        f"{name(one.dpid)} {_brief(one)}, or {name(other.dpid)} {_brief(other)}"
    )
    return Detail((name(one.dpid), name(other.dpid)), text)


def _brief(told: Told) -> str:
    """What a switch said, in a few words."""
    if told.ports is not None:
        return "connects"
    if not told.data:
        return "is gone"
    if told.data[1] == Type.PORT_STATUS:
        said = readable.readable(told.data)
        return f"says that port {said['port']} is {said['link']}"
    return f"sends {readable.label(told.data)}"
