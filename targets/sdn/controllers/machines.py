"""The simulated machines on which controllers run as traced processes, with one node for each controller.

A switch is no node here. Its end of a control connection is a socket on the controller's own loopback
interface, so bytes pass without an event, and the network alone decides their order. Messages between two
controllers stay in flight until the network delivers them.

Only `await_ports`, `run`, `pass_time` and `set_cuts` change the machines. Each takes and returns plain data,
so `BranchingWorld` can remember their results and continue from a checkpoint.
"""

from __future__ import annotations

import os
import shlex
import shutil
import signal
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

from demi.core.errors import TargetError
from demi.core.events import Event, Kind
from demi.core.locations import SENT
from demi.core.secrets import mask_text
from demi.core.world import Step
from demi.interpose.network.nodes import NodeSocket
from demi.interpose.processes.kernel import signals
from demi.interpose.processes.kernel.node import ProcessNode
from demi.interpose.processes.kernel.process import Thread
from demi.interpose.processes.output.exits import exit_output
from demi.interpose.processes.programs.launch import Command
from demi.interpose.processes.programs.program import Server, read_user_environment
from demi.interpose.processes.syscalls.stops import end
from demi.interpose.processes.tracer.shared_page import NAP
from demi.interpose.processes.world import ProcessWorld
from demi.machine.tcp import DATA, ENDLESS, FIN, RESET, TcpSocket
from demi.targets.sdn.controllers.call_sites import Stack, is_simulator_file
from demi.targets.sdn.controllers.interface import Between, Trouble

PORT = 6653
START_SECONDS = 120
"""The virtual time that a controller has to listen at its port."""
START_EVENTS = 200_000
"""Ends a start during which the controllers talk so much that hardly any time passes."""
MESSAGE_NS = 100_000
"""What a message from a switch costs, so that no two of them have the same timestamp."""
STORE = "{store}"
CONFIG = "{config}"
_LOOPBACK = "127.0.0.1"
_FROM_OUTSIDE = 0, 0, 0  # the sender of a signal: no process of the node

Action = tuple[Any, ...]
"""The name of a method of `ControllerMachines` without its underscore, and its arguments after the node."""


class Output(NamedTuple):
    """The state of one controller after an operation, and what it has done during that."""

    is_up: bool
    is_listening: bool
    due_ns: int | None
    writes: tuple[tuple[int, bytes, Stack], ...]
    closed: tuple[int, ...]
    messages: tuple[tuple[str, Between], ...]
    """Those to other controllers, with their receivers."""
    troubles: tuple[Trouble, ...]
    log: tuple[str, ...]


class Report(NamedTuple):
    """The result of an operation."""

    now_ns: int
    outputs: tuple[Output, ...]


class _Outbox:
    """What a controller has done since the last report."""

    def __init__(self) -> None:
        self.writes: list[tuple[int, bytes, Stack]] = []
        self.closed: list[int] = []
        self.sent: list[Event] = []
        self.troubles: list[Trouble] = []
        self.log: list[str] = []

    @property
    def concerns_network(self) -> bool:
        return bool(self.writes or self.closed or self.sent or self.troubles)


class _SwitchEnd(NodeSocket):
    """A switch's end of a control connection. Once the switch has given it up, it has no `outbox`."""

    __slots__ = ("dpid", "outbox")

    def __init__(self, host: ProcessNode, dpid: int, outbox: _Outbox) -> None:
        super().__init__(host.machine, host, host.network)
        self.dpid = dpid
        self.outbox: _Outbox | None = outbox

    def take(self, op: str, data: bytes = b"", src: TcpSocket | None = None) -> None:
        super().take(op, data, src)
        while self.buffer:  # Reading reopens the window.
            self.recv(ENDLESS)
        if self.outbox is None:
            return
        if op == DATA:
            self.outbox.writes.append((self.dpid, bytes(data), ()))
        elif op in (FIN, RESET):
            self.outbox.closed.append(self.dpid)
            self.outbox = None


class ControllerMachines(ProcessWorld):
    """Runs each command in the user's folder and environment, with private copies of the files it changes.

    Args:
        commands: The arguments of each controller by its name. `{store}` and `{config}` stand for a folder
            and a file that all controllers share.
        configurations: The contents of that file: at the start, and after each reload.
        suffix: The end of its name.
    """

    def __init__(
        self, commands: Mapping[str, Sequence[str]], configurations: Sequence[bytes], suffix: str
    ) -> None:
        self._project = Path.cwd()
        environment = {**read_user_environment(), "PWD": str(self._project)}
        servers = {
            name: Server(
                [_find_program(words[0]), *words[1:]],
                environment=environment,
                shows={"last": ".+"},  # With a pattern, its output is read line by line.
                private_files=True,
            )
            for name, words in commands.items()
        }
        super().__init__(servers)
        self._configurations = configurations
        self._config_name = f".config{suffix}"

    @property
    def beside(self) -> Path:
        """The folder against which the paths in a command resolve. Nothing is copied from it."""
        return self._project

    # ---- the start

    def _boot_all(self) -> list[list[str]]:
        for name, server in self.servers.items():
            _require_program(name, server.words[0])
        self._outboxes = [_Outbox() for _ in self.names]
        self._ends: list[dict[int, _SwitchEnd]] = [{} for _ in self.names]
        self._half_open: list[list[_SwitchEnd]] = [[] for _ in self.names]
        self._reloads = [0] * len(self.names)
        (self.workspace.path / ".store").mkdir()
        self._write_configuration(0)
        logs = super()._boot_all()
        for outbox, lines in zip(self._outboxes, logs, strict=True):
            outbox.log += lines
        for event in self.links.flight:
            self._outboxes[event[2]].sent.append(event)
        return logs

    def _write_configuration(self, number: int) -> None:
        if self._configurations:
            content = self._configurations[number % len(self._configurations)]
            (self.workspace.path / self._config_name).write_bytes(content)

    def _build_command(self, host: ProcessNode, words: Sequence[str]) -> Command:
        shared = self.workspace.seen_as
        store = str(shared / ".store")
        config = str(shared / self._config_name)
        filled = [word.replace(STORE, store).replace(CONFIG, config) for word in words]
        return replace(super()._build_command(host, filled), working_folder=str(self._project))

    def await_ports(self) -> Report:
        """Go on from `reset` until every controller listens. Raises TargetError if one does not."""
        for _ in range(START_EVENTS):
            late = [host for host in self.kernel.hosts if not self._is_listening(host)]
            events = self.enabled()
            if not late or not events:
                break
            if events[0][0] == Kind.TIMER and self.due(events[0]) > START_SECONDS:
                break
            step = self._take_event(events[0])
            if step.failure is not None:
                what = f"exited while starting: {step.failure.error}"
                raise self._start_error(self.kernel.hosts[step.event[1]], what)
        if late:
            ports = ", ".join(map(str, sorted(late[0].machine.listening)))
            elsewhere = f", but at {ports}" if ports else ""
            what = (
                f"did not listen at port {PORT} within {START_SECONDS} virtual seconds{elsewhere}"
            )
            raise self._start_error(late[0], what)
        self._follows_exchanges = False  # From now on, only the network delays messages.
        return self._report_outputs()

    def _start_error(self, host: ProcessNode, what: str) -> TargetError:
        server = self._servers[host.index]
        last = mask_text(exit_output(self.outputs[host.index].lines), server.environment)
        return TargetError(
            f"the controller {host.name} {what}",
            where=f"{self._program_of(host.index)}: {last}",
            remedy=f"try starting it by hand ({shlex.join(server.words)})",
        )

    def _is_listening(self, host: ProcessNode) -> bool:
        return host.up and PORT in host.machine.listening

    # ---- operations

    def run(self, node: int, actions: Sequence[Action], is_located: bool) -> Report:
        """Carry out some actions on a controller, and run it until all its threads wait.

        With `is_located`, each of its writes has the stack of the thread that made it.
        """
        host = self.kernel.hosts[node]
        self._locate_writes(is_located)
        self._begin_step(node)
        host.work.begin()
        for name, *arguments in actions:
            getattr(self, f"_{name}")(node, *arguments)
        if host.up:
            host.expire(naps=True, late=NAP)
            self.settle(node)
            self._needs_monitor(node)
        self._end_step()
        return self._report_outputs()

    def pass_time(self, until_ns: int, stops_early: bool, is_located: bool) -> Report:
        """Fire the timers that are due up to a time. With `stops_early`, stop at the first one after which
        the network has something to do.
        """
        self._locate_writes(is_located)
        hosts = self.kernel.hosts
        listening = [*map(self._is_listening, hosts)]
        while (timers := self._first_timers()) and (
            hosts[timers[0][1]].earliest() or 0
        ) <= until_ns:
            self._take_event(timers[0])
            has_output = any(outbox.concerns_network for outbox in self._outboxes)
            if stops_early and (has_output or listening != [*map(self._is_listening, hosts)]):
                return self._report_outputs()
        self.kernel.clock.reach(until_ns)
        return self._report_outputs()

    def set_cuts(self, cuts: frozenset[tuple[int, int]]) -> Report:
        """Cut the links between these pairs of controllers, in ascending order, and heal all others."""
        before = {(a, b) for a, b in self.cut if a < b}
        for a, b in sorted(before ^ cuts):
            self._begin_step(a)
            change = self.sever if (a, b) in cuts else self.mend
            change(a, b, False)
            self._end_step()
        return self._report_outputs()

    def _begin_step(self, node: int) -> None:
        self.current = self.links.step = Step((int(Kind.INJECT), node, -1, 0))

    def _end_step(self) -> None:
        self._hand_over_log(self.current)
        self._note_step(self.current)

    def _take_event(self, event: Event) -> Step:
        step = self.take(event)
        self._note_step(step)
        return step

    def _note_step(self, step: Step) -> None:
        outbox = self._outboxes[step.event[1]]
        outbox.log += step.log
        for event in step.sent:
            self._outboxes[event[2]].sent.append(event)
        if (failure := step.failure) is not None:
            outbox.troubles.append(
                Trouble("died", f"{failure.error}: {failure.message}", failure.where)
            )
        self._forget_ends_if_down(step.event[1])

    def _is_idle_polling(self, node: int, due: int, began: int, rounds_left: int) -> bool:
        """Return False: `pass_time` merges idle timers itself, and knows how far it may go."""
        return False

    def _report_outputs(self) -> Report:
        self._deliver_unheard()
        outputs = []
        for host, outbox in zip(self.kernel.hosts, self._outboxes, strict=True):
            sent = [event for event in outbox.sent if event in self.links.flight]
            outputs.append(
                Output(
                    host.up,
                    self._is_listening(host),
                    host.earliest() if host.up else None,
                    tuple(outbox.writes),
                    tuple(outbox.closed),
                    tuple(map(self._as_message, sent)),
                    tuple(outbox.troubles),
                    tuple(outbox.log),
                )
            )
            for done in (outbox.writes, outbox.closed, outbox.sent, outbox.troubles, outbox.log):
                done.clear()
        return Report(self.kernel.clock.now, tuple(outputs))

    # ---- the stacks of writes

    def _locate_writes(self, is_located: bool) -> None:
        for host in self.kernel.hosts:
            host.on_send = self._note_writer if is_located else None

    def _note_writer(self, thread: Thread, socket: NodeSocket | None) -> None:
        switch = socket.peer if socket is not None else None
        if isinstance(switch, _SwitchEnd) and switch.outbox is not None and switch.outbox.writes:
            dpid, data, _ = switch.outbox.writes[-1]
            stack = self._locate(SENT, thread).stack
            own = tuple(point for point in stack if not is_simulator_file(point.path))
            switch.outbox.writes[-1] = dpid, data, own

    # ---- messages between controllers

    def _as_message(self, event: Event) -> tuple[str, Between]:
        packet = self.packet(event)
        return self.names[event[1]], Between(packet.data, label=packet.label)

    def _deliver_unheard(self) -> None:
        """Deliver what the network would drop: the resets of a cut, and all that goes to a node that is down.

        Otherwise their senders would never learn that a connection has failed.
        """
        while unheard := [
            event
            for event in self.events
            if (event[2], event[1]) in self.cut or not self.kernel.hosts[event[1]].up
        ]:
            self._take_event(unheard[0])

    def _hear(self, node: int, sender: int, message: Between) -> None:
        """Deliver a message of another controller, unless its connection has ended meanwhile."""
        self._end_step()
        for event in self.in_flight(node, sender):
            if self._as_message(event)[1] == message:
                # TCP sends again what the network has lost.
                while event in self.links.flight:
                    lane = self.links.lane_of(event)
                    self._take_event(lane.queue[0] if lane.number else event)
                break
        self._begin_step(node)

    # ---- actions of switches

    def _connect(self, node: int, dpid: int) -> None:
        host = self.kernel.hosts[node]
        switch = self._ends[node][dpid] = _SwitchEnd(host, dpid, self._outboxes[node])
        listeners = host.machine.listening[PORT]
        is_on_loopback = all(listener.local[0] != host.address for listener in listeners)
        switch.connect((_LOOPBACK if is_on_loopback else host.address, PORT))

    def _feed(self, node: int, dpid: int, data: bytes) -> None:
        if (switch := self._ends[node].get(dpid)) is not None:
            self.kernel.clock.now += MESSAGE_NS
            switch.send(data)

    def _disconnect(self, node: int, dpid: int) -> None:
        if (switch := self._ends[node].pop(dpid, None)) is not None:
            switch.outbox = None
            switch.close()

    def _leave(self, node: int, dpid: int) -> None:
        switch = self._ends[node].pop(dpid)
        switch.outbox = None
        self._half_open[node].append(switch)

    def _lapse(self, node: int, dpid: int) -> None:
        for switch in self._half_open[node]:
            if switch.dpid == dpid:
                self._half_open[node].remove(switch)
                switch.close()
                return

    # ---- actions on the process

    def _crash(self, node: int) -> None:
        for switch in self._ends[node].values():
            switch.outbox = None
        self.stop(node)

    def _forget_ends_if_down(self, node: int) -> None:
        if not self.kernel.hosts[node].up:
            self._ends[node].clear()
            self._half_open[node].clear()

    def _restart(self, node: int) -> None:
        self.boot(node)

    def _reload(self, node: int) -> None:
        self._reloads[node] += 1
        self._write_configuration(self._reloads[node])
        host = self.kernel.hosts[node]
        if host.main is not None and signals.send(host, host.main, signal.SIGHUP, _FROM_OUTSIDE):
            end(host, host.main, signal.SIGHUP)


def _find_program(program: str) -> str:
    """Return the absolute path of the program that a shell would start, or else its name."""
    found = shutil.which(program)
    return os.path.abspath(found) if found else program


def _require_program(name: str, program: str) -> None:
    if shutil.which(program) is None:
        why = "it is not executable" if os.path.isfile(program) else "there is no such program"
        raise TargetError(
            f"the controller {name} cannot be started: {why}",
            where=program,
            remedy="check the command line",
        )
