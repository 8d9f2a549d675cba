"""Talk to the debugger's agent in the Python processes of a run, and hide its work from that run.

The agent is `processes/agent/demi_pdb.py`. While it works, its system calls count toward no turn, start-up
or preemption, and afterwards the clock is turned back. The run therefore stays the recorded one.
"""

from __future__ import annotations

import os
import re
import struct
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import NamedTuple

from demi.interpose.processes.agent.loading import DEBUGGER, with_agent, without_agent, without_site
from demi.interpose.processes.kernel.node import ProcessNode
from demi.interpose.processes.kernel.process import Process, Thread
from demi.interpose.processes.supervisor import is_debugger_request
from demi.interpose.processes.syscalls.image_exec import read_vector
from demi.interpose.processes.tracer.processor import abi
from demi.interpose.processes.world import ProcessWorld
from demi.linux.calls import NUMBERS

REPLY_BYTES = 8192
"""The room that the agent leaves for a reply."""
_HIDE, _MEASURE, _REVEAL = range(3)
"""The requests without a buffer. The time from `_MEASURE` to `_REVEAL` is also taken off before `_HIDE`."""
_EXECVE = NUMBERS["execve"]
_WORD = 8
_FLAG_MARK = b"\xfe demi\xfe"
"""Follows the flag in an agent's memory, so that it is never written anywhere else."""
_LAUNCHERS = re.compile(r"python[\d.]*|(ba|da)?sh|env|uv|uwsgi")
_WITHOUT_SITE = re.compile(r"python[\d.]*(?: -\w+)*? -[A-Za-z]*S")


def may_run_python(world: ProcessWorld, node: str) -> bool:
    """Return whether a node's command is Python, or a script or shell that may start it."""
    words = world.command_of_node(node) if node in world.names else ()
    if not words:
        return False
    if _LAUNCHERS.fullmatch(os.path.basename(words[0])):
        return True
    with suppress(OSError), open(world.program_of_node(node), "rb") as file:
        return file.read(2) == b"#!"
    return False


def _identity(process: Process) -> tuple[str, int, int]:
    """Return what identifies a process across replays: its node, the node's restarts, and its id."""
    return process.host.name, process.host.epoch, process.number


def _has_flag_at(process: Process, address: int) -> bool:
    """Return whether a process's memory has the agent's flag at this address."""
    with suppress(OSError):
        return process.read(address + 1, len(_FLAG_MARK)) == _FLAG_MARK
    return False


class _Counters(NamedTuple):
    """What an agent's work would change of its node."""

    node: ProcessNode
    now: int
    stop: int
    calls: int
    uncounted: int


class PythonAgents:
    """The connection to the agents. `answer` takes a thread, the kind of its request and the text."""

    def __init__(self, world: ProcessWorld, answer: Callable[[Thread, str, str], str]) -> None:
        self._world = world
        self._kernel = world.kernel
        self._answer = answer
        self._saved: _Counters | None = None
        self._measured_from: int | None = None
        self._is_armed = False
        self._flags: dict[tuple[str, int, int], int] = {}
        """The address of each agent's flag, by `_identity`. It is the same in every replay."""

    @property
    def is_hiding(self) -> bool:
        """Whether an agent is at work."""
        return self._saved is not None

    @contextmanager
    def install(self, nodes: Iterable[str], setup: Hashable = None) -> Iterator[None]:
        """Within this context, the Python processes of some nodes load the agent.

        Only runs with an equal `setup` share checkpoints, and with None there are none.
        """
        world = self._world
        kernel = self._kernel
        environments = {node: world.environment_of_node(node) for node in nodes}
        for node, environment in environments.items():
            extended = with_agent(environment, DEBUGGER)
            if _WITHOUT_SITE.search(" ".join(world.command_of_node(node))):
                extended = without_site(extended)
            world.set_environment(node, extended)
        kernel.watch = self._serve
        kernel.has_debugger_agents = True
        self._is_armed = False
        for host in kernel.hosts:
            host.debug_setup = setup
        try:
            yield
        finally:
            kernel.watch = None
            kernel.has_debugger_agents = False
            kernel.hidden_thread = self._saved = self._measured_from = None
            for host in kernel.hosts:
                host.debug_setup = None
            for node, environment in environments.items():
                world.set_environment(node, environment)

    def arm(self, is_armed: bool) -> None:
        """Set the flag in each Python process's memory that tells its agent to report its lines."""
        self._is_armed = is_armed
        for host in self._kernel.hosts:
            for process in host.processes:
                # A forked worker has the flag where its parent has, unless it runs another program.
                flag = self._find_flag(process)
                if flag and _has_flag_at(process, flag):
                    process.write(flag, bytes([is_armed]))

    def _find_flag(self, process: Process) -> int:
        """Return the address of the flag in a process or in its nearest ancestor with an agent, or 0."""
        owner: Process | None = process
        while owner is not None and _identity(owner) not in self._flags:
            owner = owner.parent
        return self._flags[_identity(owner)] if owner is not None else 0

    def _restore_environment(self, thread: Thread, path_at: int, vector_at: int) -> None:
        """Take the agent's variables from a program in another language that Python is about to start.

        They would move its memory, and OpenSSL mixes addresses into its random numbers.
        """
        process = thread.process
        tracee = thread.tracee
        path = process.text(path_at)
        # In an image, demi has already given the call other arguments.
        if process.root or not vector_at or _LAUNCHERS.fullmatch(os.path.basename(path)):
            return
        outside = self._world.found_outside(path, process.host.name)
        with open(os.path.join(f"/proc/{process.pid}/cwd", outside), "rb") as file:
            if file.read(2) == b"#!":
                return
        pointers = {process.text(at): at for at in read_vector(process, vector_at)}
        given = dict(variable.partition("=")[::2] for variable in pointers)
        # The new vector goes below the stack, since after `vfork` the old one is the parent's too.
        top = tracee.sp - abi.RED_ZONE
        vector = []
        for variable in map("=".join, without_agent(given, DEBUGGER).items()):
            if variable not in pointers:
                data = os.fsencode(variable) + b"\0"
                pointers[variable] = top = top - len(data)
                process.write(top, data)
            vector.append(pointers[variable])
        top = top - _WORD * (len(vector) + 1) & -_WORD
        process.write(top, struct.pack(f"<{len(vector) + 1}Q", *vector, 0))
        tracee.set_arguments([path_at, tracee.argument(1), top])
        tracee.put()

    def hide(self, thread: Thread) -> None:
        """Keep what a thread does from now on out of the run's accounts."""
        if self._saved is not None:
            return
        node = self._kernel.hosts[thread.process.host.index]
        self._saved = _Counters(node, node.time.now, node.stop, node.calls, node.uncounted)
        node.stop = 0
        self._kernel.hidden_thread = thread

    def reveal(self) -> None:
        """Let the run go on from where `hide` was called."""
        if self._saved is None:
            return
        saved = self._saved
        node = saved.node
        now = saved.now
        node.stop = saved.stop
        node.calls = saved.calls
        node.uncounted = saved.uncounted
        if self._measured_from is not None:
            now -= node.time.now - self._measured_from
        node.time.now = now
        self._kernel.hidden_thread = self._saved = self._measured_from = None

    def _serve(self, thread: Thread, call: int, arguments: Sequence[int], _: object) -> None:
        """Serve a request, and ignore all other system calls but `execve`.

        The arguments encode the address of a buffer that holds the request and receives the reply.
        """
        if call == _EXECVE and thread.process.parent and self._find_flag(thread.process):
            with suppress(OSError):
                self._restore_environment(thread, *arguments[:3:2])
        if not is_debugger_request(thread, call):
            return
        process = thread.process
        address = (~arguments[0] & 0x7FFFFFFF) << 24 | arguments[1] & 0xFFFFFF
        if address == _HIDE:
            self.hide(thread)
        elif address == _MEASURE:
            self._measured_from = self._kernel.clock.now
        elif address == _REVEAL:
            self.reveal()
        else:
            request = process.read(address + 4, process.word(address)).decode("utf-8", "replace")
            kind, _, text = request.partition(" ")
            if kind == "hello":
                self._flags[_identity(process)] = int(text)
                process.write(int(text), bytes([self._is_armed]) + _FLAG_MARK)
            reply = self._answer(thread, kind, text).encode("utf-8", "replace")[:REPLY_BYTES]
            process.write(address, len(reply).to_bytes(4, "little") + reply)
