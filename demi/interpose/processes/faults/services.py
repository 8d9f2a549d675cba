"""Stop and start programs as a service manager does, for orderly stops and changes of members."""

from __future__ import annotations

import signal
from collections.abc import Collection, Iterator, Sequence
from functools import partial
from typing import Protocol

from demi.core.events import External
from demi.core.locations import WORKLOAD_CLIENT
from demi.core.membership import RESTART_SECONDS, Standing, parse_standing
from demi.core.world import Step
from demi.faults.arguments import grace_of
from demi.interpose.processes.kernel import signals
from demi.interpose.processes.kernel.node import Delay, ProcessNode
from demi.interpose.processes.kernel.process import Process
from demi.interpose.processes.programs.program import Server
from demi.interpose.processes.programs.stop_settings import read_grace_seconds, read_stop_signal
from demi.interpose.processes.supervisor import Supervisor
from demi.interpose.processes.syscalls.stops import end
from demi.linux.constants import CRASH_SIGNALS

_FROM_OUTSIDE = 0, 0, 0  # the sender of a signal: no process of the node, with `SI_USER`, as root


class ManagedWorld(Protocol):
    """What the manager needs of a world of processes. `ProcessLifecycle` describes the methods."""

    kernel: Supervisor
    current: Step

    def start_program(self, node: int) -> None: ...

    def stop(self, node: int, off: bool = False) -> None: ...

    def settle(self, node: int) -> int | None: ...

    def wakes_at(self, node: int, due: int | None) -> None: ...

    def report(self, line: str) -> None: ...


class ServiceManager:
    """Knows for one run which programs are shutting down, and which servers are not members.

    The machine of a spare is up without a program, so every fault can hit it.
    """

    def __init__(
        self, world: ManagedWorld, servers: Sequence[Server], spares: Collection[str]
    ) -> None:
        self._world, self._servers = world, servers
        self._standings = dict.fromkeys(spares, Standing.SPARE)
        self._terminated: dict[int, Process] = {}
        self._awaiting_disk: set[int] = set()

    def standing_of(self, host: ProcessNode) -> Standing:
        return self._standings.get(host.name, Standing.MEMBER)

    # ---- orderly stops

    def is_stopping(self, node: int) -> bool:
        """Return whether a node's program has got its stop signal, and the node is not down yet."""
        terminated = self._terminated.get(node)
        return terminated is not None and terminated is self._world.kernel.hosts[node].main

    def has_shut_down(self, host: ProcessNode) -> bool:
        """Return whether a node's program has just exited as it was asked to."""
        status = self._terminated[host.index].ended if self.is_stopping(host.index) else None
        return status is not None and status not in CRASH_SIGNALS

    def terminate(self, host: ProcessNode, fault: External) -> None:
        """Send a node's program its stop signal, and kill it if it outlasts the grace period."""
        if (main := host.main) is None:
            self._world.stop(host.index)
            return
        server = Server() if host.legacy.ignores_stop_settings else self._servers[host.index]
        number = read_stop_signal(server.stop_signal)
        seconds = grace_of(fault, read_grace_seconds(server.stop_grace_period))
        self._terminated[host.index] = main
        kill = partial(self._kill, host, f"{seconds:g} s after {server.stop_signal or 'SIGTERM'}")
        host.alarms.append(Delay(host.time.now + int(seconds * 1e9), kill))
        for process in self._find_receivers(host, main, server, number):
            if signals.send(host, process, number, _FROM_OUTSIDE):
                end(host, process, number)
        self._world.settle(host.index)

    def _find_receivers(
        self, host: ProcessNode, main: Process, server: Server, number: int
    ) -> list[Process]:
        """Return the processes that get a stop signal. Docker signals only the first of a container."""
        if not server.image:
            return [*_behind_wrappers(host, main, number)]
        threads = [thread for thread in main.threads.values() if not thread.gone]
        is_expected = any(
            (one.masks().blocked | one.awaited) & signals.bit(number) for one in threads
        )
        is_fatal = any(signals.is_fatal(one.masks(), number) for one in threads[:1])
        if server.init or number == signal.SIGKILL or is_expected or not is_fatal:
            return [main]
        self._world.report(
            f"as the first process of a container, {main.name()} ignores a signal without a handler"
        )
        return []

    def _kill(self, host: ProcessNode, when: str) -> None:
        self._world.report(f"{host.name} still runs {when}, and is killed")
        kill_processes(host)

    # ---- stops on a faulty disk

    def await_disk(self, host: ProcessNode) -> None:
        """Start a program that has stopped on a disk fault again, as soon as that is repaired."""
        self._awaiting_disk.add(host.index)
        self.start_if_repaired(host)

    def start_if_repaired(self, host: ProcessNode) -> None:
        if host.index in self._awaiting_disk and not host.disk_fails:
            self._awaiting_disk.remove(host.index)
            if host.up and self.standing_of(host) is Standing.MEMBER:
                self._start_after(host, RESTART_SECONDS)

    # ---- actions and members

    def tell_client(self, order: str) -> None:
        """Give the client of a workload a line of input, in a step of its own."""
        client = self._world.kernel.by_address[WORKLOAD_CLIENT]
        if client.up:
            self._schedule(
                client, Delay(client.time.now, partial(client.stdin.out, order.encode()))
            )

    def read_line(self, line: str) -> None:
        """Follow a line of the client, which may announce a change of members."""
        name, standing = parse_standing(line)
        if standing is not None and (host := self._world.kernel.by_address.get(name)) is not None:
            self._standings[host.name] = standing
            if standing is Standing.JOINING and host.up:
                self._start_after(host, 0.0)

    def excuse_exit(self, host: ProcessNode) -> None:
        """Treat the exit of a program as no crash. Its machine stays up, and a joining server restarts."""
        kill_processes(host)
        host.main, host.ended, host.has_met_disk_fault = None, "", False
        if self.standing_of(host).is_restarted:
            self._start_after(host, RESTART_SECONDS)

    def start_unless_spare(self, host: ProcessNode) -> None:
        if self.standing_of(host) is not Standing.SPARE:
            self._start(host)

    def _start_after(self, host: ProcessNode, seconds: float) -> None:
        self._schedule(host, Delay(host.time.now + int(seconds * 1e9), partial(self._start, host)))

    def _start(self, host: ProcessNode) -> None:
        if host.main is None:
            self._world.start_program(host.index)

    def _schedule(self, host: ProcessNode, alarm: Delay) -> None:
        host.alarms.append(alarm)
        self._world.current.wide = True
        self._world.wakes_at(host.index, host.earliest())


def _behind_wrappers(host: ProcessNode, process: Process, number: int) -> Iterator[Process]:
    """Yield a process, or those that it merely waits for, as a shell script does that sets no trap."""
    threads = [thread for thread in process.threads.values() if not thread.gone]
    children = [one for one in host.processes if one.parent is process and one.ended is None]
    only_waits = len(threads) == 1 and threads[0].name == "wait4"
    if children and only_waits and signals.is_fatal(threads[0].masks(), number):
        for child in children:
            yield from _behind_wrappers(host, child, number)
    else:
        yield process


def kill_processes(host: ProcessNode) -> None:
    for process in [*host.processes]:
        if process.ended is None:
            end(host, process, signal.SIGKILL)
