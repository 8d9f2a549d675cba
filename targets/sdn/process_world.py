"""The world of a network whose controllers run as processes on the simulated machine.

The network itself is cheap, and is computed anew in every run. Only the machines have checkpoints: they
answer from memory while a run repeats an earlier one, and restore their processes where it departs.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import AbstractContextManager
from dataclasses import replace
from typing import Any

from demi.core.branching import SharedStart
from demi.core.events import FIRST_EXTERNAL, Event
from demi.core.invariant import Failure
from demi.core.locations import Suspension
from demi.core.world import Step, World
from demi.interpose.network.model import timer_slot
from demi.targets.sdn.clock import CLOCK
from demi.targets.sdn.controllers.interface import Controller, Trouble
from demi.targets.sdn.controllers.process import ProcessController
from demi.targets.sdn.controllers.wrapped import unwrap
from demi.targets.sdn.flight import DELIVER, Item
from demi.targets.sdn.network.topology import Topology
from demi.targets.sdn.openflow.wire import Type
from demi.targets.sdn.scl.proxy import Proxy
from demi.targets.sdn.world import NetworkWorld

HELLO_SECONDS = 0.1
"""How long a switch waits for the controller's hello. Python 2 polls its locks every 0.05 s."""
HANDSHAKE_SECONDS = 5.0
"""How long the start of a run waits for the first handshakes. It is a guess."""
_CLOCK_SLOT = timer_slot(CLOCK)


class ProcessNetworkWorld(NetworkWorld):
    """A `NetworkWorld` around `ProcessController`s; see `SupportsPrograms` and `SupportsBranching`."""

    def __init__(
        self, topology: Topology, controllers: Sequence[Controller], **options: Any
    ) -> None:
        super().__init__(topology, controllers, **options)
        first = unwrap(controllers[0])
        assert isinstance(first, ProcessController)
        self._group = first.group
        self._machines = first.group.programs
        machine = self._machines.capabilities.machine
        self.capabilities = replace(self.capabilities, tier="T1", machine=machine)
        self.notices = self._machines.notices
        self.notices.add(*topology.remarks)
        self._has_proxies = isinstance(controllers[0], Proxy)
        self._is_booting = False

    @property
    def programs(self) -> World:
        """The world of the controllers' processes, whose nodes are the first ones of this world."""
        return self._machines

    def batch(self) -> AbstractContextManager[object]:
        return self._machines.batch()

    # ---- steps

    def reset(self, seed: int) -> Step:
        self._refused: set[tuple[int, int]] = set()
        self._introduced: set[tuple[int, int]] = set()
        self._is_booting = True
        with self.batch():
            boot = super().reset(seed)
        self._is_booting = False
        return boot

    def take(self, event: Event) -> Step:
        if not self._is_booting:  # The handshakes are part of the start that runs share.
            self._machines.count_event(event)
        if (
            event[0] >= FIRST_EXTERNAL
        ):  # An input may open or close a connection, which arms timeouts.
            for controller in self.controllers:
                self.catch_up(controller)
        return super().take(event)

    def connect(self, node: int, switch: int) -> None:
        """Open a control channel, now or as soon as the controller listens."""
        link = node, switch
        if link in self.open or link in self.parted:
            return
        super().connect(node, switch)
        if not self._group.members[node].is_listening:
            self._refused.add(link)
        # The controller's hello decides which version the switch's has, and old ones refuse any other.
        limit = self._group.now + HELLO_SECONDS
        while link in self.open and link not in self._rest and self._may_wait_until(limit):
            self._group.pass_time(limit, stops_early=True)
            self.collect(node)

    def _may_wait_until(self, limit: float) -> bool:
        return self._group.now < limit and not self._has_proxies

    def _deliver(self, node: int, peer: int, item: Item) -> None:
        if self._is_booting and isinstance(item, bytes) and item[1] == Type.FEATURES_REPLY:
            self._introduced.add((node, peer))
        super()._deliver(node, peer, item)

    def _finish_handshake(self) -> None:
        """Deliver the handshakes, and let time pass for a controller that polls its connections."""
        super()._finish_handshake()
        limit = self._group.now + HANDSHAKE_SECONDS
        while self.open - self._introduced and self._may_wait_until(limit):
            self._group.pass_time(limit, stops_early=True)
            self.clock.now = self._group.now
            self.clock.grant()
            for node in range(len(self.controllers)):
                self.collect(node)
            super()._finish_handshake()

    def _wake(self, node: int, now: float) -> None:
        """Fire a controller's timers up to the first that the network notices.

        Runtimes such as the JVM wake up many times a second, which would use up the steps of a run.
        """
        has_deliveries = bool(self.events) and self.events[0][0] == DELIVER
        if has_deliveries or self._has_proxies:  # A proxy has timers of its own.
            super()._wake(node, now)
            return
        group = self._group
        if not any(member.has_output for member in group.members):
            others = [
                due for (_, slot), (*_, due) in self.clock.armed.items() if slot != _CLOCK_SLOT
            ]
            limit = max(now, min([self.clock.horizon, *others]))
            group.pass_time(limit, stops_early=True)
            self.clock.now = max(now, min(group.now, limit))
        self.run(node)

    def _end_event(self, event: Event) -> None:
        """Let the machines follow the control network, and update the timers of all controllers."""
        group = self._group
        count = len(group.members)
        group.set_cuts(frozenset(link for link in self.parted if link[1] < count))
        self._connect_refused()
        for node, member in enumerate(group.members):
            if count > 1 and (event[0] >= FIRST_EXTERNAL or not member.alive):
                self.collect(node)
            deadline = self.controllers[node].deadline()
            self.clock.set(node, CLOCK, deadline, self.current)
            if member.is_starting and deadline is not None:
                self.clock.horizon = max(self.clock.horizon, deadline, self.clock.now + 1)

    def _connect_refused(self) -> None:
        for node, switch in sorted(self._refused):
            if self._group.members[node].is_listening:
                self._refused.remove((node, switch))
                if self.wiring.switches[self.names[switch]] is not None:
                    self.current.wide = True
                    self.clock.grant()
                    self.connect(node, switch)

    def _failure(self, node: int, trouble: Trouble) -> Failure:
        """Describe an exit as that of any other server, by its code or signal."""
        if trouble.kind != "died":
            return Failure(self.names[node], "timeout", "?", trouble.text, "restart")
        error, _, output = trouble.text.partition(": ")
        return Failure(self.names[node], error, trouble.where, output, trouble.where)

    def is_contained(self, step: Step) -> bool:
        """Return False for the steps of controllers, which share one clock."""
        return step.event[1] >= len(self.controllers) and super().is_contained(step)

    def locate_before(self, event: Event) -> Sequence[Suspension]:
        self._group.is_located = True
        return super().locate_before(event)

    def locate_after(self, step: Step) -> Sequence[Suspension]:
        self._group.is_located = False
        return super().locate_after(step)

    # ---- SupportsBranching

    @property
    def shared_start(self) -> SharedStart | None:
        return self._machines.shared_start

    @shared_start.setter
    def shared_start(self, start: SharedStart | None) -> None:
        self._machines.shared_start = start

    def mark_branch_point(self) -> None:
        self._machines.mark_branch_point()

    def take_over(self) -> None:
        self._machines.take_over()

    def starting_cold(self) -> AbstractContextManager[None]:
        return self._machines.starting_cold()

    def expect_power_loss(self, is_expected: bool) -> None:
        self._machines.expect_power_loss(is_expected)

    def expect_repeats(self, seed: int) -> None:
        self._machines.expect_repeats(seed)

    def recall_runs(self, is_allowed: bool) -> None:
        self._machines.recall_runs(is_allowed)

    def keep_few_checkpoints(self) -> None:
        self._machines.keep_few_checkpoints()

    def repeats_costly_boot(self) -> bool:
        return self._machines.repeats_costly_boot()

    def count_processor_seconds(self) -> float:
        return self._machines.count_processor_seconds()

    def count_system_calls(self) -> int:
        return self._machines.count_system_calls()
