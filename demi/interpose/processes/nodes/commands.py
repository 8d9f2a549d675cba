"""Turn the commands of a node into processes, with their arguments, environment and view of the files."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from demi.confinement.shadow import Shadow
from demi.interpose.network.nodes import InputLines
from demi.interpose.processes.assertions import (
    FOLDER_VARIABLE,
    OUTPUT_PATH,
    OUTPUT_VARIABLE,
)
from demi.interpose.processes.kernel.node import ProcessNode
from demi.interpose.processes.kernel.process import Process
from demi.interpose.processes.nodes.disks import NodeDisks
from demi.interpose.processes.output import line_buffering, maelstrom
from demi.interpose.processes.programs.containers import IN_IMAGE, Containers, name_program
from demi.interpose.processes.programs.launch import Command, launch, make_space
from demi.interpose.processes.programs.node_disk import (
    TEMPORARY,
    attach_private_copies,
)
from demi.interpose.processes.programs.program import (
    DataServer,
    Server,
    command_of,
    expand_argument,
)
from demi.interpose.processes.programs.project_files import (
    copy_files,
    copy_packages,
    link_node_modules,
)
from demi.interpose.processes.syscalls import stops
from demi.interpose.processes.syscalls.copy_on_write import (
    confined,
    with_trapped_paths,
    with_traps_of_images,
)
from demi.interpose.processes.syscalls.file_status import forget_inodes
from demi.interpose.processes.syscalls.pipes import ProcessInput
from demi.interpose.processes.syscalls.startup_state import StartupState
from demi.interpose.python.sandbox import allowed


class NodeCommands(NodeDisks):
    """The part of `ProcessWorld` that creates processes."""

    def start_program(self, node: int) -> None:
        """Create the main process of a node that is up; it has not run yet."""
        host, server = self.kernel.hosts[node], self._servers[node]
        added = *self._durable_arguments(server), *self._isolation_arguments(node)
        host.main = self._start(node, [*server.words, *added])
        self._give_input(host, host.main)
        if server.maelstrom:
            neighbours = server.maelstrom == "topology"
            host.machine.datagrams[0] = {InputLines(host): None}
            first_id = 0 if self.legacy.maelstrom_as_documented else 1
            host.stdin.out(maelstrom.first_lines(host.name, self.names, neighbours, first_id))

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

    def _durable_arguments(self, server: Server) -> Sequence[str]:
        if (
            isinstance(server, DataServer)
            and server.keeps_data
            and not self.legacy.volatile_servers
        ):
            return server.durable_arguments
        return ()

    def _isolation_arguments(self, node: int) -> Sequence[str]:
        """Return the arguments that keep a server's sockets and locks inside its folder.

        Old traces were recorded without them, and any argument changes a program's random numbers. They are
        left out for such traces, but only where private mounts keep the server away from the real files.
        """
        host, server, place = self.kernel.hosts[node], self._servers[node], self._place
        assert place is not None
        if not (server.isolation_arguments and self.legacy.default_server_paths):
            return server.isolation_arguments
        if place.spaces.of(host.name) < 0:
            probe = Command((), str(place.path / host.name), {}, seen_as=str(place.seen_as))
            make_space(probe, partial(place.begins, host.name))
        return () if place.layered else server.isolation_arguments

    def _start(self, node: int, words: Sequence[str]) -> Process:
        """Create a process for a command on a node; it has not run yet."""
        host, server = self.kernel.hosts[node], self._servers[node]
        assert self._place is not None
        folder = self._place.path / host.name
        forget_inodes()
        if self._containers and words and (server.image or words[0] == IN_IMAGE):
            return self._start_in_image(host, self._containers, words)
        copy_files(words, folder, self._beside)
        is_current = not self.legacy.host_shows_through
        if is_current:
            link_node_modules(words, folder, self._beside)
            copy_packages(words, folder, self._beside)
        place, environment = self._place, server.environment
        if host.prints_lines:
            environment = {**line_buffering.ENVIRONMENT, **environment}
        if host.assertions is not None:
            environment = {**environment, OUTPUT_VARIABLE: OUTPUT_PATH}
            if not self.legacy.reads_only_sdk_output:
                environment.pop(FOLDER_VARIABLE, None)
        user_namespace = place.spaces.user_namespace if is_current else -1
        fills_after_at = not self.legacy.ignores_nodes_after_at
        command = replace(
            command_of(
                words, folder, self.addresses(node), environment, is_current, fills_after_at
            ),
            seen_as=str(place.seen_as),
            layers=user_namespace < 0,  # There, an overlay could not copy the files of root.
            user_namespace=user_namespace,
            space=place.spaces.of(host.name),
            user=server.user,
            has_usual_stack=host.has_server_settings,
            folders=self._make_folders(node),
        )
        is_replica = host.name in self.replicas and not self.legacy.replicas_write_outside
        if (server.private_files or is_replica) and "file" not in allowed():
            host.shadow = self._view_of(host, server)
            command = confined(command, str(place.path))
        elif not self.legacy.shows_hosts_init:
            command = with_trapped_paths(command)
        if self._containers:  # It may enter an image.
            command = with_traps_of_images(command)
        with self.kernel.core:
            startup = None if self.legacy.random_from_start else StartupState(host, self.seed)
            process = self._launch(host, command, startup)
        host.own = (f"{place.seen_as}/", f"{place.path}/", "/dev/", "/proc/", *place.layered)
        host.listed = place.listed
        process.limit_writes(host.disk_fails)
        self._new_input(host, process).close()  # Its stdin is at end of file.
        return process

    def _start_in_image(
        self, host: ProcessNode, containers: Containers, words: Sequence[str]
    ) -> Process:
        """Create a process in a node's own container, or in the one that `in-image` names."""
        assert self._place is not None
        words = [expand_argument(word, self.addresses(host.index), True) for word in words]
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
                with_traps_of_images(entry.command), stops.open_memory, host.time.descriptor
            )
            process = stops.begin(host, pid, memory, StartupState(host, self.seed))
        process.root, process.identity = entry.root, entry.identity
        name_program(process, entry.path)
        process.limit_writes(host.disk_fails)
        self._new_input(host, process).close()
        return process

    def _view_of(self, host: ProcessNode, server: Server) -> Shadow:
        """Return the view in which a node with private files sees those outside the run."""
        assert self._place is not None
        is_old = self.legacy.shares_outside_files
        if not (is_old or self._one_machine or "/" in server.shared_folders):
            return attach_private_copies(host, self._place, server.shared_folders)
        # Programs share their view, as on one machine. A node without a program only runs
        # commands that look at the application, which must leave no trace.
        return self._place.shadow("" if server.command else host.name, is_crude=is_old)

    def _make_folders(self, node: int) -> dict[str, str]:
        """Create the folders that a node has beside its own; return their names by environment variable."""
        host, server, folders = self.kernel.hosts[node], self._servers[node], {}
        assert self._place is not None
        # Programs with private files have a private copy of `/tmp`.
        if not (self.legacy.shared_temporary_folder or server.private_files or server.image):
            folders["TMPDIR"] = f"{host.name}.tmp"
        if host.assertions is not None and not self.legacy.reads_only_sdk_output:
            folders[FOLDER_VARIABLE] = f"{host.name}.output"
        for name in folders.values():
            if not (path := self._place.path / name).exists():
                path.mkdir()
                path.chmod(0o1777)  # The program may run as another user.
        if "TMPDIR" in folders and not self.legacy.shares_outside_files:
            host.synced.include(str(self._place.path / folders["TMPDIR"]), TEMPORARY)
        if host.assertions is not None and FOLDER_VARIABLE in folders:
            host.assertions.watch_folder(host.name, self._place.path / folders[FOLDER_VARIABLE])
        return folders

    def _launch(self, host: ProcessNode, command: Command, startup: StartupState | None) -> Process:
        """Launch a command as a new traced process of a node."""
        assert self._place is not None
        pid, memory = launch(command, stops.open_memory, host.time.descriptor)
        if command.space < 0:
            self._place.begins(host.name, pid)
        return stops.begin(host, pid, memory, startup)
