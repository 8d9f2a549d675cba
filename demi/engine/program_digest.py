"""The digest of the program under test, which all saved progress carries.

A run that has passed says nothing about an edited program. The program is the target with its settings, its
sources and packages, the commands of its servers, and every real file that a run has used so far.
"""

from __future__ import annotations

import os
import stat
import time
import zlib
from pathlib import Path

import msgspec

from demi.core.opened_files import begin_journal, is_complete, list_opened, watch_own_process
from demi.scheduler.execute import Subject
from demi.scheduler.sources import digest_installation, sources_of

KEY = "digest"
"""The key of a `ProgramDigest` in a saved search."""
_UNKNOWN = "it is not known for which program they were made"
_ABSENT = -1
_EDITED = -2
"""In place of a checksum: the file has changed while the runs were made, so no content fits all of them."""
_OUTPUT_FOLDERS = frozenset((".demi", ".git", "traces", "__pycache__"))
_OUTPUT_SUFFIXES = ".rest.json", ".orig"
"""A server's `folder=` may be the project itself, in which these change with every command."""


class ProgramDigest(msgspec.Struct):
    """`files` has a checksum for each path. Those in the current folder are relative, so that it can move.

    `installation` is empty if some paths could not be collected.
    """

    installation: str
    files: dict[str, int]


class ProgramWatch:
    """Collects what the runs of a command use. It must be made before their workers.

    Args:
        subject: The target with its settings.
        file: The file that defines the target, or "".
        progress: The file in which the progress is saved, which is no part of the program.
    """

    def __init__(self, subject: Subject, file: str, progress: Path | None = None) -> None:
        self._subject = subject
        self._file = file
        self._progress = os.path.abspath(progress) if progress else ""
        self._folder = os.path.join(os.getcwd(), "")
        self._began = time.time_ns()
        self._installation = ""
        self._checksums: dict[str, int] = {}
        begin_journal()
        if subject.world.capabilities.how == "in process":
            watch_own_process()

    def digest(self) -> ProgramDigest:
        """Return the digest for the runs that have ended so far."""
        subject = self._subject
        paths = list_opened()
        if not self._installation:
            checks = [check.name for check in subject.invariants]
            settings = zlib.crc32(repr((sorted(subject.config.items()), checks)).encode())
            installation = digest_installation(subject.target, self._file, subject.world)
            self._installation = f"{installation} {settings}"
            paths.update(map(os.path.abspath, sources_of(subject.target, Path(self._file))))
        for path in paths:
            name = path.removeprefix(self._folder) or "./"
            if name not in self._checksums and not self._is_output(name):
                self._checksums[name] = self._read_checksum(name)
        files = dict(sorted(self._checksums.items()))
        return ProgramDigest(self._installation if is_complete() else "", files)

    def resume(self, saved: object) -> str:
        """Return why progress with a saved digest no longer holds, or else "" and watch its files too."""
        try:
            earlier = msgspec.convert(saved, ProgramDigest)
        except msgspec.ValidationError:
            return _UNKNOWN
        if not earlier.installation:
            return _UNKNOWN
        changed = (
            name for name, then in earlier.files.items() if self._read_checksum(name) != then
        )
        if (name := next(changed, "")) or earlier.installation != self.digest().installation:
            return f"the target or its programs have changed{f' ({name})' if name else ''}"
        self._checksums |= earlier.files
        return ""

    def _is_output(self, name: str) -> bool:
        if os.path.join(self._folder, name) == self._progress or name.endswith(_OUTPUT_SUFFIXES):
            return True
        return name.partition("/")[0] in _OUTPUT_FOLDERS

    def _read_checksum(self, name: str) -> int:
        path = os.path.join(self._folder, name)
        try:
            if name.endswith("/"):
                prefix = name.removeprefix("./")
                listed = (one for one in os.listdir(path) if one not in _OUTPUT_FOLDERS)
                names = sorted(one for one in listed if not self._is_output(prefix + one))
                return zlib.crc32(os.fsencode("/".join(names)))
            status = os.stat(path)
            if not stat.S_ISREG(status.st_mode):
                return _ABSENT
            checksum = zlib.crc32(Path(path).read_bytes())
        except OSError, ValueError:
            return _ABSENT
        return _EDITED if status.st_ctime_ns > self._began else checksum
