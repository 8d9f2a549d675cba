"""Give the nodes of a `ProcessWorld` their files, and carry out the faults of their disks."""

from __future__ import annotations

import os
from pathlib import Path

from demi.confinement.policy import is_inside
from demi.confinement.shadow import is_device
from demi.interpose.processes.kernel.node import ProcessNode
from demi.interpose.processes.nodes.state import ProcessState
from demi.interpose.processes.programs.node_disk import (
    OUTSIDE,
    copy_disk,
    erase,
)
from demi.interpose.processes.programs.originals import note_originals
from demi.interpose.processes.programs.project_files import (
    write_files,
)
from demi.interpose.processes.syscalls.file_status import forget_inodes
from demi.machine.damage import NO_DATA_REACHED, NO_SECOND_DISK, damage_file, list_files
from demi.machine.durability import PowerLoss
from demi.machine.shared_volume import SharedVolume
from demi.machine.synced import SyncedFiles

_IN_MEMORY = "/dev/shm", "/run"


class NodeDisks(ProcessState):
    """The part of `ProcessWorld` that knows where the files of its nodes lie."""

    _damaged: ProcessNode | None
    _damage: str
    _milestones: set[object]

    def _write_files(self, node: int) -> None:
        """Create a node's folder, with the files that it first starts with."""
        folder = self.folder_of(self.names[node])
        if self._servers[node].image:  # Its files lie in its container.
            folder.mkdir()
            return
        write_files(self._servers[node], folder, self._beside, self.addresses(node))
        note_originals(self._servers[node], folder, self._beside)

    def folder_of(self, node: str) -> Path:
        """Return the real path of a node's folder on the host."""
        assert self._place is not None
        return self._place.path / node

    def copy_files_of(self, node: str, to: Path) -> None:
        """Copy all that lies on a node's disk into a new folder."""
        copy_disk(self.kernel.hosts[self.names.index(node)], to)

    def list_private_folders(self) -> list[str]:
        """Return the folders outside the run in whose private copies a node has changed a file."""
        pairs = ((one.shadow, path) for one in self.kernel.hosts for path in one.changed_folders)
        return sorted(
            {view.virtual(path) for view, path in pairs if view and view.virtual(path) != path}
        )

    def has_action_changed_disk(self) -> bool:
        """Return whether an administrative action has changed a file of a server."""
        clients = (host for host in self.kernel.hosts if host.choose_view is not None)
        return any(
            one.find_disk(path) is not one.synced for one in clients for path in one.changed_folders
        )

    def found_outside(self, path: str, node: str = "") -> str:
        """Translate a path as the programs, or those of a node, see it into the real path on the host."""
        assert self._place is not None
        if self._containers and (root := self._containers.roots.get(node)):
            return path if root.virtual(path) else root.find(path)
        seen_as = str(self._place.seen_as)
        # Most paths are ruled out by their text, which is many times faster.
        if not (path.startswith(seen_as) and Path(path).is_relative_to(seen_as)):
            return path
        return str(self._place.path / Path(path).relative_to(seen_as))

    def keep_set_up(self, milestone: object, host: ProcessNode | None = None) -> None:
        """Count what one container or all have written as synced, when the start first reaches a milestone.

        Entrypoints do not sync what they set up, and the loss of that would hide every other finding.
        """
        if milestone in self._milestones or self.has_had_fault or self.searches_start:
            return
        self._milestones.add(milestone)
        for one in [host] if host else self.kernel.hosts:
            if self._servers[one.index].image and one.up and one.saves_syncs:
                one.synced.sync_all()
                for volume in self._volumes.values():
                    volume.synced.sync_all()

    @property
    def _volumes(self) -> dict[str, SharedVolume]:
        return self._containers.volumes if self._containers else {}

    def lose_power(self, host: ProcessNode, loss: PowerLoss) -> None:
        """Stop a node without a word to its peers, and take from its disk what was not synced."""
        assert host.saves_syncs
        self._write_back(host)
        for end in host.machine.connections:
            if not end.lost:
                self.tcp_timers.forget(end)
        self.stop(host.index, off=True)
        self.update_tcp_timers()
        forget_inodes()
        results = [host.synced.lose_power(loss)]
        running = [one.name for one in self.kernel.hosts if one.main is not None]
        for volume in self._volumes.values():
            results.append(volume.lose_power(host.name, running, loss, self._seconds()))
        host.unsynced = []
        for result in results:
            host.unsynced += result.descriptions
            self.assume(result.condition)
        self._lose_memory(host)
        self._report_spared_files(host)
        host.synced = self._track_syncs(host)

    def _lose_memory(self, host: ProcessNode) -> None:
        """Empty the folders that Linux keeps in memory. A container does so whenever it starts."""
        server = self._servers[host.index]
        if host.shadow is None or server.image or OUTSIDE not in host.synced.folders.values():
            return
        for folder in _IN_MEMORY:
            if not any(is_inside(shared, folder) for shared in server.shared_folders):
                host.shadow.discard(folder)

    def _report_spared_files(self, host: ProcessNode) -> None:
        """Say so if a node has written files that lie on no disk, and more so if it has no others."""
        disks = [*host.synced.folders, *self._volumes]
        folders = {
            host.in_real_folder(folder)
            for folder in host.written_folders
            if folder
            and not (is_device(f"{folder}/") or folder.startswith(("/proc", "/dev/fd")))
            and not folder.endswith((".machine", ".output"))
        }
        spared = {one for one in folders if not any(is_inside(one, disk) for disk in disks)}
        if spared:
            self.notices.add(
                f"no power loss reaches what {host.name} writes to shared or real folders"
            )
        if spared and spared == folders:
            self._log.append(NO_DATA_REACHED)

    def erase_disk(self, host: ProcessNode) -> None:
        """Crash a node, and leave it only the files with which it first started."""
        assert self._place is not None
        self.stop(host.index)
        forget_inodes()
        erase(host, self._place, self.replicas or self.names)
        for folder in [folder for folder in self._volumes if not os.path.isdir(folder)]:
            del self._volumes[folder]
        self._write_files(host.index)
        host.synced = self._track_syncs(host)

    def _track_syncs(self, host: ProcessNode) -> SyncedFiles:
        return SyncedFiles(str(self.folder_of(host.name)), self._seconds())

    def _write_back(self, host: ProcessNode) -> None:
        """Let a node's disk catch up with what its kernel has written back by now."""
        if host.saves_syncs and host.synced and not (host.disk_fails or host.has_slow_disk):
            host.synced.write_back(host.time.now / 1e9)
            for volume in self._containers.volumes.values() if self._containers else ():
                volume.synced.write_back(host.time.now / 1e9)

    def _may_damage(self, host: ProcessNode, damage: str) -> bool:
        """Return whether a node may lose what it has synced. In a run, that happens to only one disk."""
        if self._damaged not in (None, host):
            self._log.append(NO_SECOND_DISK)
            return False
        self._damaged = host
        self._damage = damage
        return True

    def replace_disk(self, host: ProcessNode) -> None:
        """Crash a node, and erase its disk unless another node's has been hit."""
        if self._may_damage(host, "an empty disk"):
            self.erase_disk(host)
            self._log.append("its disk is replaced by an empty one")
        else:
            self.stop(host.index)

    def damage_disk(self, host: ProcessNode, how: str, choice: int) -> None:
        """Crash a node, and damage one of its files unless another node's disk has been hit."""
        self.stop(host.index)
        if not self._may_damage(host, "a damaged file"):
            return
        server = self._servers[host.index]
        given = {*server.files, *(str(Path(word)) for word in server.words)}
        folder = str(self.folder_of(host.name))
        # A file that has a twin beside the target is the program's, and not its data.
        spared = given | {name for name in list_files(folder) if (self._beside / name).is_file()}
        if self._containers and host.name in self._containers.roots:
            spared |= self._containers.roots[host.name].given
        forget_inodes()
        self._log.append(damage_file(host.synced.folders, spared, how, choice))
