"""Tell a recorder which source line has sent a message, and where preempted threads stand."""

from __future__ import annotations

import contextlib
import filecmp
import os
import shutil
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from demi.core.events import FIRST_EXTERNAL, Event
from demi.core.locations import PREEMPTED, RESUMED, SENT, WAITING, CodePoint, Suspension
from demi.core.world import Step
from demi.interpose.network.nodes import NodeSocket
from demi.interpose.processes.go_stack import GoRuntime
from demi.interpose.processes.lifecycle import ProcessLifecycle
from demi.interpose.processes.process import Thread
from demi.interpose.processes.program import search_path
from demi.interpose.processes.stacks import is_standard_library, runtime_of


class ProcessInspection(ProcessLifecycle):
    """The part of `ProcessWorld` that implements `SupportsLocations` and serves debuggers."""

    index: dict[str, int]
    _senders: dict[Event, Suspension]
    """For each message in flight, the thread that wrote it."""

    def _forget_senders(self) -> None:
        """Forget the recorded senders of messages and stop recording them."""
        self._senders.clear()
        for host in self.kernel.hosts:
            host.on_send = None

    def locate_before(self, event: Event) -> Sequence[Suspension]:
        """Return the source location of the thread that an event resumes, or that sent its message. Also
        start recording where the coming step sends messages.
        """
        host = self.kernel.hosts[event[1]]
        # Watching slows a node down, so servers in C are left alone. An input may start any program.
        if event[0] >= FIRST_EXTERNAL or any(map(runtime_of, host.processes[:2])):
            host.on_send = self._note_sender
        if event in self._aside:
            return [self._locate(RESUMED, self._aside[event])]
        sender = self._senders.pop(event, None)
        return [sender] if sender else []

    def _note_sender(self, thread: Thread, socket: NodeSocket) -> None:
        """Record the application stack of a thread as the source of the messages it has just sent."""
        if not socket.joined:
            return
        new = [
            event
            for event in self.current.sent
            if event[1] == socket.out.dst and event not in self._senders
        ]
        if new:
            sender = self._locate(SENT, thread)
            self._senders.update(dict.fromkeys(new, sender))

    def locate_after(self, step: Step) -> Sequence[Suspension]:
        """Stop the recording that `locate_before` began, and return the source locations of the threads
        that the step has preempted.
        """
        self.kernel.hosts[step.event[1]].on_send = None
        aside = self._aside
        return [self._locate(PREEMPTED, aside[event]) for event in step.preempted if event in aside]

    def locate_unfinished(self) -> Sequence[Suspension]:
        """Return the source locations of all threads that have not finished.

        Those of Go are left out, because a goroutine that waits has no thread.
        """
        return [
            self._locate(WAITING, thread)
            for host in self.kernel.hosts
            for process in host.processes
            if not isinstance(runtime_of(process), GoRuntime)
            for thread in process.threads.values()
            if not thread.gone
        ]

    def _locate(self, kind: str, thread: Thread) -> Suspension:
        """Return the source-level stack of a stopped thread, without the standard library."""
        runtime, node = runtime_of(thread.process), thread.process.host.index
        stack = tuple(
            self._in_project(node, thread, point)
            for point in (runtime.stack(thread) if runtime else ())
            if not is_standard_library(point)
        )
        return Suspension(kind, node, f"thread {thread.number}", stack)

    def _in_project(self, node: int, thread: Thread, point: CodePoint) -> CodePoint:
        """Replace the path of a file that was copied into a node's folder by that of its original."""
        path = point.path
        if not os.path.isabs(path) and not path.endswith(".go"):
            path = os.path.join(os.readlink(f"/proc/{thread.process.pid}/cwd"), path)
        path = self.found_outside(os.path.normpath(path))
        folder = f"{self.folder_of(self.names[node])}/"
        if path.startswith(folder):
            name, server = path.removeprefix(folder), self._servers[node]
            originals = self._beside / server.folder / name, self._beside / name
            path = next((str(original) for original in originals if original.is_file()), path)
            if not Path(path).is_relative_to(self._beside):
                # The folder of a web application is itself a temporary copy of its project.
                for twin in (root / name for root in (self._beside, *self._beside.parents)):
                    with contextlib.suppress(OSError):
                        if filecmp.cmp(twin, path):
                            return point._replace(path=str(twin))
        return point._replace(path=path)

    def command_of_node(self, node: str) -> list[str]:
        """Return the command that starts a node, which is empty if the node only runs inputs."""
        return self._servers[self.index[node]].words

    def program_of_node(self, node: str) -> str:
        """Return the path of the program that a node's command names."""
        server = self._servers[self.index[node]]
        name = server.words[0]
        if "/" not in name:
            return shutil.which(name, path=search_path()) or name
        copied = self._beside / server.folder / name
        return str(copied if copied.exists() else self._beside / name)

    def environment_of_node(self, node: str) -> Mapping[str, str]:
        """Return the variables that the target gives to the programs of a node."""
        return self._servers[self.index[node]].environment

    def set_environment(self, node: str, environment: Mapping[str, str]) -> None:
        """Replace the environment variables that the target gives to a node, for the programs that start
        from now on.
        """
        servers, index = [*self._servers], self.index[node]
        servers[index] = replace(servers[index], environment=environment)
        self._servers = servers
