"""Run an unmodified controller inside this process, with simulated threads, sockets and time.

Since every thread is intercepted, quiescence and timer deadlines are known exactly. Nothing waits in
real time, and runs are repeatable.
"""

from __future__ import annotations

import types
import weakref
from collections.abc import Callable, Mapping, Sequence
from errno import EPIPE
from pathlib import Path
from traceback import walk_tb
from typing import Any

from demi.core.errors import TargetError
from demi.interpose.network.nodes import NodeSocket
from demi.interpose.python import process_setup
from demi.interpose.python.call_sites import failure_of
from demi.interpose.python.output import release_streams, route_streams
from demi.interpose.threads.host import CURRENT
from demi.interpose.threads.kernel import SPINS, Kernel
from demi.interpose.threads.module_switch import let_go
from demi.interpose.threads.program import Image, Program
from demi.interpose.threads.stdlib.time import date
from demi.interpose.threads.watchdog import WallBudget, release_signals, start_alarm, stop_running
from demi.machine.disk import Disk
from demi.machine.tcp import DATA, FIN, RESET
from demi.targets.sdn.controllers.call_sites import CallSites
from demi.targets.sdn.controllers.datagrams import Datagrams
from demi.targets.sdn.controllers.held_memory import reachable
from demi.targets.sdn.controllers.interface import Between, Trouble
from demi.targets.sdn.controllers.sources import check_python_3_error

PIECES_MAX = 200_000  # of threads between two rests
WRITTEN_MAX = 4 << 20  # bytes between two rests
TIMERS_MAX = 100_000  # fired while time passes
START_SECONDS = 30.0  # virtual: a controller that does not listen by then will not
SEND_SECONDS = 0.0001
"""What queueing or writing a message costs. Ryu's discovery stalls if all its probes have one timestamp."""
ERROR = 40  # the level of logging
_HUP = 1
_BLOCKS = "yield in the loop, or run the controller as a black box if it blocks outside Python"
_SPINS = "wait with a timeout instead; virtual time stands still while it reads the clock"
Apps = Callable[[Mapping[str, types.ModuleType]], Mapping[str, Any]]


class ChannelEnd(NodeSocket):
    """The controller's socket for the channel to one switch.

    Attributes:
        says: Receives the bytes that the controller writes.
        ends: Is called when the controller closes the socket.
        over: Whether the switch has closed its end.
    """

    __slots__ = ("ends", "over", "says")

    def __init__(
        self, host: Any, wires: Datagrams, says: Callable[[bytes], None], ends: Callable[[], None]
    ) -> None:
        """Create the socket on `host`. `says` is called with the bytes that the controller writes, and
        `ends` when it closes the connection.
        """
        super().__init__(host.machine, host, wires)
        self.says = says
        self.ends = ends
        self.over = False

    def send(self, data: bytes) -> int:
        """Send bytes to the switch, or return -EPIPE if it has disconnected."""
        return -EPIPE if self.over else super().send(data)

    def writes(self, data: bytes) -> None:
        """Pass written bytes straight to the switch, so that the send buffer never fills."""
        self.room += len(data)  # the switch reads at once
        self.says(data)

    def tell(self, op: str, data: bytes = b"") -> None:
        """Notify the owner when the controller closes or resets the connection."""
        if op in (FIN, RESET):
            self.ends()

    def arrives(self, op: str, data: bytes = b"") -> None:
        """Deliver data or a FIN from the switch, and wake the threads that wait for it."""
        self.take(op, data, self)
        self.wakes()


class InProcess:
    """A `Controller` that runs deterministically inside this process.

    Attributes:
        port: The port that it listens on.
        apps: Finds its application objects among its modules.
        wall: How many real seconds it may take to become quiescent.
        has_written_at_import: Whether importing it has created a file, which no run will have.
        send_seconds: The virtual time that a send takes.
    """

    how = "in process"
    exact = True

    def __init__(
        self,
        name: str,
        program: Program,
        port: int,
        apps: Apps = lambda modules: {},
        *,
        wall: float = 10.0,
        imported_in_runs: Sequence[str] = (),
        logs_errors: bool = False,
    ) -> None:
        """Set up a simulated host for `program`, which listens for switches on `port`. `apps` finds the
        application objects in its modules, and `wall` is its budget of real seconds. Each run imports
        the packages `imported_in_runs` anew. With `logs_errors`, the program catches the exceptions of
        its handlers, so a programming error that it logs counts as an exception.
        """
        self.name = name
        self.call_sites = CallSites()
        self.send_seconds = 0.0
        self._port = port
        self._apps = apps
        self._budget = WallBudget(wall)
        self._kernel = Kernel([name])
        self._host = self._kernel.hosts[0]
        self._reset_network()
        self._collector: weakref.finalize[Any, Any] | None = None
        self._open_for_runs()  # The program's copy of `os` must get the functions that use its disk.
        self._give_disk(program)
        try:
            self._image = Image(program, self._kernel, self._host, imported_in_runs)
        except TargetError as error:
            check_python_3_error(error.what, error.where)
            what = error.what.replace(program.main, "the controller")
            raise TargetError(what, where=error.where, remedy=error.remedy) from error
        finally:
            self._close_for_runs()
        self.has_written_at_import = bool(self._host.disk and self._host.disk.files)
        self._logs_errors = logs_errors
        self._channels: dict[int, ChannelEnd] = {}
        self._half_open: dict[int, list[ChannelEnd]] = {}
        self._outbox: list[tuple[int, bytes]] = []
        self._written = 0  # bytes in the outbox
        self._closed: list[int] = []
        self._noted: list[Trouble] = []
        self._lines: list[str] = []

    def _open_for_runs(self) -> None:
        """Prepare this process for simulated programs, until `close`."""
        if self._collector is None:
            process_setup.open_for_runs()
            self._collector = weakref.finalize(self, process_setup.close_for_runs)

    def _close_for_runs(self) -> None:
        if self._collector is not None:
            self._collector()
            self._collector = None

    def _give_disk(self, program: Program) -> None:
        """Give the controller an empty disk in memory, unless its program says which real files it uses."""
        self._host.disk = None if program.files else Disk(date)

    # ---- the life of a run

    @property
    def alive(self) -> bool:
        """Whether the controller is running."""
        return self._host.up

    @property
    def now(self) -> float:
        """The controller's virtual time in seconds."""
        return self._kernel.clocks[0]

    def start(self, seed: int) -> None:
        """Reset all state, and boot the controller for a new run."""
        self._kernel.reset(seed)
        self.call_sites.clear()
        self._channels = {}
        self._outbox = []
        self._closed = []
        self._half_open = {}
        self._noted = []
        self._lines = []
        self._open_for_runs()
        self._give_disk(self._image.program)
        start_alarm()
        route_streams()
        self._reset_program()
        let_go(self._image.place)
        self._boot()

    def _reset_network(self) -> None:
        """Give the controller a new, empty simulated network."""
        self._net = self._kernel.network = Datagrams(self._kernel)
        self._net.begins(self._host)

    def _reset_program(self) -> None:
        """Reset the controller's network and module state."""
        self._reset_network()
        self._end_program()
        self._image.reset()

    def _end_program(self) -> None:
        """End what a program has left running besides its threads. Subclasses know what that is."""

    def _boot(self) -> None:
        """Start the main thread, and run until the controller listens.

        Raises TargetError if it never does.
        """
        self._host.up = True
        end = self.now + START_SECONDS
        with self._image.placed():
            with self._image.inside():
                self._kernel.spawn(self._host, self._image.main, name="main")
            self.quiesce()
            while self._host.up and not self._is_listening():
                due = self.deadline()
                if due is None or due > end:
                    break
                self.advance(due - self.now)
        if not self._host.up or not self._is_listening():
            self._host.up = False
            why = "; ".join(f"{trouble.kind}: {trouble.text}" for trouble in self.errors()[:3])
            why = "; ".join(filter(None, [why, *map(str, list(self._image.lines)[-3:])]))
            raise TargetError(
                f"the controller {self.name} does not listen on port {self._port}",
                where=self._image.program.main,
                remedy=why or "it blocks before listening; check its configuration and the port",
            )

    def _is_listening(self) -> bool:
        """Return whether the controller listens on its OpenFlow port."""
        return self._port in self._host.machine.listening

    def crash(self) -> None:
        """Kill the controller's threads, and drop its channels."""
        self._kernel.crash(self._host)
        self._channels.clear()
        self._half_open.clear()

    def restart(self) -> None:
        """Boot the controller again after a crash."""
        if self.alive:
            return
        self._host.epoch += 1
        self._host.reset(self._kernel.seed)
        self._reset_program()
        self._boot()

    def close(self) -> None:
        """Stop the controller, and undo the changes to signals, streams and garbage collection."""
        self._kernel.reset(0)
        self._channels.clear()
        self._end_program()
        release_signals()
        release_streams()
        self._close_for_runs()

    # ---- channels

    def connect(self, dpid: int) -> bool:
        """Open a switch's channel to the controller's listening socket. Returns False if there is none."""
        if dpid in self._channels:
            raise ValueError(f"switch {dpid} is connected to {self.name}")
        machine = self._host.machine
        own = (self._host.address, self._port)
        listener = machine.listener(own) or machine.listener(("127.0.0.1", self._port))
        if not self.alive or listener is None:
            return False
        port = 40_000 + (dpid + len(self._half_open.get(dpid, ()))) % 20_000
        switch = f"10.1.{dpid // 250 % 250}.{dpid % 250 + 1}", port
        outbox = self._outbox

        def write_to_outbox(data: bytes) -> None:
            """Queue the controller's output for the switch, and stop a controller that writes endlessly."""
            outbox.append((dpid, data))
            self.note_send(dpid, data)
            self._written += len(data)
            if self._written > WRITTEN_MAX:
                outbox.clear()
                stop_running("writes without end")

        end = ChannelEnd(
            self._host, self._net, write_to_outbox, lambda: self._on_channel_closed(dpid, end)
        )
        self._channels[dpid] = end
        machine.child(listener, own, switch, end)
        machine.changed(listener)
        return True

    def note_send(self, dpid: int, data: bytes) -> None:
        """Note that the running thread queues or writes a message, which takes time."""
        self.call_sites.note(dpid, data)
        if self.send_seconds:
            self._kernel.advance(self._host, self.now + self.send_seconds)
            CURRENT.now = self.now

    def _on_channel_closed(self, dpid: int, end: ChannelEnd) -> None:
        """Record that the controller has closed a channel."""
        if self._channels.get(dpid) is end:
            del self._channels[dpid]
            self._closed.append(dpid)

    def disconnect(self, dpid: int) -> None:
        """Close a switch's channel, so that the controller reads end of file."""
        end = self._channels.pop(dpid, None)
        if end is not None:
            end.over = True
            end.arrives(FIN)

    def leave(self, dpid: int) -> bool:
        """Make a switch's channel half-open: the controller's writes are silently discarded."""
        end = self._channels.pop(dpid, None)
        if end is None:
            return False
        end.says = lambda data: None
        self._half_open.setdefault(dpid, []).append(end)
        return True

    def lapse(self, dpid: int) -> None:
        """Deliver end of file on the oldest half-open channel of a switch."""
        ends = self._half_open.get(dpid)
        if ends:
            end = ends.pop(0)
            end.over = True
            end.arrives(FIN)

    def feed(self, dpid: int, data: bytes) -> None:
        """Deliver bytes from a switch to the controller's socket."""
        end = self._channels.get(dpid)
        if end is not None:
            end.arrives(DATA, data)

    def collect(self) -> list[tuple[int, bytes]]:
        """Return the (datapath id, bytes) that the controller has written since the last call."""
        found = self._outbox[:]
        self._outbox.clear()
        self._written = 0
        return found

    def closed(self) -> list[int]:
        """Return the datapath ids whose channels the controller has closed since the last call."""
        found = self._closed
        self._closed = []
        return found

    def said(self) -> list[tuple[str, Between]]:
        """Return the datagrams sent to other controllers since the last call."""
        return self._net.sent()

    def hear(self, name: str, message: Between) -> None:
        """Deliver a datagram from the controller `name`."""
        if self.alive:
            self._net.comes(self._host, name, message)

    # ---- running

    def quiesce(self) -> None:
        """Run the controller's threads until all are blocked. If they never block, crash it as stuck."""
        host = self._host
        if not host.runnable:
            return
        image = self._image
        budget = self._budget
        image.enter()
        budget.begin()
        try:
            self._kernel.settle(host, PIECES_MAX)
        finally:
            budget.end()
            image.leave()
        if host.runnable and not host.ended:
            text = f"the controller is still busy after {PIECES_MAX} thread switches"
            busy = self._host.runnable[0]
            self._noted.append(
                Trouble(
                    "stuck", text, busy.name, "check for two threads that keep waking each other"
                )
            )
            self.crash()
        self._collect_errors()

    def advance(self, seconds: float) -> None:
        """Advance virtual time by `seconds`, firing the controller's timers in order."""
        kernel = self._kernel
        end = self.now + seconds
        self.quiesce()
        fired = 0
        while (due := kernel.due()) is not None and (kernel.sleepers[due].deadline or 0.0) <= end:
            fired += 1
            if fired > TIMERS_MAX:
                text = f"{TIMERS_MAX} timers fired in {seconds:g} s of virtual time"
                name = kernel.sleepers[due].name
                self._noted.append(
                    Trouble("stuck", text, name, "make the controller sleep longer between polls")
                )
                self.crash()
                break
            kernel.fire(*due)
            self.quiesce()
        kernel.advance(self._host, end)

    def deadline(self) -> float | None:
        """Return the time of the controller's next timer, or None."""
        waits = self._kernel.sleepers.values()
        return min([task.deadline or 0.0 for task in waits]) if waits else None

    # ---- what went wrong

    def _collect_errors(self) -> None:
        """Record new thread failures, sandbox escapes, busy waiting and the controller's exit as errors."""
        kernel = self._kernel
        image = self._image
        for _, error in kernel.failures:
            if error in image.guard.seen:
                continue  # told below, with the call site
            failure = failure_of(self.name, error)
            kind = "stuck" if failure.error == "StuckError" else "exception"
            remedy = _BLOCKS if kind == "stuck" else ""
            text = failure.message if kind == "stuck" else f"{failure.error}: {failure.message}"
            self._noted.append(
                Trouble(kind, text, failure.where, remedy, failure.line, self._caller(error))
            )
        kernel.failures.clear()
        if self._logs_errors and (logged := self._host.logged_error) is not None:
            self._host.logged_error = None
            text = f"{logged.error}: {logged.message}"
            self._noted.append(Trouble("exception", text, logged.where, "", logged.line))
        for spin in kernel.spun:
            if spin.startswith(SPINS):
                where = spin.removeprefix(SPINS)
                self._noted.append(Trouble("stuck", "it spins on the clock", where, _SPINS))
            else:
                self._lines.append(spin)
        kernel.spun.clear()
        for escaped in [*image.guard.seen, *image.missed()]:
            self._noted.append(Trouble("escape", escaped.what, escaped.where, escaped.remedy))
        image.guard.seen.clear()
        for line in image.log:
            self._lines.append(str(line))
            if line.number >= ERROR:
                last = line.traceback.strip().rpartition("\n")[2]
                lines = line.text.strip().split("\n")
                text = lines[0] if len(lines) == 1 else f"{lines[0]} ... {lines[-1]}"
                self._noted.append(Trouble("log", f"{text} {last}".strip(), line.where))
        image.log.clear()
        if self._host.up and (self._host.ended or not self._host.tasks):
            how = self._host.ended
            text = f"it ended itself: {how}" if how else "its last thread ended"
            self._noted.append(Trouble("died", text))
            self.crash()

    def _caller(self, error: BaseException) -> str:
        """Return the application's innermost line in a traceback, or "" if that has raised the error."""
        frames = [(frame.f_code.co_filename, line) for frame, line in walk_tb(error.__traceback__)]
        own = [one for one in frames if str(Path(one[0]).parent) in self._image.program.path]
        return f"{Path(own[-1][0]).name}:{own[-1][1]}" if own and own[-1] != frames[-1] else ""

    def errors(self) -> list[Trouble]:
        """Return the errors recorded since the last call."""
        found = self._noted
        self._noted = []
        for trouble in found:
            check_python_3_error(trouble.text, trouble.where)
        return found

    def log(self) -> list[str]:
        """Return the lines logged since the last call."""
        found = self._lines[:]
        self._lines[:] = []
        return found

    def reload(self) -> None:
        """Run the controller's SIGHUP handler in a new thread, if it has one."""
        handler = self._host.handlers.get(_HUP)
        if callable(handler):
            with self._image.inside():
                self._kernel.spawn(self._host, handler, (_HUP, None), name="SIGHUP")

    def memory(self) -> int:
        """Count the objects reachable from the controller's applications."""
        return reachable(self.apps().values())

    def apps(self) -> Mapping[str, object]:
        """Return the controller's application objects by name, or {} if it is down."""
        return self._apps(self._image.modules) if self.alive else {}
