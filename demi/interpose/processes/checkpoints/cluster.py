"""Take and restore one checkpoint of all nodes of a `ProcessWorld`."""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping, Sequence
from weakref import finalize

from demi.interpose.processes.checkpoints.descriptors import find_shared_descriptions
from demi.interpose.processes.checkpoints.errors import CheckpointError
from demi.interpose.processes.checkpoints.files import Folder, FolderSnapshot
from demi.interpose.processes.checkpoints.frozen import FrozenProcess, RestoredProcess, kill_threads
from demi.interpose.processes.checkpoints.memory import SharedMemory
from demi.interpose.processes.checkpoints.objects import ObjectSnapshot
from demi.interpose.processes.holds.program_lines import ProgramLines
from demi.interpose.processes.kernel.file_identity import FileKey, inode_numbers
from demi.interpose.processes.kernel.node import ProcessNode
from demi.interpose.processes.languages.stacks import RUNTIMES
from demi.interpose.processes.programs.mounts import LAYERS
from demi.interpose.processes.programs.program import Server
from demi.interpose.processes.programs.workspace import Workspace
from demi.interpose.processes.tracer.ptrace import Tracee
from demi.interpose.processes.world import ProcessWorld


class ClusterCheckpoint:
    """The processes, files and simulated machines of a world between two steps.

    Creating this only inspects the world. `freeze` then takes the checkpoint and ends the world's processes,
    so the run continues with `restore`. The frozen processes are traced, and the kernel kills them with demi.

    Attributes:
        size: The bytes of memory that it keeps at most.

    Raises:
        CheckpointError: If the world has something that cannot be saved.
    """

    def __init__(self, world: ProcessWorld) -> None:
        """Inspect the world's processes and snapshot demi's own objects; `freeze` completes the
        checkpoint. Raise CheckpointError if some state could not be restored.
        """
        self._world = world
        self._workspace = world.workspace
        self._nodes = [
            [FrozenProcess(process, _saved_paths(self._workspace)) for process in node.processes]
            for node in world.kernel.hosts
        ]
        self._processes = [process for processes in self._nodes for process in processes]
        for node, processes in zip(world.kernel.hosts, self._nodes, strict=True):
            _require_restorable(node, processes)
        self._save_objects()
        self.size = sum(process.size for process in self._processes)
        self._folders: list[FolderSnapshot] = []
        self._shared_memory: list[SharedMemory] = []
        self._forks: list[tuple[int, int]] = []
        self.close = finalize(self, _kill_forks, self._forks, os.getpid())
        """Kill the frozen processes."""

    def _save_objects(self) -> None:
        """Take a snapshot of demi's own Python objects that represent the world."""
        world = self._world
        kernel = self._world.kernel
        # A node that starts later has no disk yet.
        inodes = [inode_numbers(node.synced) for node in kernel.hosts if node.synced is not None]
        lasting = [
            *world.lasting_objects(),
            kernel.clock,
            kernel.core,
            kernel.loop,
            kernel.syscall_buffer,
            kernel.watch,
            *(node.on_kill for node in kernel.hosts),
            *(node.debug_setup for node in kernel.hosts),
        ]
        constant = Tracee, Server, ProgramLines, *RUNTIMES
        self._objects = ObjectSnapshot([world, *inodes], lasting, constant)

    def freeze(self, earlier: ClusterCheckpoint | None) -> None:
        """Take the checkpoint. Whether this succeeds or raises, the world's run cannot go on directly.

        Args:
            earlier: A checkpoint with which to share the files that have not changed.
        """
        kernel = self._world.kernel
        self._clock_page = bytes(kernel.clock.page)
        for process in self._processes:
            process.freeze()
            self._forks.append((process.fork.tracee.tid, process.fork.memory))
        for processes in self._nodes:
            find_shared_descriptions([(process.fork, process.files) for process in processes])
        self._save_shared_memory()
        mapped = {inode for process in self._processes for _, inode in process.mapped_files}
        known = {saved.folder: saved for saved in earlier._folders} if earlier else {}
        for folder in _folders_of(self._workspace):
            self._folders.append(FolderSnapshot(folder, mapped, known.get(folder)))
        self.size += sum(folder.size for folder in self._folders)
        kernel.reset(0)
        for process in self._processes:
            process.release_locks()

    def _save_shared_memory(self) -> None:
        """Save the content of each writable shared mapping that is not a file of the run."""
        seen = set()
        for process in self._processes:
            files = [mapping for mapping, _ in process.mapped_files]
            for mapping in process.mappings:
                key = mapping.path, mapping.inode, mapping.offset, mapping.last - mapping.first
                if "w" in mapping.rights and mapping not in files and key not in seen:
                    seen.add(key)
                    self._shared_memory.append(SharedMemory(process.fork, mapping))
        self.size += sum(memory.size for memory in self._shared_memory)

    def restore(self) -> None:
        """Return the world to this checkpoint. After CheckpointError or OSError, it must be reset."""
        kernel = self._world.kernel
        kernel.reset(0)
        replaced: dict[FileKey, FileKey] = {}
        for folder in self._folders:
            replaced |= folder.restore()
        for memory in self._shared_memory:
            memory.restore()
        restored: list[RestoredProcess] = []
        try:
            for process in self._processes:
                restored.append(process.restore())
            self._restore_objects(restored, replaced)
        except BaseException:
            for node in kernel.hosts:  # Their processes may have the ids of long ago.
                node.processes.clear()
            for new in restored:
                new.kill()
            raise

    def _restore_objects(
        self, restored: Sequence[RestoredProcess], replaced: Mapping[FileKey, FileKey]
    ) -> None:
        """Restore demi's own state, and make it refer to the new processes and files."""
        world = self._world
        kernel = self._world.kernel
        has_workers = world.has_workers  # This is about all runs so far.
        self._objects.restore()
        world.forget_view()
        for process, new in zip(self._processes, restored, strict=True):
            process.attach(new)
        world.has_workers |= has_workers
        kernel.clock.page[:] = self._clock_page
        # Futexes are known by their process, or in shared memory by the negated inode.
        futex_owners = {frozen.original_pid: frozen.process.pid for frozen in self._processes}
        for new in restored:
            futex_owners |= {-old: -inode for old, inode in new.remapped_inodes.items()}
        for node in kernel.hosts:
            _rename_futexes(node, futex_owners)
            if replaced and node.synced is not None:
                _adopt_files(node, replaced, os.stat(self._workspace.path).st_dev)
            for watch in node.watches:
                watch.renew(node.processes[0])


def _kill_forks(forks: list[tuple[int, int]], owner: int) -> None:
    """Kill the frozen processes, but only when called in the process that owns them."""
    if os.getpid() == owner:  # A forked worker has a copy of this object, but not its processes.
        for pid, memory in forks:
            kill_threads(pid, [pid], memory)


def _saved_paths(workspace: Workspace) -> tuple[str, ...]:
    """Return the path prefixes, as the processes see them, of the files that a checkpoint saves."""
    folders = os.path.realpath(workspace.seen_as), os.path.realpath(workspace.path)
    return *(f"{folder}/" for folder in folders), *workspace.layered


def _folders_of(workspace: Workspace) -> Iterator[Folder]:
    """Yield the folders of a workspace that a checkpoint must save, including overlays."""
    yield Folder(str(workspace.path), str(workspace.path), skipped=LAYERS)
    for merged, upper, lower in workspace.spaces.overlays():
        yield Folder(merged, upper, lower)


def _require_restorable(node: ProcessNode, processes: Sequence[FrozenProcess]) -> None:
    """Raise CheckpointError if a node has state that demi cannot or may not put back."""
    if not all(watch.save(node.processes[0]) for watch in node.watches):
        raise CheckpointError(f"a file that was moved while {node.name} watches it")
    mapped = {mapping.path for process in processes for mapping in process.mappings}
    for path in node.strays:
        if os.path.isfile(path) and path not in mapped:
            raise CheckpointError(f"{path}, which {node.name} really changes outside its folder")


def _rename_futexes(node: ProcessNode, owners: Mapping[int, int]) -> None:
    """Change the owner ids in a node's futex queues to those of the restored processes."""
    queues = {key: queue for key, queue in node.futexes.items() if queue}
    node.futexes = {
        (owners.get(owner, owner), address): queue for (owner, address), queue in queues.items()
    }


def _adopt_files(node: ProcessNode, replaced: Mapping[FileKey, FileKey], device: int) -> None:
    """Make a node treat files that were created anew as the ones that they replace."""
    inode_numbers(node.synced).replace_files(replaced)
    inodes = {old.inode: new.inode for old, new in replaced.items() if old.device == device}
    node.synced.replace_inodes(inodes)
    if node.containers and not node.index:  # All nodes have the same ones.
        for volume in node.containers.volumes.values():
            volume.synced.replace_inodes(inodes)
    for segment in node.segments.values():
        segment.inode = inodes.get(segment.inode, segment.inode)
