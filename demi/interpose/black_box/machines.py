"""Programs as the operating system runs them, and the proxies that stand between them.

What a node is to the others arrives on connections, and a connection can be taken apart
wherever it passes; so a real socket on each side of a proxy is joined with an end of the network that all
ways of intercepting share, and messages wait there as they do everywhere.

Each node sees the others, and itself, at addresses of its own in 127.0.0.0/8.  Where another one listens, a
proxy listens at the address by which the node knows it.

Not here: what is done to nodes, and when (`BlackBoxWorld`).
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
    look,
    pause,
    tree_of,
)
from demi.interpose.network.nodes import NodeSocket
from demi.interpose.processes.clock import ProcessClock
from demi.interpose.processes.launch import Command
from demi.interpose.processes.node import ProcessNode
from demi.machine.tcp import CLOSED, OPEN, WRITE

REST_SECONDS = 1.0  # the longest wait for programs to rest: some never do, and `tell` hears of them
_EVERYWHERE = ("0.0.0.0", "::")
_AT_ONCE = struct.pack("ii", 1, 0)  # close by a reset
_CHUNK = 1 << 16


class RealTime(ProcessClock):
    """Nanoseconds since the run began.  Nobody can set it."""

    __slots__ = ("_begun",)

    def __init__(self) -> None:
        self._begun = time.monotonic_ns()

    @property
    def now(self) -> int:
        return time.monotonic_ns() - self._begun

    @now.setter
    def now(self, value: int) -> None:
        if not value:  # a run begins
            self._begun = time.monotonic_ns()

    def reach(self, at: int) -> None:
        """Time passes by itself."""


class BoxProgram:
    """A program that runs.  number: the id under which its output is known; ended: as `wait` gives it."""

    def __init__(self, child: subprocess.Popen[bytes], number: int, keeper: Keeper) -> None:
        self.child, self.number, self._keeper = child, number, keeper
        self.ended: int | None = None
        self.outputs: dict[int, IO[bytes] | None] = {1: child.stdout, 2: child.stderr}
        keeper.watch(child.pid)

    def kill(self) -> None:
        """End it and all that it started."""
        end_tree(self.child)
        self._keeper.forget(self.child.pid)

    def signal(self, number: int) -> None:
        for process in tree_of(self.child.pid):
            with suppress(psutil.Error):
                process.send_signal(number)


class Computer(ProcessNode):
    """One node.  restless: something may still happen by itself, as time passes."""

    def reset(self, seed: int) -> None:
        super().reset(seed)
        self.restless = True

    def earliest(self) -> int | None:
        return self.time.now if self.restless else None

    def expire(self, *, naps: bool = False, late: int = 0) -> None:
        """Its clock is the real one."""


class BoxWire:
    """A real connection of a program, joined with the socket that stands for it in the network."""

    def __init__(self, machines: BoxMachines, real: socket.socket, end: NodeSocket) -> None:
        self._machines, self.real, self.end = machines, real, end
        self._reads = self._finished = False
        self._left = b""  # what the program wrote, and there was no room for
        real.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def pass_on(self) -> bool:
        """Give the program what has arrived for it; False when the connection is over."""
        end = self.end
        broken = end.error != 0
        with suppress(OSError):  # it is gone, and reading will say so
            self._give()
            if end.finished and not self._finished:
                self._finished = True
                self.real.shutdown(socket.SHUT_WR)
        if broken or (self._finished and end.state == CLOSED):
            if broken:
                self.real.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _AT_ONCE)
            self._hear(False)
            self.real.close()
            end.close()
            return False
        self._write()
        self._hear(end.state in OPEN and not (self._left or end.shut & WRITE))
        return True

    def _give(self) -> None:
        """The program gets the bytes that have arrived."""
        while self.end.buffer:
            data = self.end.recv(_CHUNK)
            assert isinstance(data, bytes)
            self.real.settimeout(REST_SECONDS)
            self.real.sendall(data)
            self.real.setblocking(False)

    def _write(self) -> None:
        """What the program wrote is on its way, as far as there is room."""
        while self._left and (done := self.end.send(self._left)) > 0:
            self._left = self._left[done:]

    def _hear(self, wanted: bool) -> None:
        if wanted != self._reads:
            self._reads = wanted
            if wanted:
                self._machines.selector.register(self.real, selectors.EVENT_READ, self._read)
            else:
                self._machines.selector.unregister(self.real)

    def _read(self) -> None:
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
            self._hear(False)
            self.end.shutdown(WRITE)


class _AllCores(nullcontext[None]):
    """Takes the place of `OneCore`: black boxes are not pinned, which macOS could not do anyway."""

    entered = 1


class BoxMachines:
    """All nodes of a run: what `Supervisor` is for intercepted processes.

    address(src, dst): where src sees dst.  tell: hears why runs may differ.
    """

    def __init__(
        self,
        names: Sequence[str],
        address: Callable[[int, int], str],
        tell: Callable[[str], None],
    ) -> None:
        self.clock = RealTime()
        self.traps = 0  # No system call is intercepted.
        self.core = _AllCores()
        self.hosts: list[Any] = [Computer(i, name, self.clock) for i, name in enumerate(names)]
        self.by_address = {key: host for host in self.hosts for key in (host.name, host.address)}
        self.selector = selectors.DefaultSelector()
        self._address, self._tell = address, tell
        self._keeper = Keeper()
        self._wires: list[BoxWire] = []
        self._proxies: dict[tuple[int, int, int], socket.socket] = {}  # (src, dst, port)
        self._doors: dict[
            NodeSocket, int
        ] = {}  # who stands for a program that listens, and its port

    def reset(self, seed: int) -> None:
        """All programs are gone, and all connections."""
        for host in self.hosts:
            for program in host.processes:
                program.kill()
            host.begin(seed)
        for key in [*(self.selector.get_map() or {}).values()]:
            self.selector.unregister(key.fileobj)
        for real in [*self._proxies.values(), *(wire.real for wire in self._wires)]:
            real.close()
        self._proxies, self._wires, self._doors = {}, [], {}
        self.clock.now = 0

    def close(self) -> None:
        """Nothing is left."""
        self.reset(0)
        self._keeper.close()
        self.selector.close()

    def now(self, host: Computer) -> float:
        """Real seconds."""
        return self.clock.now / 1e9

    def notify_waiters(self, thing: Any) -> None:
        """Something has changed: whoever arrives at a port is connected with the program there."""
        port = self._doors.get(thing)
        while port is not None and not isinstance(end := thing.accept(), int):
            self._dial(thing.host, port, end)

    # ---- programs

    def start(self, host: Computer, command: Command, *, reads: bool) -> BoxProgram:
        """A program begins.  reads: its standard input is a pipe.  Raises TargetError."""
        try:
            child = subprocess.Popen(
                command.argv, cwd=command.folder, env=command.environment, start_new_session=True,
                stdin=subprocess.PIPE if reads else subprocess.DEVNULL,
                stdout=subprocess.PIPE, stderr=subprocess.PIPE, bufsize=0,
            )  # fmt: skip
        except OSError as error:
            raise TargetError(f"{command.argv[0]} cannot be started: {error.strerror}") from None
        program = BoxProgram(child, host.number(), self._keeper)
        host.processes.append(program)  # type: ignore[arg-type]  # it can do what is asked of it here
        for number, output in program.outputs.items():
            assert output is not None
            os.set_blocking(output.fileno(), False)
            print_it = partial(self._print, host, program, number)
            self.selector.register(output, selectors.EVENT_READ, print_it)
        return program

    def _print(self, host: Computer, program: BoxProgram, number: int) -> None:
        output = program.outputs[number]
        data = output.read(_CHUNK) if output is not None else None
        if data:
            host.printed(program.number, number, data)
        elif data is not None and output is not None:  # its end
            self.selector.unregister(output)
            output.close()
            program.outputs[number] = None

    def _collect(self) -> None:
        """Note which programs have ended."""
        for host in self.hosts:
            for program in [*host.processes]:
                code = program.child.poll()
                if code is None:
                    continue
                for number, output in program.outputs.items():
                    if output is not None:
                        self._print(host, program, number)
                program.ended = -code if code < 0 else code << 8
                program.kill()  # what it started
                host.processes.remove(program)
                host.leftover(program.number)
                host.over(program)
                if program is host.main:
                    host.ended = f"signal {-code}" if code < 0 else f"code {code}"

    # ---- letting them run

    def settle(self, host: Computer) -> None:
        """Let programs run until those of the node rest, or for a while."""
        host.written = 0
        programs: list[Any] = host.processes
        patience, before, seconds = self._patience(REST_SECONDS, host), None, LOOK_SECONDS
        while not patience.over():
            if self._exchange(seconds):
                before = None
                continue
            looks = [look(program.child.pid) for program in programs]
            now = None if None in looks else looks
            if now is not None and now == before:
                break
            before, seconds = now, pause(seconds, now)
        else:
            self._tell(
                f"{host.name} was still at work {REST_SECONDS:g} s after an event, "
                "and the run went on without waiting for it: runs may differ"
            )
        self._collect()

    def _patience(self, seconds: float, *hosts: Computer) -> Patience:
        """So long for what runs there; a busy machine makes it no shorter."""
        programs: list[Any] = [program for host in hosts for program in host.processes]
        return Patience(seconds, *(program.child.pid for program in programs))

    def wait(self, seconds: float, enough: Callable[[], bool]) -> bool:
        """Let time pass until something happens, at most so long; did it?"""
        patience = self._patience(seconds, *self.hosts)
        while not enough() and not patience.over():
            self._exchange(seconds / 10)
            self._collect()
        return enough()

    def _exchange(self, seconds: float) -> bool:
        """Pass on what there is, and hear what programs say; did any?"""
        self._wires = [wire for wire in self._wires if wire.pass_on()]
        ready = self.selector.select(seconds)
        for key, _ in ready:
            key.data()
        return bool(ready)

    # ---- connections

    def find_ports(self, host: Computer) -> None:
        """Where a node listens now, the others find a proxy."""
        own = self._address(host.index, host.index)
        programs: list[Any] = host.processes
        for process in [one for program in programs for one in tree_of(program.child.pid)]:
            try:
                found = process.net_connections(kind="tcp")
            except psutil.Error:
                continue
            for one in found:
                if one.status != psutil.CONN_LISTEN or one.laddr.port in host.machine.listening:
                    continue
                if one.laddr.ip in _EVERYWHERE:
                    raise TargetError(
                        f"{host.name} listens at all addresses, so nothing can stand between it and others",
                        where=f"port {one.laddr.port}",
                        remedy=f"let it listen at {{{host.name}}}, which is its own address",
                    )
                if one.laddr.ip == own:
                    self._open(host, one.laddr.port)

    def _open(self, host: Computer, port: int) -> None:
        door = host.network.stream(host)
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
        """A program connects: for the network it begins to."""
        try:
            real, (_, own_port) = proxy.accept()
        except OSError:
            return
        end = src.network.stream(src)
        end.bind((src.address, own_port))
        self._wires.append(BoxWire(self, real, end))
        end.connect((dst.address, port))

    def _dial(self, host: Computer, port: int, end: NodeSocket) -> None:
        """The connection has arrived: make it a real one, which comes from where the node sees the other."""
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


STOP, GO_ON = signal.SIGSTOP, signal.SIGCONT
