"""Hold what all parts of a `ProcessWorld` share, and show its nodes to invariants."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from demi.core.calls import CallTree
from demi.core.errors import DemiError, TargetError
from demi.core.events import (
    NEXT_TURN,
    Event,
    External,
    Kind,
)
from demi.core.exhaustion import find_met_limit, make_limit_error
from demi.core.invariant import View, Violation, is_quiescent
from demi.core.redaction import known_secrets
from demi.core.secrets import mask_text
from demi.interpose.canonical import canonical
from demi.interpose.network.exchanges import FLOOD_CONDITION
from demi.interpose.network.model import TURN
from demi.interpose.network.world import ConnectedWorld
from demi.interpose.notices import Notices
from demi.interpose.processes.assertions import (
    AssertionLog,
    AssertionStatus,
)
from demi.interpose.processes.compose_runtime import ComposeRuntime
from demi.interpose.processes.faults.client_faults import ClientFaults
from demi.interpose.processes.faults.services import ServiceManager
from demi.interpose.processes.faults.tcp_timers import TcpTimers
from demi.interpose.processes.kernel.process import Thread
from demi.interpose.processes.output.node_output import NodeOutput
from demi.interpose.processes.output.unsupported import Refusals
from demi.interpose.processes.programs.containers import Containers
from demi.interpose.processes.programs.program import (
    Server,
)
from demi.interpose.processes.programs.workspace import Workspace
from demi.interpose.processes.supervisor import Supervisor

DELIVER = int(Kind.DELIVER)
TIMER = int(Kind.TIMER)
Observe = Callable[[str, NodeOutput], object]

_RESTART_ADVICE = (
    "if it may exit on a lost connection, and is then started again,\n"
    'give it restart="always", as in demi.Server(COMMAND, restart="always")'
)


class ProcessView(View):
    """What invariants see of processes: each node that is up, or whose program has finished normally."""

    def __init__(self, world: ProcessState) -> None:
        self.names = world.names
        self.touched: Sequence[int] = range(len(world.names))
        self._world = world
        self.states = [world.observe_node(node) for node in range(len(world.names))]
        self._always = False

    def state(self, node: int) -> Any:
        """Return a node's last observed state, or None while it is down."""
        return self.states[node]

    def finished_nodes(self) -> Collection[int]:
        """Return the indices of the nodes whose program has exited normally."""
        return self.finished

    @property
    def finished(self) -> Collection[int]:
        """The indices of the nodes whose program has exited normally."""
        return self._world.finished

    @property
    def calls(self) -> CallTree:
        """The calls between services so far."""
        return self._world.calls.now()

    def assertion_status(self) -> AssertionStatus:
        """Return what the programs have reported with the Antithesis SDK."""
        return self._world.assertion_status()

    def quiescent(self) -> bool:
        """Return whether no message can arrive and no timer can fire."""
        return is_quiescent(self._world.enabled())

    def ask_every_step(self) -> None:
        """From now on, check invariants even after steps that change no observed state."""
        self._always = True

    def update(self, node: int) -> None:
        """Observe a node again after its step, and mark it as touched if it changed."""
        now = self._world.observe_node(node)
        changed = now != self.states[node] or node in self._world.finished
        self.states[node] = now
        self.touched = (node,) if changed or self._always else ()


class ProcessState(ConnectedWorld):
    """The fields of a `ProcessWorld`, and the methods that read them."""

    kernel: Supervisor
    outputs: list[NodeOutput]
    finished: set[int]
    """The nodes whose program has exited normally. Invariants still see their final output."""
    assertions: AssertionLog
    function_coverage: dict[str, bool]
    _printed: set[str]
    """The lines in the log of this step that a program has printed."""
    _aimed: list[External]
    _aside: dict[Event, Thread]
    _since: dict[Event, float]
    _turned: list[int]
    _clocks: dict[int, Event]
    _due: list[float]
    _observe: Observe | None
    _slot: int
    seed: int
    _inputs: dict[str, Callable[[Any], Any]]
    set_up_inputs: set[str]
    """The inputs that are no operations of a client's history."""
    replicas: Collection[str] = ()
    """The servers of a ready-made workload, which have private files without asking for them."""
    unrestarted_workers: Collection[str] = ()
    """The workers of such a workload that have no restart policy."""
    data_checks: Collection[str] = ()
    """The invariants that show lost or wrong data."""
    promises_failover = False
    """Whether they have a deadline even while a fault is in force."""
    held_nodes: Collection[str] = ()
    """The nodes whose programs have places at their source lines."""
    searches_start = False
    """Whether a power loss may take what containers have written before the system was ready."""
    _compose: ComposeRuntime | None = None
    _containers: Containers | None = None
    has_had_fault: bool
    disturbances: int
    """How many faults and repairs the run has had. demi's own changes of the schedule are neither."""
    _is_intercepted: bool
    tries_holds = False
    """Whether only a search has asked for those, so that what needs a hold is a possible violation."""
    _place: Workspace | None
    _beside: Path
    _refusals: Refusals
    _rung: list[int]
    _servers: Sequence[Server]
    notices: Notices
    tcp_timers: TcpTimers
    client_faults: ClientFaults
    services: ServiceManager
    spares: Collection[str] = ()
    actions: Collection[str] = ()
    """The spare servers and the administrative actions of a ready-made workload."""

    def observe(self) -> ProcessView:
        """Return the view for invariants."""
        raise NotImplementedError

    def stop(self, node: int, off: bool = False) -> None:
        raise NotImplementedError

    @property
    def servers(self) -> Mapping[str, Server]:
        """The program of each node."""
        return dict(zip(self.names, self._servers, strict=True))

    def _release_of(self, node: int) -> Server:
        """Return what a node has been running since its last start."""
        server = self._servers[node]
        return server.releases[-1] if self.services.runs_upgrade(node) else server

    def assertion_status(self) -> AssertionStatus:
        """Return what the programs have reported with the Antithesis SDK."""
        return AssertionStatus(self.assertions.failure, self.assertions.is_set_up)

    def timer(self, node: int, nth: int) -> Event:
        """Return the event that advances a node's time to its next timeout for the `nth` time."""
        return TIMER, node, self._slot, nth

    def observe_node(self, node: int) -> Any:
        """Return what invariants see of a node, or None after it has crashed."""
        host = self.kernel.hosts[node]
        if not host.up and node not in self.finished:
            return None
        output = self.outputs[node]
        if self._observe is None:
            return output.shown()
        try:
            return self._observe(host.name, output)
        except DemiError:
            raise
        except Exception as error:
            what = f"observe raised {type(error).__name__}: {error}"
            raise TargetError(what, where=self.names[node]) from error

    def label(self, event: Event) -> str:
        """Return an event's short name: its message label, `clock`, the next turn, or its input label."""
        kind = event[0]
        if kind == DELIVER:
            return known_secrets().masks.text(str(self.packet(event).label))
        if kind == TIMER:
            return NEXT_TURN if event[2] == TURN else "clock"
        return self.external(event).label

    def _text(self, node: int) -> str:
        """Return a node's input history and observed state as text, for its digest."""
        host = self.kernel.hosts[node]
        return canonical([host.history(), self.observe().state(node) if host.up else None])

    def _waiting(self) -> object:
        """Return each node that has a clock event with its earliest deadline, for the state digest."""
        return [(node, self.kernel.hosts[node].earliest()) for node in sorted(self._clocks)]

    def addresses(self, node: int) -> Mapping[str, str]:
        """Return the address of every node by name, as seen from `node`."""
        return {host.name: host.address for host in self.kernel.hosts}

    def print_line(self, line: str) -> None:
        """Add a line to the log of this step, as if its node had printed it."""
        self._log.append(line)
        self._printed.add(line)

    def report(self, line: str) -> None:
        """Add a line to the log of the current step."""
        self._log.append(line)

    def assume(self, condition: str) -> None:
        """Make a later violation only possible, under this condition, unless it has one already."""
        self._condition = self._condition or condition

    def _blame_limits(self, node: int, ended: str = "") -> None:
        """Raise InconclusiveError if a node's output, or how it has ended, tells of an inherited limit."""
        limit, line = find_met_limit([*self.outputs[node].lines, ended])
        if limit:
            quote = mask_text(known_secrets().masks.data(line), self._servers[node].environment)
            raise make_limit_error(self.names[node], limit, quote.strip())

    def qualify(self, violation: Violation) -> Violation:
        for node in range(len(self.outputs)):  # A server that lacks memory need not exit.
            self._blame_limits(node)
        violation = super().qualify(violation)
        detail = violation.detail
        if detail.has_exited and any(node in self.unrestarted_workers for node in detail.nodes):
            violation = replace(violation, detail=replace(detail, advice=_RESTART_ADVICE))
        for host in self.kernel.hosts:
            if host.point is not None and host.point.is_reached:
                violation = host.point.qualify(violation, self.data_checks)
        is_certain_hang = violation.detail.is_hang and not violation.detail.condition
        if is_certain_hang and self._exchanges.has_slowed_flood:
            return violation.with_condition(FLOOD_CONDITION)
        doubt = "" if violation.detail.condition else self.client_faults.find_doubt(violation)
        return violation.with_condition(doubt) if doubt else violation

    def wakes_at(self, node: int, due: int | None) -> None:
        """Create or cancel a node's clock event, given when it next wakes (None for never)."""
        before = self._clocks.get(node)
        if due is not None:
            self._due[node] = due / 1e9
        if due is None:
            if before is not None:
                del self._clocks[node]
                self.current.cancelled = [*self.current.cancelled, before]
        elif before is None:
            event = self._clocks[node] = self.timer(node, self._rung[node])
            step = self.current
            # A point in the first start stops a node and boots it in one step, so its timer stays.
            if event in step.cancelled and self.kernel.hosts[node].point is not None:
                step.cancelled = [other for other in step.cancelled if other != event]
            else:
                step.armed = sorted([*step.armed, event])

    def update_tcp_timers(self) -> None:
        """Arm or cancel the TCP timers of all nodes, after a link or a machine has gone or come back."""
        if not (self._is_intercepted and self.tcp_timers.is_needed):
            return
        for host in self.kernel.hosts:
            before = host.earliest()
            self.tcp_timers.update(host)
            if host.earliest() != before:
                self.current.wide = True
                self.wakes_at(host.index, host.earliest())
