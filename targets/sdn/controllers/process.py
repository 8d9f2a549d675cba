"""Run a controller in any language on the simulated machine, in virtual time and with exact replay.

All controllers of a network share one `ControllerMachines`, and so one clock. An operation on one of them
can therefore make another one act, whose output then waits for its own next `clock` event.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TypeVar

from demi.interpose.processes.checkpoints.branching import BranchingWorld
from demi.targets.sdn.controllers.call_sites import CallSites
from demi.targets.sdn.controllers.interface import Between, Trouble
from demi.targets.sdn.controllers.machines import (
    PORT,
    START_SECONDS,
    Action,
    ControllerMachines,
    Output,
    Report,
)

_Item = TypeVar("_Item")
_ROUNDING_NS = 1
"""The network counts seconds in floats, which may fall this short of a deadline."""


class ControllerGroup:
    """The controllers that share some machines.

    Attributes:
        programs: The machines, which take and restore checkpoints by themselves.
        is_located: Whether the coming operations note the stack of each write.
    """

    def __init__(self, machines: ControllerMachines) -> None:
        self.programs = BranchingWorld(machines)
        self.members = [ProcessController(self, node) for node in range(len(machines.names))]
        self.is_located = False
        self._began_ns = 0
        self._now_ns = 0
        self._cuts = frozenset[tuple[int, int]]()

    @property
    def now(self) -> float:
        """The virtual seconds since all controllers first listened."""
        return self.as_seconds(self._now_ns)

    def as_seconds(self, machine_ns: int) -> float:
        """Convert a time of the machines to that of the network."""
        return (machine_ns - self._began_ns) / 1e9

    def start(self, seed: int) -> None:
        """Start all controllers, and run them until they listen. Raises TargetError."""
        for member in self.members:
            member.forget_run()
        self._cuts = frozenset()
        self.is_located = False
        self.programs.reset(seed)
        self._perform("await_ports")
        self._began_ns = self._now_ns

    def run(self, node: int, actions: Sequence[Action]) -> None:
        """Carry out some actions on a controller, and run it until it waits."""
        self._perform("run", node, tuple(actions), self.is_located)

    def pass_time(self, until: float, *, stops_early: bool = False) -> None:
        """Let time pass for all controllers; with `stops_early`, only until one of them has output."""
        until_ns = self._began_ns + round(until * 1e9) + _ROUNDING_NS
        self._perform("pass_time", until_ns, stops_early, self.is_located)

    def set_cuts(self, cuts: frozenset[tuple[int, int]]) -> None:
        """Cut the links between these pairs of controllers, and heal all others."""
        if cuts != self._cuts:
            self._cuts = cuts
            self._perform("set_cuts", cuts)

    def _perform(self, method: str, *arguments: object) -> None:
        report: Report = self.programs.perform(method, *arguments)
        self._now_ns = report.now_ns
        for member, output in zip(self.members, report.outputs, strict=True):
            member.add_output(output)


class ProcessController:
    """A `Controller` that runs as a traced process.

    Attributes:
        is_listening: Whether it would accept a switch now.
        is_starting: Whether it was restarted, and has not listened since.
        has_output: Whether it has done something that the network has yet to collect.
    """

    how = "processes"

    def __init__(self, group: ControllerGroup, node: int) -> None:
        self.group = group
        self.name = group.programs.names[node]
        self.exact = group.programs.capabilities.exact
        self.call_sites = CallSites()
        self._node = node
        self.forget_run()

    def forget_run(self) -> None:
        """Drop all that is left of the last run."""
        self.alive = False
        self.is_listening = False
        self.is_starting = False
        self.call_sites.clear()
        self._actions: list[Action] = []
        self._connected: set[int] = set()
        self._due: float | None = None
        self._start_deadline = 0.0
        self.has_output = False
        self._writes: list[tuple[int, bytes]] = []
        self._closed: list[int] = []
        self._messages: list[tuple[str, Between]] = []
        self._troubles: list[Trouble] = []
        self._log: list[str] = []

    def add_output(self, output: Output) -> None:
        """Take over the controller's state after an operation, and keep its output for the network."""
        self.alive = output.is_up
        self.is_listening = output.is_listening
        self.is_starting &= output.is_up and not output.is_listening
        self._due = None if output.due_ns is None else self.group.as_seconds(output.due_ns)
        for dpid, data, stack in output.writes:
            self._writes.append((dpid, data))
            self.call_sites.add(dpid, data, stack)
        self._closed += output.closed
        self._messages += output.messages
        self._troubles += output.troubles
        self._log += output.log
        self.has_output |= bool(
            output.writes or output.closed or output.messages or output.troubles
        )
        if not output.is_up:
            self._connected.clear()

    # ---- the life of the process

    @property
    def now(self) -> float:
        return self.group.now

    def start(self, seed: int) -> None:
        """Start the whole group, if this is its first member."""
        if self._node == 0:
            self.group.start(seed)

    def crash(self) -> None:
        self._act_now("crash")

    def restart(self) -> None:
        """Start the process again. It may need time before it listens."""
        if not self.alive:
            self.is_starting = True
            self._start_deadline = self.now + START_SECONDS
            self._act_now("restart")

    def reload(self) -> None:
        self._actions.append(("reload",))

    def close(self) -> None:
        self.alive = False
        if self._node == 0:
            self.group.programs.close()

    # ---- channels

    def connect(self, dpid: int) -> bool:
        if dpid in self._connected:
            raise ValueError(f"switch {dpid} is connected to {self.name}")
        if self.is_listening:
            self._connected.add(dpid)
            self._actions.append(("connect", dpid))
        return self.is_listening

    def disconnect(self, dpid: int) -> None:
        self._end_channel("disconnect", dpid)

    def leave(self, dpid: int) -> bool:
        return self._end_channel("leave", dpid)

    def _end_channel(self, action: str, dpid: int) -> bool:
        if dpid not in self._connected:
            return False
        self._connected.remove(dpid)
        self._actions.append((action, dpid))
        # What waits here belongs to the old connection, and must not reach or close the next one.
        self._writes = [write for write in self._writes if write[0] != dpid]
        self._closed = [other for other in self._closed if other != dpid]
        return True

    def lapse(self, dpid: int) -> None:
        self._actions.append(("lapse", dpid))

    def feed(self, dpid: int, data: bytes) -> None:
        self._actions.append(("feed", dpid, data))

    def collect(self) -> list[tuple[int, bytes]]:
        self.has_output = False
        return _take_all(self._writes)

    def closed(self) -> list[int]:
        return _take_all(self._closed)

    def said(self) -> list[tuple[str, Between]]:
        return _take_all(self._messages)

    def hear(self, name: str, message: Between) -> None:
        self._actions.append(("hear", self.group.programs.index[name], message))

    # ---- running

    def _act_now(self, action: str) -> None:
        self._actions.append((action,))
        self.quiesce()

    def quiesce(self) -> None:
        if self._actions:
            self.group.run(self._node, _take_all(self._actions))

    def advance(self, seconds: float) -> None:
        until = self.now + seconds
        self.quiesce()
        self.group.pass_time(until)

    def deadline(self) -> float | None:
        if self.has_output:
            return 0.0
        if self.is_starting and (self._due is None or self._due > self._start_deadline):
            return self._start_deadline
        return self._due

    def errors(self) -> list[Trouble]:
        if self.is_starting and self.now >= self._start_deadline:
            self.is_starting = False
            text = f"it did not listen at port {PORT} within {START_SECONDS} s, when started again"
            self._troubles.append(Trouble("start", text))
        return _take_all(self._troubles)

    def log(self) -> list[str]:
        return _take_all(self._log)

    def memory(self) -> int:
        return 0

    def apps(self) -> Mapping[str, object]:
        return {}


def _take_all(items: list[_Item]) -> list[_Item]:
    taken = [*items]
    items.clear()
    return taken
