"""Apply external events to asyncio hosts: inputs, crashes, partitions and clock faults."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import ClassVar

from demi.core.events import External, Kind
from demi.faults import kinds
from demi.faults.arguments import (
    bytes_read,
    duration_of,
    fails_on_lost_error,
    seconds_of,
    shifts_monotonic_clock,
    takes_input_in_same_turn,
    turns_of,
)
from demi.faults.recognize import kind_of
from demi.interpose.asyncio.host import Host
from demi.interpose.asyncio.lifecycle import ServiceLifecycle
from demi.interpose.asyncio.lost_errors import failed_futures, report_lost_errors
from demi.interpose.asyncio.timers import BEFORE_INPUT, Turns
from demi.interpose.network.connection_faults import ConnectionFaults


class HostFaults(ConnectionFaults):
    """Applies inputs and faults to asyncio hosts, which support every kind of fault."""

    __slots__ = ()

    refused: ClassVar[Mapping[Kind, str]] = {}

    def _kill(self, node: int) -> None:
        """Crash a host's process, keeping what it has written to its files."""
        self._world.stop(node)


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
        kind = kind_of(external)
        if kind is not None and kind.stops_node:
            self.stop(node, external)
            return
        host = self.hosts[node]
        assert host is not None  # a precondition
        if kind is None:
            self.input_now(node, external)
        elif kind is kinds.SKEW and shifts_monotonic_clock(external):
            host.shift(seconds_of(external))
        elif kind is kinds.SKEW:
            host.skew += seconds_of(external)
        elif kind is kinds.TIME_PASSES:
            self.pass_time(node, seconds_of(external))
        elif kind is kinds.GARBAGE_COLLECTION:
            self._collect_garbage(host, fails=fails_on_lost_error(external))
        elif kind is kinds.SHORT_READ:
            self._limit_next_read(host, bytes_read(external))
        elif kind is kinds.TIMER_RACE or duration_of(external) is not None:
            seconds = seconds_of(external)
            host.mix(b"slow threads until %r" % (host.clock.now + seconds))
            self.timers.allow_overtaking(host.clock.now, seconds)
        else:
            host.turns = host.turns or Turns(host)
            turns = turns_of(external)
            takes_input = takes_input_in_same_turn(external) and turns == 1
            host.turns.stops.append(BEFORE_INPUT if takes_input else turns)

    def _limit_next_read(self, host: Host, size: int) -> None:
        """Split a host's next message after so many bytes, or with 0 leave it unread."""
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
            self.stop(host.index)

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
