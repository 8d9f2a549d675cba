"""Run real programs, with a proxy on each connection between them.

Each proxy joins a real socket to a socket of the simulated network, where messages wait for the
scheduler. Every node sees the others at its own addresses in 127.0.0.0/8, and a proxy listens there.
"""

from __future__ import annotations

import os
import selectors
import signal
import socket
import struct
import subprocess
import time
from collections.abc import Callable, Sequence
from contextlib import nullcontext, suppress
from functools import partial
from typing import IO, Any

import psutil

from demi.core.errors import TargetError
from demi.interpose.black_box.keeper import Keeper
from demi.interpose.black_box.process_tree import (
    LOOK_SECONDS,
    Patience,
    end_tree,
    pause,
    sample_cpu_use,
    tree_of,
)
from demi.interpose.black_box.protection import restricting_files
from demi.interpose.network.nodes import NodeSocket
from demi.interpose.processes.kernel.clock import ProcessClock
from demi.interpose.processes.kernel.node import ProcessNode
from demi.interpose.processes.programs.launch import Command
from demi.machine.tcp import CLOSED, OPEN, WRITE

REST_SECONDS = 1.0  # the longest wait for programs to rest: some never do, and `tell` hears of them
_EVERYWHERE = ("0.0.0.0", "::")
_AT_ONCE = struct.pack("ii", 1, 0)  # close by a reset
_CHUNK = 1 << 16


class RealTime(ProcessClock):
    """A clock of real nanoseconds since the run began."""

    __slots__ = ("_begun",)

    def __init__(self) -> None:
        self._begun = time.monotonic_ns()

    @property
    def now(self) -> int:
        """The real nanoseconds since the run began."""
        return time.monotonic_ns() - self._begun

    @now.setter
    def now(self, value: int) -> None:
        """Restart the clock if `value` is 0. Other values are ignored."""
        if not value:  # a run begins
            self._begun = time.monotonic_ns()

    def reach(self, moment: int) -> None:
        """Do nothing: real time passes by itself."""


class BoxProgram:
    """A running program. `number` identifies its output, and `ended` is its wait status once it exits."""

    def __init__(self, child: subprocess.Popen[bytes], number: int, keeper: Keeper) -> None:
        """Wrap a child process that `keeper` has started."""
        self.child = child
        self.number = number
        self._keeper = keeper
        self.ended: int | None = None
        self.outputs: dict[int, IO[bytes] | None] = {1: child.stdout, 2: child.stderr}

    def kill(self) -> None:
        """Kill the program and all of its descendants."""
        end_tree(self.child)
        self._keeper.forget(self.child.pid)

    def signal(self, number: int) -> None:
        """Send a signal to the program and all of its descendants."""
        for process in tree_of(self.child.pid):
            with suppress(psutil.Error):
                process.send_signal(number)


class Computer(ProcessNode):
    """A node that runs real processes in real time, without interception. `restless` means that it may
    still do something as time passes.
    """

    def reset(self, seed: int) -> None:
        """Reset the node for a new run."""
        super().reset(seed)
        self.restless = True

    def earliest(self) -> int | None:
        """Return the current time if the node may still act by itself, or else None."""
        return self.time.now if self.restless else None

    def expire(self, *, naps: bool = False, late: int = 0) -> None:
        """Do nothing: real timers expire by themselves."""


class BoxWire:
    """A program's real TCP connection, joined to its counterpart in the simulated network."""

    def __init__(self, machines: BoxMachines, real: socket.socket, end: NodeSocket) -> None:
        self._machines = machines
        self.real = real
        self.end = end
        self._reads = self._finished = False
        self._left = b""  # what the program wrote, and there was no room for
        real.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def pass_on(self) -> bool:
        """Move data between the real and the simulated socket. Returns False once the connection is over."""
        end = self.end
        broken = end.error != 0
        with suppress(OSError):  # it is gone, and reading will say so
            self._deliver_to_program()
            if end.finished and not self._finished:
                self._finished = True
                self.real.shutdown(socket.SHUT_WR)
        if broken or (self._finished and end.state == CLOSED):
            if broken:
                self.real.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _AT_ONCE)
            self._set_reading(False)
            self.real.close()
            end.close()
            return False
        self._write()
        self._set_reading(end.state in OPEN and not (self._left or end.shut & WRITE))
        return True

    def _deliver_to_program(self) -> None:
        """Write the bytes that have arrived in the simulated socket to the real one."""
        while self.end.buffer:
            data = self.end.recv(_CHUNK)
            assert isinstance(data, bytes)
            self.real.settimeout(REST_SECONDS)
            self.real.sendall(data)
            self.real.setblocking(False)

    def _write(self) -> None:
        """Send the program's pending output into the simulated network, as far as it fits."""
        while self._left and (done := self.end.send(self._left)) > 0:
            self._left = self._left[done:]

    def _set_reading(self, wanted: bool) -> None:
        """Start or stop watching the real socket for data."""
        if wanted != self._reads:
            self._reads = wanted
            if wanted:
                self._machines.selector.register(self.real, selectors.EVENT_READ, self._read)
            else:
                self._machines.selector.unregister(self.real)

    def _read(self) -> None:
        """Read what the program has written, and pass it or the end of file to the simulated socket."""
        try:
            data = self.real.recv(_CHUNK)
        except BlockingIOError:
            return
        except OSError:
            data = b""
        if data:
            self.end.host.wrote(len(data))
            self._left += data
            self._write()
        else:
            self._set_reading(False)
            self.end.shutdown(WRITE)


class _AllCores(nullcontext[None]):
    """A context manager that does nothing, used in place of the CPU pinning of `OneCore`. Black-box
    processes are not pinned, and macOS could not pin them anyway.
    """

    entered = 1


class BoxMachines:
    """The black-box nodes of a run; the counterpart of `Supervisor` for intercepted processes.

    Attributes:
        address: Returns the address at which one node sees another.
        tell: Receives warnings about why runs may differ.
    """

    def __init__(
        self,
        names: Sequence[str],
        address: Callable[[int, int], str],
        tell: Callable[[str], None],
    ) -> None:
        """Create a node for each name. `address(src, dst)` returns the address at which one node sees
        another, and `tell` receives warnings.
        """
        self.clock = RealTime()
        self.traps = 0  # No system call is intercepted.
        self.calls_of_step: set[int] = set()
        self.core = _AllCores()
        self.hosts: list[Any] = [Computer(i, name, self.clock) for i, name in enumerate(names)]
        self.by_address = {key: host for host in self.hosts for key in (host.name, host.address)}
        self.selector = selectors.DefaultSelector()
        self._address = address
        self._tell = tell
        self.keeper = Keeper()
        self._wires: list[BoxWire] = []
        self._proxies: dict[tuple[int, int, int], socket.socket] = {}  # (src, dst, port)
        self._doors: dict[
            NodeSocket, int
        ] = {}  # who stands for a program that listens, and its port

    def reset(self, seed: int) -> None:
        """Kill all programs and close all connections, ready for a new run."""
        for host in self.hosts:
            for program in host.processes:
                program.kill()
            host.begin(seed)
        for key in [*(self.selector.get_map() or {}).values()]:
            self.selector.unregister(key.fileobj)
        for real in [*self._proxies.values(), *(wire.real for wire in self._wires)]:
            real.close()
        self._proxies = {}
        self._wires = []
        self._doors = {}
        self.clock.now = 0

    def close(self) -> None:
        """Kill all programs, and release the keeper and the selector."""
        self.reset(0)
        self.keeper.close()
        self.selector.close()

    def now(self, host: Computer) -> float:
        """Return the real seconds since the run began."""
        return self.clock.now / 1e9

    def notify_waiters(self, thing: Any) -> None:
        """Accept the pending connections of a simulated listener, and connect each to the real program."""
        port = self._doors.get(thing)
        while port is not None and not isinstance(end := thing.accept(), int):
            self._dial(thing.host, port, end)

    # ---- programs

    def start(self, host: Computer, command: Command, *, reads: bool) -> BoxProgram:
        """Start a program on a node, with a pipe as its input if `reads`. Raises TargetError."""
        folders = command.writable, *command.real_folders
        restriction = restricting_files(folders) if command.writable else nullcontext()
        try:
            with restriction as restrict:
                child = self.keeper.start(
                    command.argv,
                    restrict,
                    cwd=command.folder,
                    env=command.environment,
                    stdin=subprocess.PIPE if reads else subprocess.DEVNULL,
                    stdout=subprocess.PIPE,
                    stderr=subprocess.PIPE,
                    bufsize=0,
                )
        except OSError as error:
            raise TargetError(f"{command.argv[0]} cannot be started: {error.strerror}") from None
        program = BoxProgram(child, host.number(), self.keeper)
        host.processes.append(program)  # type: ignore[arg-type]  # it can do what is asked of it here
        for number, output in program.outputs.items():
            assert output is not None
            os.set_blocking(output.fileno(), False)
            print_it = partial(self._read_output, host, program, number)
            self.selector.register(output, selectors.EVENT_READ, print_it)
        return program

    def _read_output(self, host: Computer, program: BoxProgram, number: int) -> None:
        """Read a program's stdout (1) or stderr (2) into its node's output."""
        output = program.outputs[number]
        data = output.read(_CHUNK) if output is not None else None
        if data:
            host.printed(program.number, number, data)
        elif data is not None and output is not None:  # its end
            self.selector.unregister(output)
            output.close()
            program.outputs[number] = None

    def _reap(self) -> None:
        """Record which programs have exited, and collect their remaining output."""
        for host in self.hosts:
            for program in [*host.processes]:
                code = program.child.poll()
                if code is None:
                    continue
                for number, output in program.outputs.items():
                    if output is not None:
                        self._read_output(host, program, number)
                program.ended = -code if code < 0 else code << 8
                program.kill()  # what it started
                host.processes.remove(program)
                host.leftover(program.number)
                host.over(program)
                if program is host.main:
                    host.ended = f"signal {-code}" if code < 0 else f"code {code}"

    # ---- letting them run

    def settle(self, host: Computer) -> None:
        """Let the programs run until the node's are idle, or until a timeout."""
        host.written = 0
        programs: list[Any] = host.processes
        patience = self._patience(REST_SECONDS, host)
        before = None
        seconds = LOOK_SECONDS
        while not patience.has_expired():
            if self._exchange(seconds):
                before = None
                continue
            looks = [sample_cpu_use(program.child.pid) for program in programs]
            now = None if None in looks else looks
            if now is not None and now == before:
                break
            before = now
            seconds = pause(seconds, now)
        else:
            self._tell(
                f"{host.name} was still busy {REST_SECONDS:g} s after an event, so the run"
                " continued without waiting for it and may not repeat"
            )
        self._reap()

    def _patience(self, seconds: float, *hosts: Computer) -> Patience:
        """Return a timeout for these nodes' programs that excludes their time waiting for a CPU."""
        programs: list[Any] = [program for host in hosts for program in host.processes]
        return Patience(seconds, *(program.child.pid for program in programs))

    def wait(self, seconds: float, enough: Callable[[], bool]) -> bool:
        """Let real time pass until `enough()` is true or `seconds` are over, and return `enough()`."""
        patience = self._patience(seconds, *self.hosts)
        while not enough() and not patience.has_expired():
            self._exchange(seconds / 10)
            self._reap()
        return enough()

    def _exchange(self, seconds: float) -> bool:
        """Forward pending data, and read the programs' output. Returns whether there was any."""
        self._wires = [wire for wire in self._wires if wire.pass_on()]
        ready = self.selector.select(seconds)
        for key, _ in ready:
            key.data()
        return bool(ready)

    # ---- connections

    def find_ports(self, host: Computer) -> None:
        """Start proxies for the ports on which a node has begun to listen."""
        own = self._address(host.index, host.index)
        programs: list[Any] = host.processes
        for process in [process for program in programs for process in tree_of(program.child.pid)]:
            try:
                found = process.net_connections(kind="tcp")
            except psutil.Error:
                continue
            for listener in found:
                if (
                    listener.status != psutil.CONN_LISTEN
                    or listener.laddr.port in host.machine.listening
                ):
                    continue
                if listener.laddr.ip in _EVERYWHERE:
                    raise TargetError(
                        f"{host.name} listens on all addresses, so demi cannot put a proxy in "
                        "front of it",
                        where=f"port {listener.laddr.port}",
                        remedy=f"let it listen at {{{host.name}}}, which is its own address",
                    )
                if listener.laddr.ip == own:
                    self._start_proxies(host, listener.laddr.port)

    def _start_proxies(self, host: Computer, port: int) -> None:
        """Create a simulated listener for a node's port, and a real proxy for each other node."""
        door = host.network.stream(host)
        door.reuse = True  # After a restart, the port has connections in TIME_WAIT.
        door.bind(("0.0.0.0", port))
        door.listen()
        self._doors[door] = port
        for other in self.hosts:
            key = other.index, host.index, port
            if other is not host and key not in self._proxies:
                address = self._address(other.index, host.index)
                proxy = self._proxies[key] = socket.create_server((address, port))
                proxy.setblocking(False)
                enter = partial(self._enter, proxy, other, host, port)
                self.selector.register(proxy, selectors.EVENT_READ, enter)

    def _enter(self, proxy: socket.socket, src: Computer, dst: Computer, port: int) -> None:
        """Accept a program's connection at a proxy, and start the simulated connection to `dst`."""
        try:
            real, (_, own_port) = proxy.accept()
        except OSError:
            return
        end = src.network.stream(src)
        end.bind((src.address, own_port))
        self._wires.append(BoxWire(self, real, end))
        end.connect((dst.address, port))

    def _dial(self, host: Computer, port: int, end: NodeSocket) -> None:
        """Connect to the real program for a simulated connection that has arrived at its port."""
        here = self._address(host.index, host.index)
        there = self._address(host.index, end.out.dst)
        try:
            real = socket.create_connection((here, port), REST_SECONDS, (there, 0))
        except OSError:
            end.abrupt = True
            end.close()
            return
        real.setblocking(False)
        self._wires.append(BoxWire(self, real, end))


STOP = signal.SIGSTOP
GO_ON = signal.SIGCONT
