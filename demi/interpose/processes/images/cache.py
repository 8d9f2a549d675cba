"""Unpack each image once, into a cache of limited size that several commands share.

An entry gets its name only when it is complete. A process that uses one holds a shared lock on its folder
until it ends, so nobody removes it meanwhile. One further lock lets one process at a time change the cache.
"""

from __future__ import annotations

import errno
import fcntl
import hashlib
import os
import tarfile
from contextlib import closing, suppress
from pathlib import Path

from demi.confinement.scratch import remove_tree
from demi.core.errors import EnvironmentFailure, TargetError, UsageError
from demi.core.phase import report_work
from demi.core.user_cache import find_cache_folder
from demi.interpose.processes.images.archives import Image, decompressed, reporting_damage
from demi.interpose.processes.images.layers import Tree
from demi.interpose.processes.images.root import DEVICES, MACHINE_FILES

SIZE_VARIABLE = "DEMI_IMAGE_CACHE_MB"
DEFAULT_MEGABYTES = 20_000
_FORMAT = 1
_locks: dict[Path, int] = {}


def unpacked(image: Image) -> str:
    """Return the folder with an image's files, which nobody may change. Raises DemiError."""
    cache = find_cache_folder("images")
    key = repr([_FORMAT, *(digest for _, digest in image.layers)])
    entry = cache / hashlib.sha256(key.encode()).hexdigest()[:32]
    try:
        if entry not in _locks and not _use(entry):
            cache.mkdir(0o700, parents=True, exist_ok=True)
            with open(cache / "lock", "wb") as lock:
                fcntl.flock(lock, fcntl.LOCK_EX)
                if not _use(entry):
                    _add(image, entry)
                    _use(entry)
    except OSError as error:
        raise EnvironmentFailure(
            f"cannot keep images in {cache}: {error.strerror}",
            remedy="set XDG_CACHE_HOME to a folder that you can write to",
        ) from None
    return f"{entry}/root"


def _use(entry: Path) -> bool:
    """Lock an entry for as long as this process lives, and return whether it exists."""
    try:
        descriptor = os.open(entry, os.O_RDONLY)
    except FileNotFoundError:
        return False
    fcntl.flock(descriptor, fcntl.LOCK_SH)
    with suppress(FileNotFoundError):  # Another process has removed it meanwhile.
        if os.path.samestat(os.fstat(descriptor), entry.stat()):
            os.utime(entry)
            _locks[entry] = descriptor
            return True
    os.close(descriptor)
    return False


def _size_limit() -> int:
    given = os.environ.get(SIZE_VARIABLE, str(DEFAULT_MEGABYTES))
    if not given.isdecimal():
        raise UsageError(f"{SIZE_VARIABLE} is {given!r}", remedy="give a number of megabytes")
    return int(given) << 20


def _add(image: Image, entry: Path) -> None:
    """Unpack an image, and remove the least recently used others that no longer fit."""
    draft = entry.with_name("incomplete")
    limit = _size_limit()
    size = 0
    name = next(iter(image.names), image.archive.path.name)

    def require_room(needed: int) -> None:
        if needed > limit:
            remedy = f"set {SIZE_VARIABLE} to more megabytes"
            raise TargetError(
                f"the image {name} is larger than the cache of {limit >> 20:,} MB", remedy=remedy
            )

    def reserve(more: int) -> None:
        nonlocal size
        report_work(f"unpacking {name}, {size >> 20} MB so far")
        size += more
        require_room(size)

    remove_tree(draft)
    draft.mkdir()
    try:
        with closing(Tree(f"{draft}/root", reserve)) as tree, reporting_damage(image.archive.path):
            require_room(sum(image.archive.size_of(layer) or 0 for layer, _ in image.layers))
            _fill(tree, image, entry.parent)
        (draft / "size").write_text(str(size), "ascii")
        draft.rename(entry)
    finally:
        remove_tree(draft)
    others = [file.parent for file in entry.parent.glob("*/size") if file.parent != entry]
    for other in sorted(others, key=os.path.getmtime, reverse=True):
        size += int((other / "size").read_text("ascii") or 0)
        size += sum(file.lstat().st_size for file in other.glob("root.programs/**/*"))
        if size > limit:
            _remove_unless_used(other, draft)


def _fill(tree: Tree, image: Image, cache: Path) -> None:
    try:
        for layer, digest in image.layers:
            with image.archive.open(layer) as file:
                tree.apply(decompressed(file), digest)
    except OSError as error:
        if error.errno in (errno.ENOSPC, errno.EDQUOT):
            remedy = "free some space, or set XDG_CACHE_HOME to a folder that has more"
            raise EnvironmentFailure(f"the disk of {cache} is full", remedy=remedy) from None
        raise
    _add_system_files(tree)
    tree.set_dates()


def _add_system_files(tree: Tree) -> None:
    """Add the entries that a container gets from its runtime. The files only appear in listings."""

    def add(name: str, kind: bytes, mode: int, target: str = "") -> None:
        member = tarfile.TarInfo(name)
        member.type = kind
        member.mode = mode
        member.linkname = target
        tree.add(member)

    for name in ("/dev", "/proc", "/sys"):
        add(name, tarfile.DIRTYPE, 0o755)
    add("/dev/shm", tarfile.DIRTYPE, 0o1777)
    add("/sys/devices/system/cpu/cpu0", tarfile.DIRTYPE, 0o755)
    for name in (*DEVICES, *MACHINE_FILES):
        add(name, tarfile.REGTYPE, 0o644)
    for name, target in {"fd": "", "stdin": "/0", "stdout": "/1", "stderr": "/2"}.items():
        add(f"/dev/{name}", tarfile.SYMTYPE, 0o777, f"/proc/self/fd{target}")
    add("/etc/mtab", tarfile.SYMTYPE, 0o777, "/proc/mounts")


def _remove_unless_used(entry: Path, draft: Path) -> None:
    descriptor = os.open(entry, os.O_RDONLY)
    try:
        with suppress(BlockingIOError):
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            remove_tree(entry.rename(draft))
    finally:
        os.close(descriptor)
