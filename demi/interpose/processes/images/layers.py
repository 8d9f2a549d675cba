"""Apply the layers of an image to a folder.

The links in each name are resolved as if that folder were `/`, and no last component is ever followed, so a
layer cannot write anywhere else. Owners, devices, named pipes, set-id bits and extended attributes are
dropped. Source: "Image Layer Filesystem Changeset" in the OCI Image Format Specification.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import sqlite3
import stat
import tarfile
from collections.abc import Callable
from typing import IO, Any

from demi.confinement.scratch import remove_tree
from demi.linux.paths import link_target, resolve_links

_WHITEOUT = ".wh."
_OPAQUE = ".wh..wh..opq"
_BLOCK_BYTES = 1 << 16
_ENTRY_BYTES = 4096


class _HashedLayer:
    """Reads a layer, and computes its digest."""

    def __init__(self, file: IO[bytes], algorithm: str) -> None:
        self._file = file
        self._has_ended = False
        self.digest = hashlib.new(algorithm)

    def read(self, size: int) -> bytes:
        data = self._file.read(size)
        self.digest.update(data)
        if data or self._has_ended:
            return data
        self._has_ended = True
        return bytes(3 * tarfile.BLOCKSIZE)  # Some builders leave out the padding at the end.


class Tree:
    """A new folder that receives layers. `reserve` is told the bytes of each entry before it is written."""

    def __init__(self, root: str, reserve: Callable[[int], None]) -> None:
        self._root = root
        self._reserve = reserve
        self._layer = 0
        self._last_folder = "", ""  # as the last entry has named it, and resolved
        # A temporary database on disk, so that memory does not grow with the number of files.
        self._entries = sqlite3.connect("")
        self._entries.execute("CREATE TABLE entries (path PRIMARY KEY, layer, date) WITHOUT ROWID")
        os.mkdir(root)
        os.chmod(root, 0o755)

    def close(self) -> None:
        self._entries.close()

    def apply(self, file: IO[bytes], digest: str) -> None:
        """Apply an uncompressed layer. Raises ValueError if it does not have this digest."""
        self._layer = self._layer + 1
        self._last_folder = ("", "")
        algorithm, _, wanted = digest.partition(":")
        stream: Any = _HashedLayer(file, algorithm)
        with tarfile.open(fileobj=stream, mode="r|", bufsize=_BLOCK_BYTES) as layer:
            while (member := layer.next()) is not None:
                self.add(member, layer.extractfile(member) if member.isreg() else None)
                vars(layer)["members"].clear()
        while rest := stream.read(_BLOCK_BYTES):
            self._reserve(len(rest))
        if stream.digest.hexdigest() != wanted:
            raise ValueError(f"layer {self._layer} has a wrong digest")

    def add(self, member: tarfile.TarInfo, content: IO[bytes] | None = None) -> None:
        """Apply one entry of a layer."""
        self._reserve(max(member.size, 0) + _ENTRY_BYTES)
        above, name = os.path.split(os.path.normpath(f"/./{member.name}"))
        if not name or f"/{_WHITEOUT}" in above:
            return
        if self._last_folder[0] != above:
            self._last_folder = above, self._make_folder(self._resolve(above))
        folder = self._last_folder[1]
        if name == _OPAQUE:
            self._hide(folder)
        elif not name.startswith(_WHITEOUT):
            self._create(f"{folder}/{name}", member, content)
        elif name.removeprefix(_WHITEOUT) not in ("", ".", ".."):
            self._hide(f"{folder}/{name.removeprefix(_WHITEOUT)}")

    def set_dates(self, folder: str = "") -> None:
        """Give every entry the date that its layer states, or 1970 if none does."""
        with os.scandir(self._root + folder) as entries:
            for entry in entries:
                if entry.is_dir(follow_symlinks=False):
                    self.set_dates(f"{folder}/{entry.name}")
        date = self._find(folder)[1]
        os.utime(self._root + folder, (date, date))

    def _resolve(self, path: str) -> str:
        return resolve_links(path, lambda one: link_target(self._root + one)).rstrip("/")

    def _make_folder(self, path: str) -> str:
        """Create a resolved folder with those above it, and count them as part of this layer."""
        layer, date = self._find(path)
        exists = _is_folder(self._root + path)
        if path and not (exists and layer == self._layer):
            self._make_folder(path.rpartition("/")[0])
        if not exists:
            self._remove(path)
            os.mkdir(self._root + path)
            os.chmod(self._root + path, 0o755)
        self._note(path, date)
        return path

    def _create(self, path: str, member: tarfile.TarInfo, content: IO[bytes] | None) -> None:
        real = self._root + path
        mode = member.mode & 0o1777
        if not (member.isdir() and _is_folder(real)):
            self._remove(path)
        # The real owner gets the rights that root would have.
        if member.isdir():
            os.makedirs(real, exist_ok=True)
            os.chmod(real, mode | stat.S_IRWXU)
        elif member.issym():
            os.symlink(member.linkname, real)
        elif member.islnk():
            above, name = os.path.split(os.path.normpath(f"/./{member.linkname}"))
            if not os.path.lexists(source := f"{self._root}{self._resolve(above)}/{name}"):
                raise ValueError(
                    f"{path} is a hard link to {member.linkname}, which is not in the image"
                )
            os.link(source, real, follow_symlinks=False)
        elif member.isreg():
            with open(real, "xb") as file:
                if content is not None:
                    shutil.copyfileobj(content, file, _BLOCK_BYTES)
            os.chmod(real, mode | stat.S_IRUSR | (stat.S_IXUSR if mode & 0o111 else 0))
        else:
            return
        os.utime(real, (int(member.mtime), int(member.mtime)), follow_symlinks=False)
        self._note(path, int(member.mtime))

    def _hide(self, path: str) -> None:
        """Remove what lower layers have at a path, but not what this layer has put there."""
        if self._find(path)[0] != self._layer:
            self._remove(path)
        elif _is_folder(self._root + path):
            for name in os.listdir(self._root + path):
                self._hide(f"{path}/{name}")

    def _remove(self, path: str) -> None:
        if os.path.lexists(real := self._root + path):
            (remove_tree if _is_folder(real) else os.unlink)(real)
            self._last_folder = "", ""

    def _note(self, path: str, date: int) -> None:
        self._entries.execute(
            "REPLACE INTO entries VALUES (?, ?, ?)", (os.fsencode(path), self._layer, date)
        )

    def _find(self, path: str) -> tuple[int, int]:
        """Return the last layer that has a path, and its date."""
        query = "SELECT layer, date FROM entries WHERE path = ?"
        return self._entries.execute(query, (os.fsencode(path),)).fetchone() or (-1, 0)


def _is_folder(path: str) -> bool:
    return not os.path.islink(path) and os.path.isdir(path)
