"""Tell a recorder which source line has sent a message, and where preempted threads stand."""

from __future__ import annotations

import contextlib
import filecmp
import os
import shutil
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from demi.core.events import FIRST_EXTERNAL, Event, External, Kind
from demi.core.locations import (
    EXPIRED,
    HANDLED,
    JVM_SUFFIXES,
    PREEMPTED,
    RAISED,
    RESUMED,
    RUNS,
    SENT,
    SERVER_TASK,
    TIMED_OUT,
    UNKNOWN_LABELS,
    UNREACHED,
    WAITING,
    WORKLOAD_CLIENT,
    CodePoint,
    LineQuery,
    Suspension,
)
from demi.core.log_lines import without_prefix
from demi.core.world import Step
from demi.faults.recognize import kind_of
from demi.interpose.framing.descriptors import Descriptors, read_descriptors
from demi.interpose.network.model import TURN
from demi.interpose.network.nodes import NodeSocket
from demi.interpose.processes.copies.watcher import CopyWatcher
from demi.interpose.processes.coverage.native import NativeTraps
from demi.interpose.processes.coverage.watcher import CodeWatcher
from demi.interpose.processes.kernel.node import ProcessNode
from demi.interpose.processes.kernel.process import Process, Thread
from demi.interpose.processes.languages.coroutines import read_tasks
from demi.interpose.processes.languages.native_stack import list_modules
from demi.interpose.processes.languages.node_sites import (
    AGENT_FILE,
    NodeSites,
    read_last_sites,
    read_sites,
)
from demi.interpose.processes.languages.python_stack import PythonInterpreter
from demi.interpose.processes.languages.stacks import is_standard_library, runtime_of
from demi.interpose.processes.lifecycle import ProcessLifecycle
from demi.interpose.processes.output.maelstrom import SERVICES_NODE
from demi.interpose.processes.output.printed_errors import find_printed_error
from demi.interpose.processes.programs.containers import files_of_image, find_program
from demi.interpose.processes.programs.program import search_path
from demi.machine.tcp import DATA

_EVENT_LOOPS = ("/asyncio/", "/trio/", "/uvloop/")
_UNSETTLED_AWAIT = "exit 13"  # of Node


def _runs_event_loop(thread: Thread) -> bool:
    """Return whether a thread is inside a Python event loop."""
    runtime = runtime_of(thread.process)
    points = runtime.stack(thread) if isinstance(runtime, PythonInterpreter) else ()
    return any(loop in point.path for point in points for loop in _EVENT_LOOPS)


def pending_awaits(sites: NodeSites) -> list[tuple[CodePoint, ...]]:
    """Return the stacks at which a Node script awaits something that has not happened."""
    stacks = [stack for stack, count in zip(sites.stacks, sites.pending, strict=True) if count > 0]
    # Of `await call().catch(...)`, the inner promise says all.
    return [
        one
        for one in stacks
        if not any(one[-1:] == other[-1:] and len(one) == 1 < len(other) for other in stacks)
    ]


def _deepest_first(tasks: Iterable[Suspension]) -> list[Suspension]:
    """Sort waiting tasks. The deepest stacks are the waits that the others wait for."""
    return sorted(tasks, key=lambda task: (-len(task.stack), task.stack))


class ProcessInspection(ProcessLifecycle):
    """The part of `ProcessWorld` that implements `SupportsLocations` and serves debuggers."""

    index: dict[str, int]
    _senders: dict[Event, Suspension]
    """For each message in flight, the thread that wrote it."""
    _originals: dict[tuple[int, bool, str], str]
    """What `_in_project` has answered in this run, since most messages are sent from the same few files."""

    _code_watcher: CodeWatcher | None = None
    _copy_watcher: CopyWatcher | None = None
    _waits_before: dict[object, Suspension] | None = None
    _unreached: tuple[Suspension, ...] = ()
    _at_disk_point: tuple[Suspension, ...] = ()
    _handled_before: Sequence[int] = ()
    """For each site of the Node script whose step is being recorded, `NodeSites.handled` before it."""

    def _forget_senders(self) -> None:
        """Forget the recorded senders of messages and stop recording them."""
        self._senders.clear()
        self._originals.clear()
        self._code_watcher = self._copy_watcher = None
        for host in self.kernel.hosts:
            host.on_send = host.on_refusal = host.on_breakpoint = host.on_signal = None
            host.on_call = host.lasting_on_call
            host.on_disk_point = None

    def watch_code(self, query: LineQuery) -> CodeWatcher:
        """Watch which lines the servers run; see `SupportsCodeWatch`."""
        servers = [
            host
            for host, server in zip(self.kernel.hosts, self._servers, strict=True)
            if server.words and host.name != WORKLOAD_CLIENT
            if not (server.maelstrom and host.name == SERVICES_NODE)
        ]
        self._code_watcher = CodeWatcher(servers, query, self._name_file, lambda: len(self._log))
        return self._code_watcher

    def _name_file(self, process: Process, path: str) -> str:
        """Return the path of a source file in a form that depends neither on its node nor on the run."""
        if process.threads:
            path = self._original_of(next(iter(process.threads.values())), path)
        return path.removeprefix(f"{self.folder_of(process.host.name)}/")

    def locate_before(self, event: Event) -> Sequence[Suspension]:
        """Return the source location of the thread that an event resumes, or that sent its message. Also
        start recording where the coming step sends messages.
        """
        host = self.kernel.hosts[event[1]]
        # Watching slows a node down, so servers in C are left alone. An input may start any program.
        if (
            event[0] >= FIRST_EXTERNAL
            or host.on_breakpoint
            or any(map(runtime_of, host.processes[:2]))
        ):
            host.on_send = self._note_sender
        host.on_refusal = self._note_refusal
        host.on_disk_point = self._note_disk_point
        self._unreached = self._at_disk_point = ()
        self._waits_before = self._waits_with_timeout(event) if self._may_time_out(event) else None
        sites = self._script_sites(event[1])
        self._handled_before = sites.handled if sites else ()
        if event in self._aside:
            return [self._locate(RESUMED, self._aside[event])]
        sender = self._senders.pop(event, None)
        return [sender] if sender else []

    def _note_sender(self, thread: Thread, socket: NodeSocket | None) -> None:
        """Record the application stack of a thread as the source of the messages it has just sent."""
        if socket is not None and not socket.joined:
            return
        host = self.kernel.hosts[thread.process.host.index]
        sent = self.current.sent
        if socket is not None:
            sent = [event for event in sent if event[1] == socket.out.dst]
        elif not host.speaks_maelstrom:
            sent = sent[-1:]  # A datagram is one message.
        new = [event for event in sent if event not in self._senders]
        if self._code_watcher is not None and thread.process.line_traps:
            stack = self._code_watcher.note_send(thread)
            sender = Suspension(SENT, host.index, SERVER_TASK, stack)
            self._senders.update(dict.fromkeys(new, sender))
        elif new and not (self._is_client_of_watched(host) and self._has_known_protocol(new[0])):
            sender = self._locate(SENT, thread)
            self._senders.update(dict.fromkeys(new, sender))

    def _is_client_of_watched(self, host: ProcessNode) -> bool:
        """Return whether a node is demi's own client of watched servers. Its stacks only name messages."""
        return self._code_watcher is not None and host.runs_workload

    def _has_known_protocol(self, message: Event) -> bool:
        return self.label(message) not in UNKNOWN_LABELS

    def _note_refusal(self, thread: Thread, peer: int) -> None:
        """Record the stack of a thread that could not connect to another node."""
        name = self.names[peer]
        if all(refusal.task != name for refusal in self._unreached):
            self._unreached = (*self._unreached, self._locate(UNREACHED, thread, task=name))

    def _note_disk_point(self, thread: Thread) -> None:
        """Record the callers of a fault point with their paths, of which the violation has only the ends."""
        points = None
        if runtime_of(thread.process) is None:
            # A damaged or unusual table of lines must not cost the finding.
            with contextlib.suppress(Exception):
                reader = NativeTraps(list_modules(thread.process), LineQuery(only=frozenset()))
                points = [point for point in reader.read_stack(thread) if point.line]
        self._at_disk_point = (self._locate(RUNS, thread, points, SERVER_TASK),)

    def locate_after(self, step: Step) -> Sequence[Suspension]:
        """Stop the recording that `locate_before` began, and return the source locations of the threads
        that the step has preempted.
        """
        host = self.kernel.hosts[step.event[1]]
        host.on_send = host.on_refusal = host.on_disk_point = None
        refusals = self._unreached
        self._unreached = ()
        node = step.event[1]
        aside = self._aside
        sites = self._script_sites(node)
        if sites is None and step.failure is not None and self._has_agent(node):
            sites = read_last_sites(self.folder_of(self.names[node]))
        if sites is not None:
            # A run in which Node was stopped at each write has been seen not to repeat without that.
            sender = self._noted(SENT, node, sites.last_write, "the script")
            flight = self.links.flight  # A handshake or a reset comes from no write.
            written = (one for one in step.sent if getattr(flight.get(one), "op", DATA) == DATA)
            self._senders.update(dict.fromkeys(written, sender))
        preempted = [aside[event] for event in step.preempted if event in aside]
        return [
            *(self._locate(PREEMPTED, thread) for thread in preempted),
            *self._ended_waits(step.event),
            *refusals,
            *self._at_disk_point,
            *(self._called_listeners(node, sites) if sites else ()),
            *self._locate_exit(step, sites),
        ]

    def locate_undelivered(self) -> dict[Event, Suspension]:
        return {**self._senders}

    def read_descriptors(self, node: str) -> Descriptors:
        """Read the running programs of a node, or if it is down, those of the nodes with its command."""
        hosts = [self.kernel.hosts[self.index[node]]]
        command = self.command_of_node(node)[:1]
        if not hosts[0].up:
            hosts = [
                one for one in self.kernel.hosts if self.command_of_node(one.name)[:1] == command
            ]
        paths = []
        for process in (process for host in hosts for process in host.processes if process.threads):
            with contextlib.suppress(OSError):
                paths += [module.readable_path for module in list_modules(process)[:1]]
        return read_descriptors(paths)

    def lost_writes(self, external: External) -> Sequence[str]:
        """Return what the external event that has just happened has taken from its node's disk."""
        is_power_loss = (kind := kind_of(external)) is not None and kind.loses_power
        return (
            self.kernel.hosts[self.names.index(external.nodes[0])].unsynced if is_power_loss else ()
        )

    def has_unsynced_writes(self, node: str) -> bool:
        return bool(self.kernel.hosts[self.names.index(node)].synced.has_unsynced_writes())

    def has_unsynced_renames(self, node: str) -> bool:
        return bool(self.kernel.hosts[self.names.index(node)].synced.has_unsynced_renames())

    def _script_sites(self, node: int) -> NodeSites | None:
        """Return the notes of a node's program, if that is a Node script which is running."""
        main = self.kernel.hosts[node].main
        return read_sites(main) if main and main.threads and self._has_agent(node) else None

    def _called_listeners(self, node: int, sites: NodeSites) -> list[Suspension]:
        """Return where the listeners were added that the last step has told of a lost connection."""
        before = dict(enumerate(self._handled_before))
        return [
            self._noted(HANDLED, node, stack, "a listener")
            for site, stack in enumerate(sites.stacks)
            if stack and sites.handled[site] > before.get(site, 0)
        ]

    def _locate_exit(self, step: Step, sites: NodeSites | None) -> list[Suspension]:
        """Return why a step has ended a script or a watched server: an error, or awaits that never end."""
        node = step.event[1]
        is_script = self._servers[node].ends
        if step.failure is None or not (is_script or self._code_watcher):
            return []
        if sites is not None and step.failure.error == _UNSETTLED_AWAIT:
            return _deepest_first(
                self._noted(WAITING, node, stack, "a task") for stack in pending_awaits(sites)
            )
        # A server has survived the errors that it printed in earlier steps.
        lines = self.outputs[node].lines if is_script else None
        error = find_printed_error(lines or step.log)
        if error is not None:
            return [self._noted(RAISED, node, error.stack, error.text)]
        if self._code_watcher is None:
            return []
        stack, reason = self._code_watcher.locate_crash(step.log)
        error_text = without_prefix(reason) or step.failure.error
        return [Suspension(RAISED, node, error_text, stack)] if stack else []

    def _has_agent(self, node: int) -> bool:
        return AGENT_FILE in self._servers[node].files

    def _may_time_out(self, event: Event) -> bool:
        """Return whether a step lets time pass for a script while something is held back from it."""
        host = self.kernel.hosts[event[1]]
        is_timer = event[0] == Kind.TIMER and event[2] != TURN
        is_late = is_timer and (self.channels() or self.paused)
        return self._servers[event[1]].ends and bool(is_late or host.stall)

    def _waits_with_timeout(self, event: Event) -> dict[object, Suspension]:
        """Return what a node waits for, each under a key that the same wait has after the step, too."""
        waits: dict[object, Suspension] = {}
        for process in self.kernel.hosts[event[1]].processes:
            for thread in (thread for thread in process.threads.values() if not thread.gone):
                if sites := self._sites_of(thread):
                    for stack, count in zip(sites.stacks, sites.expired, strict=True):
                        waits[process.number, stack, count] = self._locate(
                            EXPIRED, thread, stack, "a timer"
                        )
                elif _runs_event_loop(thread):
                    for task, stack in read_tasks(process).items():
                        if stack[0].function != "sleep":
                            waits[task, stack] = self._locate(TIMED_OUT, thread, stack, "a task")
                elif thread.deadline is not None and "sleep" not in thread.name:
                    waits[thread.number, thread.deadline] = self._locate(TIMED_OUT, thread)
        return waits

    def _ended_waits(self, event: Event) -> list[Suspension]:
        """Return the waits that a step has ended, if `locate_before` thought that they might time out."""
        before = self._waits_before
        self._waits_before = None
        if not before:
            return []
        # The timers of a Node script that has ended can no longer be counted.
        is_up = self.alive(event[1])
        after = self._waits_with_timeout(event)
        # A task in a loop may wait at the same line again, but then it has sent its next request.
        sent = (self._senders[message] for message in self.current.sent if message in self._senders)
        senders = {(point.path, point.function) for sender in sent for point in sender.stack}
        ended = [
            wait
            for key, wait in before.items()
            if wait.stack
            and (key not in after or (wait.kind == TIMED_OUT and wait.stack[-1][::2] in senders))
        ]
        return [wait for wait in ended if is_up or wait.kind != EXPIRED]

    def _sites_of(self, thread: Thread) -> NodeSites | None:
        """Return the notes of a Node script, if this is its main thread."""
        process = thread.process
        is_main = process is self.kernel.hosts[process.host.index].main and thread is next(
            iter(process.threads.values())
        )
        return read_sites(process) if is_main and self._has_agent(process.host.index) else None

    def locate_unfinished(self) -> Sequence[Suspension]:
        """Return the source locations of all threads that have not finished.

        Those of Go are left out, because a goroutine that waits has no thread.
        """
        return [
            wait
            for host in self.kernel.hosts
            if not self._is_client_of_watched(host)
            for process in host.processes
            if (runtime := runtime_of(process)) is None or runtime.shows_waits
            for wait in self._waits_in(process)
        ]

    def _waits_in(self, process: Process) -> Iterator[Suspension]:
        """Yield where each thread waits or, if it runs an event loop, where its tasks do."""
        has_shown_tasks = False
        for thread in (thread for thread in process.threads.values() if not thread.gone):
            stacks: list[tuple[CodePoint, ...]] = []
            if sites := self._sites_of(thread):
                stacks = pending_awaits(sites)
            elif _runs_event_loop(thread):
                if has_shown_tasks:  # The heap has those of all loops.
                    continue
                stacks = [*read_tasks(process).values()]
                has_shown_tasks = bool(stacks)
            tasks = (self._locate(WAITING, thread, stack, "a task") for stack in stacks)
            marked = [task._replace(is_task=True) for task in _deepest_first(tasks)]
            yield from marked or [self._locate(WAITING, thread)]

    def _locate(
        self, kind: str, thread: Thread, points: Sequence[CodePoint] | None = None, task: str = ""
    ) -> Suspension:
        """Return the stack of a stopped thread, or a given one, without the standard library."""
        if points is None:
            runtime = runtime_of(thread.process)
            points = runtime.stack(thread) if runtime else ()
            if runtime and runtime.limit:
                self.notices.add(runtime.limit)
        task = task or f"thread {thread.number}"
        return self._noted(kind, thread.process.host.index, points, task, thread)

    def _noted(
        self,
        kind: str,
        node: int,
        points: Sequence[CodePoint],
        task: str,
        thread: Thread | None = None,
    ) -> Suspension:
        """Return a stack without the standard library, with the paths that the user knows."""
        stack = tuple(
            self._in_project(node, thread, point)
            for point in points
            if not is_standard_library(point)
        )
        return Suspension(kind, node, task, stack)

    def _in_project(self, node: int, thread: Thread | None, point: CodePoint) -> CodePoint:
        """Replace the path of a file that was copied into a node's folder by that of its original."""
        if not point.path.startswith("/"):  # Its file depends on the working directory.
            return self._find_original(node, thread, point)
        key = node, bool(thread and thread.process.root), point.path
        if key not in self._originals:
            self._originals[key] = self._find_original(node, thread, point).path
        return point._replace(path=self._originals[key])

    def _find_original(self, node: int, thread: Thread | None, point: CodePoint) -> CodePoint:
        path = point.path
        if path.endswith(JVM_SUFFIXES):
            return (
                point._replace(path=str(self._beside / path))
                if os.path.isfile(f"{self._beside}/{path}")
                else point
            )
        if self._servers[node].image or (thread is not None and thread.process.root):
            return point._replace(path=self._source_in_image(node, path))
        if thread is not None and not os.path.isabs(path) and not path.endswith(".go"):
            path = os.path.join(os.readlink(f"/proc/{thread.process.pid}/cwd"), path)
        path = self.found_outside(os.path.normpath(path))
        if f"/{self.names[node]}/" not in path:  # Most frames are in an installed library.
            return point._replace(path=path)
        folder = f"{self.folder_of(self.names[node])}/"
        if path.startswith(folder):
            name = path.removeprefix(folder)
            server = self._servers[node]
            originals = self._beside / server.folder / name, self._beside / name
            path = next((str(original) for original in originals if original.is_file()), path)
            if not Path(path).is_relative_to(self._beside):
                # The folder of a web application is itself a temporary copy of its project.
                for twin in (root / name for root in (self._beside, *self._beside.parents)):
                    with contextlib.suppress(OSError):
                        if filecmp.cmp(twin, path):
                            return point._replace(path=str(twin))
        return point._replace(path=path)

    def _source_in_image(self, node: int, path: str) -> str:
        """Return the file of the project that a source path in an image stands for, or else `image:PATH`."""
        server = self._servers[node]
        if path.startswith(f"{self._beside.resolve()}/"):  # It was compiled here.
            return path
        path = os.path.normpath(os.path.join(server.working_dir, path))
        inside = self.found_outside(path, self.names[node]) if server.image else ""
        parts = Path(path).parts
        for folder in (*server.volumes.values(), server.folder, server.sources):
            for first in range(1, len(parts) + 1):
                if not os.path.isfile(twin := self._beside.joinpath(folder, *parts[first:])):
                    continue
                # The sources of a compiled program are not in the image, and were one or two folders deep.
                if (
                    filecmp.cmp(twin, inside)
                    if os.path.isfile(inside)
                    else first < min(4, len(parts))
                ):
                    return str(twin)
        return f"image:{path}"

    def _original_of(self, thread: Thread, path: str) -> str:
        node = thread.process.host.index
        return self._in_project(node, thread, CodePoint(path, 0, "")).path

    def command_of_node(self, node: str) -> list[str]:
        """Return the command that starts a node, which is empty if the node only runs inputs."""
        return self._servers[self.index[node]].words

    def program_of_node(self, node: str) -> str:
        """Return the path of the program that a node's command names."""
        server = self._servers[self.index[node]]
        name = server.words[0]
        if server.image:
            root = files_of_image(server)
            given = server.volumes.get(os.path.normpath(os.path.join(server.working_dir, name)))
            return (
                str(self._beside / given) if given else root.find(find_program(root, server, name))
            )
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
        servers = [*self._servers]
        index = self.index[node]
        servers[index] = replace(servers[index], environment=environment)
        self._servers = servers
