"""Apply external events to asyncio hosts: inputs, crashes, partitions and clock faults.

Besides the faults of `network/service_faults.py` and `network/faults.py`, these labels are reserved.
`power_loss` and `torn_write` are crashes that lose unsynced writes. `skew` shifts a clock by
`seconds`. `interrupt` preempts the host's next step after some `turns` of its loop, or lets
timers overtake messages and ready threads for some `seconds`. With `collect`, it collects garbage, and with
`read` it splits or joins messages.
`time_passes` fires all timers that are due
within `seconds`, in one event.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import ClassVar

from demi.core.errors import TargetError
from demi.core.events import INTERRUPT, TIME_PASSES, External, Kind
from demi.core.world import COLLECT, FAIL, READ, SAME_TURN, SECONDS
from demi.interpose.asyncio.host import Host
from demi.interpose.asyncio.lifecycle import ServiceLifecycle
from demi.interpose.asyncio.lost_errors import failed_futures, report_lost_errors
from demi.interpose.asyncio.timers import BEFORE_INPUT, Turns
from demi.interpose.breakpoints import has_argument
from demi.interpose.network.connection_faults import ConnectionFaults
from demi.interpose.network.faults import PAUSES, turns_of
from demi.interpose.network.service_faults import SERVICE, seconds_of
from demi.machine.disk import CRASHES

RESERVED = (*SERVICE, *CRASHES, *PAUSES, "skew", INTERRUPT, TIME_PASSES)


class HostFaults(ConnectionFaults):
    """Applies inputs and faults to asyncio hosts, which support every kind of fault."""

    __slots__ = ()

    refused: ClassVar[Mapping[Kind, str]] = {}

    def _kill(self, node: int) -> None:
        """Crash a host's process, keeping what it has written to its files."""
        self._world.stop(node, "process")


class FaultyHosts(ServiceLifecycle):
    """The part of `AsyncioWorld` that carries out faults and inputs."""

    def pass_time(self, node: int, seconds: float) -> None:
        """Fire the timers that are due within some seconds."""
        raise NotImplementedError

    @property
    def held(self) -> set[tuple[int, int]]:
        """The pairs of host indexes between which messages are being delayed, one pair per direction."""
        found: set[tuple[int, int]] = self.net.held
        return found

    @property
    def cut(self) -> set[tuple[int, int]]:
        """The links that are cut, in both directions."""
        found: set[tuple[int, int]] = self.net.cut
        return found

    def sever(self, a: int, b: int, one_way: bool) -> None:
        """Cut the link between two hosts, in one or both directions."""
        self.wires.cut(a, b, one_way)

    def mend(self, a: int, b: int, one_way: bool) -> None:
        """Heal the link between two hosts, in one or both directions."""
        self.wires.heal(a, b, one_way)

    def inject(self, node: int, external: External) -> None:
        """Apply an external event to a host: a crash, a clock fault, an interruption or an input."""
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
        elif label == INTERRUPT and has_argument(external, COLLECT):
            self._collect_garbage(host, fails=external.args[COLLECT] == FAIL)
        elif label == INTERRUPT and has_argument(external, READ):
            self._limit_next_read(host, external)
        elif label == INTERRUPT and has_argument(external, SECONDS):
            seconds = seconds_of(external, 1.0)
            host.mix(b"slow threads until %r" % (host.clock.now + seconds))
            self.timers.allow_overtaking(host.clock.now, seconds)
        elif label == INTERRUPT:
            host.turns = host.turns or Turns(host)
            turns = turns_of(external)
            takes_input = has_argument(external, SAME_TURN) and external.args[SAME_TURN] is True
            host.turns.stops.append(BEFORE_INPUT if takes_input and turns == 1 else turns)
        else:
            self.input_now(node, external)

    def _limit_next_read(self, host: Host, interrupt: External) -> None:
        """Split a host's next message, or leave it unread. Raise TargetError for a bad number of bytes."""
        size = interrupt.args[READ]
        if type(size) is not int:
            raise TargetError(
                f"the argument {READ!r} of an interrupt must be a whole number", where=interrupt.id
            )
        host.first_read = size
        host.mix(b"reads %d bytes" % size)
        if not size:
            host.turns = host.turns or Turns(host)
            host.turns.stops.append(1)

    def _collect_garbage(self, host: Host, fails: bool) -> None:
        """Report a host's lost errors. If `fails` is set, its first unhandled one ends its program."""
        self.run(host.index, host.context.run, report_lost_errors, self.loop, host, self.hosts)
        if fails and host.unhandled is not None and self.current.failure is None:
            self.current.failure = host.unhandled
            self.timers.assume("an error that is only logged is a failure")
            self.stop(host.index, "process")

    def nodes_with_errors(self, also_logged: bool) -> list[int]:
        """Return the idle hosts that have an error which nobody has retrieved, or which was only logged."""
        return [
            host.index
            for host in self.hosts
            if host is not None
            and not (host.between_turns or host.index in self.paused)
            and ((also_logged and host.unhandled is not None) or failed_futures(host))
        ]

    def work(self, node: int, function: Callable[[], object]) -> None:
        """Call a function on a host, and run that host until it is quiescent."""
        self.run(node, function)

    def later(self, node: int, seconds: float, function: Callable[[], object]) -> None:
        """Arm a timer that calls `function` on a host after `seconds`, extending the run if needed."""
        host = self.hosts[node]
        assert host is not None
        until = host.clock.now + seconds
        self.timers.extend_horizon(until, seconds)
        self.timers.arm(host, "delay", until, function, (), host.context)
