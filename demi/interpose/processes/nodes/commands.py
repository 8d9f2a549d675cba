"""Turn the commands of a node into processes, with their arguments, environment and view of the files."""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from demi.confinement.shadow import Shadow
from demi.core.errors import TargetError
from demi.interpose.network.nodes import InputLines
from demi.interpose.processes.assertions import (
    FOLDER_VARIABLE,
    OUTPUT_PATH,
    OUTPUT_VARIABLE,
)
from demi.interpose.processes.kernel.node import ProcessNode
from demi.interpose.processes.kernel.process import Process, Thread
from demi.interpose.processes.nodes.disks import NodeDisks
from demi.interpose.processes.output import line_buffering, maelstrom
from demi.interpose.processes.programs.containers import (
    IN_IMAGE,
    Containers,
    find_program,
    name_program,
)
from demi.interpose.processes.programs.launch import Command, launch
from demi.interpose.processes.programs.node_disk import (
    TEMPORARY,
    attach_private_copies,
)
from demi.interpose.processes.programs.program import (
    DataServer,
    Onlooker,
    command_of,
    expand_argument,
    require_program,
    require_script,
)
from demi.interpose.processes.programs.project_files import (
    copy_files,
    copy_packages,
    link_node_modules,
    list_class_path,
    with_shell_words,
)
from demi.interpose.processes.programs.script_imports import list_script_files
from demi.interpose.processes.syscalls import stops
from demi.interpose.processes.syscalls.copy_on_write import (
    with_traps,
)
from demi.interpose.processes.syscalls.file_status import forget_inodes
from demi.interpose.processes.syscalls.pipes import ProcessInput
from demi.interpose.processes.syscalls.startup_state import StartupState
from demi.interpose.python.sandbox import allowed


class NodeCommands(NodeDisks):
    """The part of `ProcessWorld` that creates processes."""

    def start_program(self, node: int) -> None:
        """Create the main process of a node that is up; it has not run yet."""
        host = self.kernel.hosts[node]
        if host.synced is not None:  # A black box has no simulated disk.
            host.synced.refill_cache()
        server = self._release_of(node)
        assert self._place is not None
        if self._containers and server.image:
            self._containers.empty_memory(host)
        added = [*server.isolation_arguments]
        if isinstance(server, DataServer):
            added[:0] = server.durable_arguments
        host.main = self._start(node, [*server.words, *added])
        self._give_input(host, host.main)
        if server.maelstrom:
            neighbours = server.maelstrom == "topology"
            host.machine.datagrams[0] = {InputLines(host): None}
            host.stdin.out(maelstrom.first_lines(host.name, self.names, neighbours))

    def _require_upgrade(self, node: int) -> None:
        """Raise TargetError if the program is missing that a node would run after its upgrade."""
        host = self.kernel.hosts[node]
        for server in self._servers[node].releases[1:]:
            program = server.words[0]
            where = f"the upgrade of {host.name}"
            if not server.image:
                require_program(program, self.folder_of(host.name), where)
                require_script(server.words, self.folder_of(host.name), where)
            elif self._containers and not find_program(
                self._containers.attach(host), server, program
            ):
                what = f"the image {server.image} has no program {program!r}"
                raise TargetError(what, where=where, remedy="an upgrade runs in the same image")

    def start_command(self, host: ProcessNode, words: Sequence[str]) -> Process:
        """Create the process of a further command on a node."""
        return self._start(host.index, words)

    def _give_input(self, host: ProcessNode, main: Process) -> None:
        """Replace the main process's standard input with a pipe that receives the node's inputs."""
        main.close(0)
        host.stdin = self._new_input(host, main)

    def _new_input(self, host: ProcessNode, process: Process) -> ProcessInput:
        """Make a process's standard input a new pipe, and return the end to write to."""
        made = ProcessInput(host)
        process.files[0] = made.reader
        return made

    def _start(self, node: int, words: Sequence[str]) -> Process:
        """Create a process for a command on a node; it has not run yet."""
        host = self.kernel.hosts[node]
        server = self._servers[node]
        assert self._place is not None
        folder = self._place.path / host.name
        forget_inodes()
        if self._containers and words and (server.image or words[0] == IN_IMAGE):
            return self._start_in_image(host, self._containers, words)
        copy_files(words, folder, self._beside)
        named = with_shell_words(words)
        copy_files(list_class_path(named, self._beside), folder, self._beside)
        copy_files(list_script_files(named, self._beside), folder, self._beside)
        link_node_modules(words, folder, self._beside)
        copy_packages(named, folder, self._beside)
        place = self._place
        command = self._build_command(host, words)
        if "file" not in allowed():
            host.shadow = self._view_of(host)
            host.notes_copies = not self._expects_copies(host)
            real_folders = tuple(sorted(host.shadow.real_folders))
            command = replace(command, writable=str(place.path), real_folders=real_folders)
            if host.runs_workload and self.actions:
                host.choose_view = partial(self._choose_view, host, host.shadow)
        command = with_traps(command, host)
        with self.kernel.core:
            startup = StartupState(host, self.seed)
            process = self._launch(host, command, startup)
        host.own = (f"{place.seen_as}/", f"{place.path}/", "/dev/", "/proc/", *place.layered)
        host.listed = place.listed
        process.limit_writes(host.disk_fails)
        self._new_input(host, process).close()  # Its stdin is at end of file.
        return process

    def _build_command(self, host: ProcessNode, words: Sequence[str]) -> Command:
        server = self._release_of(host.index)
        place = self._place
        assert place is not None
        environment = {
            **(line_buffering.ENVIRONMENT if host.prints_lines else {}),
            **server.environment,
        }
        if host.assertions is not None:
            environment[OUTPUT_VARIABLE] = OUTPUT_PATH
            environment.pop(FOLDER_VARIABLE, None)
        user_namespace = place.spaces.user_namespace
        folder = place.path / host.name
        addresses = self.addresses(host.index)
        return replace(
            command_of(words, folder, addresses, environment),
            seen_as=str(place.seen_as),
            # In a user namespace, an overlay could not copy the files of root. It would hide a real folder.
            layers=user_namespace < 0 and not any(one.real_folders for one in self._servers),
            user_namespace=user_namespace,
            space=place.spaces.of(host.name),
            user=server.user,
            has_usual_stack=host.is_packaged,
            folders=self._make_folders(host.index),
        )

    def _start_in_image(
        self, host: ProcessNode, containers: Containers, words: Sequence[str]
    ) -> Process:
        """Create a process in a node's own container, or in the one that `in-image` names."""
        assert self._place is not None
        words = [expand_argument(word, self.addresses(host.index)) for word in words]
        self._make_folders(host.index)
        entry = (
            containers.entry_of(host, words)
            if words[0] == IN_IMAGE
            else containers.own_entry(host, self._servers[host.index], words)
        )
        host.own = (
            f"{self._place.seen_as}/",
            f"{entry.command.writable}/",
            "/dev/",
            "/proc/",
            *host.own[4:],
        )
        with self.kernel.core:
            pid, memory = launch(
                with_traps(entry.command, host), stops.open_memory, host.time.descriptor
            )
            process = stops.begin(host, pid, memory, StartupState(host, self.seed))
        process.root = entry.root
        process.identity = entry.identity
        name_program(process, entry.path)
        process.limit_writes(host.disk_fails)
        self._new_input(host, process).close()
        return process

    def _expects_copies(self, host: ProcessNode) -> bool:
        """Return whether it is usual for a node to write outside its folder, and so worth no note."""
        is_replica = host.name in self.replicas
        return self._servers[host.index].private_files or is_replica or host.runs_workload

    def _view_of(self, host: ProcessNode) -> Shadow:
        """Return the view in which a node sees the files outside the run."""
        server = self._servers[host.index]
        place = self._place
        assert place is not None
        # Programs on one machine share their view. A node without a program only runs commands that
        # look at the application, which must leave no trace.
        only_looks = not server.command or isinstance(server, Onlooker)
        name_on_one_machine = host.name if only_looks else ""
        shared = server.shared_folders
        if host.runs_workload:
            shared = sorted(
                {path for one in self._servers if not one.image for path in one.shared_folders}
            )
        if self._one_machine or "/" in shared:
            view = place.shadow(name_on_one_machine)
        else:
            view = attach_private_copies(host, place, shared)
        owners = self._servers if host.runs_workload else [server]
        view.real_folders |= {os.path.realpath(path) for one in owners for path in one.real_folders}
        if view.fresh_copies is None:
            view.fresh_copies = {}
        return view

    def _choose_view(self, client: ProcessNode, own: Shadow, thread: Thread) -> None:
        """Give the client the files that one of its threads is to see; see `action_views.py`.

        The disk is looked up each time, since a fault may have replaced it.
        """
        client.shadow = own
        if not thread.server:
            return
        host = self.kernel.by_address[thread.server]
        process = thread.process
        if not (self._containers and self._servers[host.index].image):
            client.shadow = self._view_of(host)
        else:
            self._containers.attach(host)
        if self._containers and process.root is not None:
            roots = self._containers.roots.items()
            name = next(name for name, root in roots if root.copies == process.root.copies)
            process.root = self._containers.attach(self.kernel.by_address[name])

    def _make_folders(self, node: int) -> dict[str, str]:
        """Create the folders that a node has beside its own; return their names by environment variable."""
        host = self.kernel.hosts[node]
        server = self._servers[node]
        folders = {}
        assert self._place is not None
        # The others use their private copy of `/tmp`.
        if not (server.private_files or server.image):
            folders["TMPDIR"] = f"{host.name}.tmp"
        if host.assertions is not None:
            folders[FOLDER_VARIABLE] = f"{host.name}.output"
        for name in folders.values():
            if not (path := self._place.path / name).exists():
                path.mkdir()
                path.chmod(0o1777)  # The program may run as another user.
        if "TMPDIR" in folders:
            host.synced.include(str(self._place.path / folders["TMPDIR"]), TEMPORARY)
        if host.assertions is not None and FOLDER_VARIABLE in folders:
            host.assertions.watch_folder(host.name, self._place.path / folders[FOLDER_VARIABLE])
        return folders

    def _launch(self, host: ProcessNode, command: Command, startup: StartupState) -> Process:
        """Launch a command as a new traced process of a node."""
        assert self._place is not None
        pid, memory = launch(command, stops.open_memory, host.time.descriptor)
        if command.space < 0:
            self._place.begins(host.name, pid)
        return stops.begin(host, pid, memory, startup)
