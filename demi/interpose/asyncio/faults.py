"""What the outside does to asyncio hosts: inputs, crashes and their disks, cuts, clocks.

Inputs with reserved names, all `ext:name(...)`: the faults of `network/service_faults.py`;
`power_loss(a)`, `torn_write(a)` (crashes that lose unsynced writes), `skew(a)` (args: seconds, clock),
`interrupt(a)` (args: turns; the next event of a stops after so many turns of its loop, see `timers.py`),
`time_passes(a)` (args: seconds): the timers due by then fire in one event, in their order; `pause(a)` and
`resume(a)`: see `network/faults.py`.

Not here: what happens to a message on its way (`network/on_the_way.py`), generating externals (`demi/fuzz`).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, ClassVar

from demi.core.events import INTERRUPT, TIME_PASSES, External, Kind
from demi.interpose.asyncio.lifecycle import ServiceLifecycle
from demi.interpose.asyncio.timers import Turns
from demi.interpose.network.connection_faults import ConnectionFaults
from demi.interpose.network.faults import PAUSES, turns_of
from demi.interpose.network.service_faults import SERVICE, seconds_of
from demi.machine.disk import CRASHES

RESERVED = (*SERVICE, *CRASHES, *PAUSES, "skew", INTERRUPT, TIME_PASSES)


class HostFaults(ConnectionFaults):
    """Its hosts can also be started by the outside."""

    __slots__ = ()

    refused: ClassVar[Mapping[Kind, str]] = {}

    def _kill(self, node: int) -> None:
        self._world.stop(node, "process")


class FaultyHosts(ServiceLifecycle):
    """The part of `AsyncioWorld` that does what the outside wants; see `Connected` and `Connecting`."""

    def pass_time(self, node: int, seconds: float) -> None:
        """Timers fire for so long."""
        raise NotImplementedError

    @property
    def held(self) -> set[tuple[int, int]]:
        """Directions that deliver nothing."""
        found: set[tuple[int, int]] = self.net.held
        return found

    @property
    def cut(self) -> set[tuple[int, int]]:
        """Links that are cut, in both directions."""
        found: set[tuple[int, int]] = self.net.cut
        return found

    def sever(self, a: int, b: int, one_way: bool) -> None:
        self.wires.cut(a, b, one_way)

    def mend(self, a: int, b: int, one_way: bool) -> None:
        self.wires.heal(a, b, one_way)

    def inject(self, node: int, external: External) -> None:
        label = external.label
        if label in CRASHES:
            self.stop(node, CRASHES[label])
            return
        host = self.hosts[node]
        assert host is not None  # a precondition
        if label == "skew":
            seconds = seconds_of(external, 3600.0)
            if isinstance(external.args, dict) and external.args.get("clock") == "monotonic":
                host.shift(seconds)
            else:
                host.skew += seconds
        elif label == TIME_PASSES:
            self.pass_time(node, seconds_of(external, 1.0))
        elif label == INTERRUPT:
            host.turns = host.turns or Turns(host)
            host.turns.stops.append(turns_of(external))
        else:
            self.input_now(node, external)

    def work(self, node: int, function: Callable[[], Any]) -> None:
        self.run(node, function)

    def later(self, node: int, seconds: float, function: Callable[[], Any]) -> None:
        host = self.hosts[node]
        assert host is not None
        until = host.clock.now + seconds
        self.timers.last_until(until, seconds)
        self.timers.arm(host, "delay", until, function, (), host.context)
