"""Turn a `Server` with an image into its files and its commands, as `docker run` would."""

from __future__ import annotations

import os
import shutil
import stat
import struct
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, fields, replace
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote

from demi.confinement.policy import is_inside
from demi.confinement.shadow import COPY_BYTES_MAX
from demi.core.errors import TargetError, nearest
from demi.core.secrets import SECRETS_FOLDER, is_distinctive, secret_variables
from demi.interpose.processes.agent import loading
from demi.interpose.processes.assertions import FOLDER_VARIABLE, OUTPUT_PATH, OUTPUT_VARIABLE
from demi.interpose.processes.images.archives import Image, find_image
from demi.interpose.processes.images.cache import unpacked
from demi.interpose.processes.images.executables import prepare_program
from demi.interpose.processes.images.root import MACHINE_FILES, ImageRoot
from demi.interpose.processes.images.users import Identity, find_account
from demi.interpose.processes.kernel.node import ProcessNode
from demi.interpose.processes.kernel.process import Process
from demi.interpose.processes.programs.health_checks import from_image
from demi.interpose.processes.programs.launch import Command
from demi.interpose.processes.programs.node_disk import OUTSIDE, SHARED
from demi.interpose.processes.programs.program import (
    SHARED_VOLUME,
    SYSTEM_PATH,
    Server,
    escape_braces,
    split_command,
    with_addresses,
)
from demi.interpose.processes.programs.project_files import copy_data
from demi.interpose.processes.programs.workspace import Workspace
from demi.linux.traits import Access
from demi.machine.shared_volume import SharedVolume

IN_IMAGE = "in-image"
"""`in-image NODE COMMAND` runs a command in a second container of that node, or for an action in its own."""
NEVER_MOUNTED = ".demi", ".git", "traces"
"""What a copy of the target's own folder lacks, since it changes between a run and its replay."""
_AGENTS = "/dev/demi-agents"
_OUTPUT = "/dev/demi-output"
_SHARED_MEMORY = "/dev/shm"
_AT_EXECFN = 31
_SECRET_MAX = 4096


@dataclass(frozen=True, slots=True)
class Container(Server):
    """A server that has been completed from its image. `command` includes the entrypoint."""

    found: Image | None = None


def with_image(name: str, server: Server, beside: Path, wanted: Sequence[str] = ()) -> Server:
    """Complete a server from its image, if it has one. `wanted` has the target's images, for an error."""
    if not server.image or isinstance(server, Container):
        return server
    image = find_image(server.image, [beside / path for path in server.images], wanted)
    usual = image.settings
    if server.entrypoint is None:
        entrypoint = [*map(escape_braces, usual.entrypoint or ())]
        words = [*entrypoint, *(server.words or map(escape_braces, usual.cmd or ()))]
    else:
        entrypoint = [*filter(None, split_command(server.entrypoint))]
        words = [*entrypoint, *server.words]
    for source in server.volumes.values():
        if source and not source.startswith(SHARED_VOLUME):
            check_source(name, beside / source)
    variables = dict(entry.partition("=")[::2] for entry in usual.env or ())
    return replace(
        Container(**{one.name: getattr(server, one.name) for one in fields(Server)}),
        found=image,
        command=words,
        upgrade=server.upgrade and [*entrypoint, *split_command(server.upgrade)],
        environment={**variables, **server.environment},
        user=server.user or usual.user or "",
        working_dir=os.path.join("/", server.working_dir or usual.working_dir or ""),
        volumes={
            os.path.normpath(f"/./{path}"): server.volumes.get(path, "")
            for path in (*(usual.volumes or ()), *server.tmpfs, *server.volumes)
        },
        stop_signal=server.stop_signal or usual.stop_signal or "",
        healthcheck={**from_image(usual.healthcheck or {}), **server.healthcheck},
    )


def with_images(servers: Mapping[str, Server], beside: Path) -> dict[str, Server]:
    """Complete all servers of a target that have an image."""
    wanted = [server.image for server in servers.values() if server.image]
    return {name: with_image(name, server, beside, wanted) for name, server in servers.items()}


def check_source(name: str, source: Path) -> None:
    """Raise TargetError unless a path of the host is a plain file or folder that can be copied."""
    path = os.path.realpath(source)
    is_system = path in ("/", "/run", "/var", "/var/lib/docker") or any(
        is_inside(path, folder) for folder in ("/dev", "/proc", "/sys")
    )
    if is_system or path.endswith(".sock") or (os.path.exists(path) and not _is_plain(path)):
        raise TargetError(
            f"{name} needs the host's {source}, but a node gets no socket, device or system folder",
            remedy="remove that volume, or the service",
        )
    size = os.path.getsize(path) if os.path.isfile(path) else 0
    files = (f"{above}/{file}" for above, _, names in os.walk(path) for file in names)
    while size <= COPY_BYTES_MAX and (file := next(files, "")):
        size += os.lstat(file).st_size
    if size > COPY_BYTES_MAX:
        raise TargetError(
            f"{name} mounts {source}, which has more than the {COPY_BYTES_MAX >> 20:,} MB that demi copies",
            remedy="mount only the files that it needs",
        )


def _is_plain(path: str) -> bool:
    return stat.S_IFMT(os.lstat(path).st_mode) in (stat.S_IFREG, stat.S_IFDIR, stat.S_IFLNK)


def describe_images(servers: Mapping[str, Server]) -> str:
    """Return the value of `IMAGES`: the name of each image with a digest of its content."""
    found = {
        one.image: one.found for one in servers.values() if isinstance(one, Container) and one.found
    }
    return " ".join(f"{name}={image.identity[:16]}" for name, image in sorted(found.items()))


def secrets_of(server: Server, beside: Path) -> dict[str, str]:
    """Return the secrets in a completed server's variables, and in the files of Compose's `secrets`."""
    texts = {path: text for path, text in server.files.items() if path.startswith(SECRETS_FOLDER)}
    for path, source in server.volumes.items():
        file = beside / source
        if path.startswith(SECRETS_FOLDER) and file.is_file() and file.stat().st_size < _SECRET_MAX:
            texts[path] = file.read_bytes()
    in_files = {os.path.basename(path): os.fsdecode(text).strip() for path, text in texts.items()}
    found = {name: text for name, text in in_files.items() if is_distinctive(text)}

    def is_file(value: str) -> bool:
        return value in server.files or os.path.isfile(beside / (server.folder or "") / value)

    for release in reversed(server.releases):
        found |= secret_variables(release.environment, is_file)
    return found


def files_of_image(server: Server) -> ImageRoot:
    """Return the unchanged files of a completed server's image, for reading."""
    assert isinstance(server, Container) and server.found is not None
    return ImageRoot(unpacked(server.found), "/nowhere", "/nowhere")


def find_program(root: ImageRoot, server: Server, word: str) -> str:
    """Return the virtual path of the program that a word of a command names, or "" if there is none."""
    folders = [""] if "/" in word else server.environment.get("PATH", SYSTEM_PATH).split(":")
    paths = (os.path.join(server.working_dir, folder, word) for folder in folders)
    return next((path for path in paths if os.path.isfile(root.find(path))), "")


def name_program(process: Process, path: str) -> None:
    """Replace the physical path that the kernel has put on a new program's stack."""
    vector = dict(struct.iter_unpack("<QQ", Path(f"/proc/{process.pid}/auxv").read_bytes()))
    size = len(os.fsencode(process.text(vector[_AT_EXECFN])))
    process.write(vector[_AT_EXECFN], os.fsencode(path)[:size].ljust(size, b"\0"))


class Entry(NamedTuple):
    """How a process enters a container. `path` is what it calls its program."""

    command: Command
    path: str
    root: ImageRoot
    identity: Identity


class Containers:
    """The containers of one run, each of which is made when it is first entered."""

    def __init__(
        self,
        servers: Mapping[str, Server],
        addresses: Mapping[str, str],
        beside: Path,
        place: Workspace,
    ) -> None:
        self._servers = servers
        self._addresses = addresses
        self._beside = beside
        self._place = place
        self._run = os.path.realpath(place.path)
        self.roots: dict[str, ImageRoot] = {}
        """By the name of their node, with a plus sign for those of `in-image`."""
        self.volumes: dict[str, SharedVolume] = {}
        """The named volumes of several services, by their physical folders."""

    def note_change(self, node: str, physical: str) -> None:
        """Note that a node changes a path, which may lie in a shared volume."""
        for folder, volume in self.volumes.items():
            if is_inside(physical, folder):
                volume.note_change(node, physical.rstrip("/"))

    def attach(self, host: ProcessNode) -> ImageRoot:
        """Return a node's own container, whose changes lie on its disk."""
        root = host.shadow = self._root_of(host, host.name, self._servers[host.name])
        host.synced.include(root.copies, OUTSIDE)
        root.on_copy = host.synced.adopt
        return root

    def empty_memory(self, host: ProcessNode) -> None:
        """Empty each tmpfs of a container that starts."""
        root = self.attach(host)
        for path in (*self._servers[host.name].tmpfs, _SHARED_MEMORY):
            is_volume = path == _SHARED_MEMORY and path in root.volumes
            if not is_volume:
                root.empty(root.resolve(path))

    def own_entry(self, host: ProcessNode, server: Server, words: Sequence[str]) -> Entry:
        """Return the entry of a command into a node's own container."""
        return self._entry(host, self.attach(host), server, words)

    def entry_of(
        self, host: ProcessNode, words: Sequence[str], *, is_action: bool = False
    ) -> Entry:
        """Return the entry for `in-image NODE COMMAND`, in which NODE may be an address or an alias."""
        known = [name for name, server in self._servers.items() if server.image]
        for name in known if len(words) > 2 else ():
            server = self._servers[name]
            if words[1] in (name, self._addresses[name], *server.aliases):
                if is_action:
                    root = self.attach(host.network.kernel.by_address[name])
                else:
                    root = self._root_of(host, f"{name}+", server)
                return self._entry(host, root, server, words[2:])
        raise TargetError(
            f"{IN_IMAGE} needs a node with an image, and then a command",
            where=" ".join(words)[:200],
            remedy=nearest("".join(words[1:2]), known),
        )

    def _entry(
        self, host: ProcessNode, root: ImageRoot, server: Server, words: Sequence[str]
    ) -> Entry:
        identity, home = find_account(root, server.user)
        variables = {"PATH": SYSTEM_PATH, "HOME": home, "HOSTNAME": host.called, "GOMAXPROCS": "1"}
        variables |= {"PYTHONDONTWRITEBYTECODE": "1", "PYTHONUNBUFFERED": "1"}
        addresses = {**self._addresses, host.name: host.address}  # It may have moved.
        variables |= {
            name: with_addresses(text, addresses) for name, text in server.environment.items()
        }
        if loading.FOLDER in variables.get("PYTHONPATH", ""):
            variables["PYTHONPATH"] = variables["PYTHONPATH"].replace(loading.FOLDER, _AGENTS)
            root.mounts[_AGENTS] = loading.FOLDER
        if host.assertions is not None:
            output = f"{_OUTPUT}-{host.name}"
            variables |= {OUTPUT_VARIABLE: OUTPUT_PATH, FOLDER_VARIABLE: output}
            root.mounts[output] = f"{self._run}/{host.name}.output"
        if not (path := find_program(root, server, words[0])):
            raise TargetError(
                f"the image {server.image} has no program {words[0]!r}",
                remedy="correct the command",
            )
        try:
            program, first = prepare_program(
                root, path, lambda one: root.find(os.path.join(server.working_dir, one))
            )
        except OSError as error:
            raise TargetError(
                f"{path} of the image {server.image} cannot be started: {error.strerror}",
                remedy="check its permissions and its first line",
            ) from None
        command = Command(
            (*(first or words[:1]), *words[1:]),
            f"{self._run}/{host.name}",
            variables,
            working_folder=root.find(server.working_dir),
            program=program,
            has_usual_stack=True,
            writable=self._run,
            readable=(os.path.dirname(root.image), loading.FOLDER, "/proc"),
        )
        return Entry(command, path, root, identity)

    def _root_of(self, host: ProcessNode, name: str, server: Server) -> ImageRoot:
        copies = self._place.shadow_folder(name)
        if not os.path.isdir(copies):  # It is new, or its disk has been erased.
            os.mkdir(copies)
            os.chmod(copies, 0o755)
            self.roots[name] = ImageRoot(files_of_image(server).image, copies, self._run)
            mask = os.umask(0o022)
            try:
                self._fill(self.roots[name], server)
            except OSError as error:
                raise TargetError(
                    f"cannot give {name} its volumes and files: {error}"[:300]
                ) from None
            finally:
                os.umask(mask)
            self._add_mounts(host, self.roots[name], server)
            self.roots[name].fresh_copies = {}
        return self.roots[name]

    def _add_mounts(self, host: ProcessNode, root: ImageRoot, server: Server) -> None:
        """Let the volumes of a new container behave as file systems of their own."""
        usual = "/dev", "/proc", _SHARED_MEMORY, *MACHINE_FILES
        root.read_only = dict.fromkeys((*usual, *root.volumes), False)
        root.read_only |= dict.fromkeys(map(root.resolve, server.read_only), True)
        for path, source in server.volumes.items():
            folder = root.find(path)
            if source.startswith(SHARED_VOLUME) and folder not in self.volumes:
                self.volumes[folder] = SharedVolume(folder, f"{path}/", host.time.now / 1e9)

    def _fill(self, root: ImageRoot, server: Server) -> None:
        for path, source in sorted(sources_of(server).items()):
            if source.startswith(SHARED_VOLUME):
                shared = f"{self._run}/{SHARED}/{quote(source, safe='')}"
                root.make_folder(path)
                if not (os.path.isdir(shared) and os.listdir(shared)):  # Docker fills an empty one.
                    shutil.copytree(root.copy_all(path), shared, True, dirs_exist_ok=True)
                root.mounts = {root.resolve(path): shared, **root.mounts}
            elif source:
                self._copy(root, server, (self._beside / source).resolve(), path)
            else:
                root.make_folder(path)
            root.volumes.append(root.resolve(path))
        root.make_folder(server.working_dir)
        if server.folder:
            for entry in sorted((self._beside / server.folder).resolve().iterdir()):
                if not self._omitted(server, str(entry.parent), [entry.name]):
                    self._copy(root, server, entry, os.path.join(server.working_dir, entry.name))
        for name, text in server.files.items():
            path = root.resolve(os.path.join(server.working_dir, name))
            root.make_folder(os.path.dirname(path))
            data = (
                text if isinstance(text, bytes) else with_addresses(text, self._addresses).encode()
            )
            Path(root.locate(path, Access.REPLACE)).write_bytes(data)
            root.given.add(path)

    def _copy(self, root: ImageRoot, server: Server, source: Path, path: str) -> None:
        """Put a copy of a file or folder at a path. As in Docker, one that is missing is an empty folder."""

        def copy_file(original: str, to: str) -> None:
            copy_data(original, to)
            root.given.add(root.virtual(to))

        to = root.make_room(path)
        if source.is_file():
            copy_file(str(source), to)
        elif source.is_dir():
            shutil.copytree(
                source, to, True, lambda *folder: self._omitted(server, *folder), copy_file
            )
            for folder, _, _ in os.walk(to):
                os.utime(folder)  # The dates of a checkout would make runs differ.
        else:
            os.mkdir(to)

    def _omitted(self, server: Server, folder: str, names: Sequence[str]) -> list[str]:
        """Return the entries of a folder that are demi's own, or that cannot be copied."""
        paths = [self._beside.resolve() / name for name in (*server.images, *NEVER_MOUNTED)]
        own = {*map(os.path.normpath, paths), *map(os.path.realpath, paths)}
        own.add(os.path.dirname(self._run))
        return [
            name for name in names if f"{folder}/{name}" in own or not _is_plain(f"{folder}/{name}")
        ]


def sources_of(server: Server) -> dict[str, str]:
    """Return where the content of each of a container's volumes comes from, as in `Server.volumes`."""
    return {**{path: SHARED_VOLUME + path for path in server.shared_folders}, **server.volumes}
