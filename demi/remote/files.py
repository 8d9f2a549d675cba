"""Collect the files that a cluster's workers need for a target, and write them there."""

from __future__ import annotations

import os
import re
import stat
import sys
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

from demi.core.errors import UsageError
from demi.core.opened_files import note_opened
from demi.core.text_files import skim_text
from demi.engine.loading.applications import COMPOSE_SUFFIXES
from demi.engine.loading.loader import LoadedTarget
from demi.interpose.processes.programs.containers import NEVER_MOUNTED

BYTES_MAX = 1 << 30
"""Dask holds several copies of what is sent in memory."""


class SentFile(NamedTuple):
    """A file, a folder or a symbolic link. The content of a link is its target."""

    mode: int
    content: bytes


class Project(NamedTuple):
    """The files of a target, by their names relative to its folder.

    `home` is the end of that folder's path, as far up as any name reaches. It includes the folder's own
    name, since Compose calls images and containers after that.
    """

    home: str
    files: Mapping[str, SentFile]

    def write(self, below: Path) -> Path:
        """Write the files below a new folder, and return the folder of the target."""
        (home := below / self.home).mkdir(parents=True)
        # Links come last, so that nothing is written through one.
        for name, file in sorted(self.files.items(), key=lambda pair: stat.S_ISLNK(pair[1].mode)):
            (path := Path(os.path.normpath(home / name))).parent.mkdir(parents=True, exist_ok=True)
            if stat.S_ISDIR(file.mode):
                path.mkdir(exist_ok=True)
                path.chmod(file.mode & 0o777 | stat.S_IRWXU)
            elif stat.S_ISREG(file.mode):
                path.write_bytes(file.content)
                path.chmod(file.mode & 0o777 | stat.S_IRUSR)
            elif not path.exists():
                path.symlink_to(os.fsdecode(file.content))
        return home


def is_target_file(code: str) -> bool:
    """Return whether a target is named by a file rather than by a module."""
    return code.endswith((".py", ".toml", *COMPOSE_SUFFIXES))


def pack_project(loaded: LoadedTarget, config: Mapping[str, object]) -> Project:
    """Read all files of a target and its settings. Raises UsageError if they are too large to send."""
    paths = files_in_settings(config) | files_of(loaded)
    sizes = {name: path.lstat().st_size for name, path in paths.items()}
    if (total := sum(sizes.values())) > BYTES_MAX:
        raise UsageError(
            f"the target's files have {total >> 20:,} MB, but at most {BYTES_MAX >> 20:,} MB are sent",
            where=max(sizes, key=sizes.__getitem__),
            remedy="copy large ones to the same place on every machine, and give their absolute paths",
        )
    for path in paths.values():  # What a worker's runs open is not seen here, so all of it counts.
        note_opened(os.path.abspath(path))
    levels = max((Path(name).parts.count("..") for name in paths), default=0)
    folders = (_folder_of(loaded) or Path.cwd()).parts[1:]
    return Project("/".join(folders[-levels - 1 :]), {name: _read(paths[name]) for name in paths})


def list_sent_folders(loaded: LoadedTarget) -> list[Path]:
    """Return the folders whose files a worker finds in the one folder that it has for a search."""
    return [*filter(None, [_folder_of(loaded)]), Path.cwd()]


def list_sent_sources(project: Project) -> list[str]:
    """Return the texts of the sent files that define a target or are its modules."""
    sources = (file for name, file in project.files.items() if is_target_file(name))
    return [file.content.decode(errors="replace") for file in sources]


def _read(path: Path) -> SentFile:
    mode = path.lstat().st_mode
    if stat.S_ISLNK(mode):
        return SentFile(mode, os.fsencode(os.readlink(path)))
    try:
        return SentFile(mode, path.read_bytes() if stat.S_ISREG(mode) else b"")
    except OSError as error:
        raise UsageError(f"cannot send it: {error.strerror}", where=str(path)) from None


def _folder_of(loaded: LoadedTarget) -> Path | None:
    has_file = is_target_file(loaded.source.rpartition(":")[0] or loaded.source)
    return Path(loaded.file).resolve().parent if has_file else None


def files_of(loaded: LoadedTarget) -> dict[str, Path]:
    """Return the files of a target that is not installed, by their relative names.

    These are its sources, and the programs and directories beside it that the sources mention.
    """
    from demi.scheduler.sources import sources_of

    beside = _folder_of(loaded)
    found = dict[str, Path]()
    own = {Path(loaded.file).resolve()} if beside else set()
    while True:
        sources = {item.resolve() for item in sources_of(loaded.target, *own)}
        named = own.union(*(_mentioned(item, beside) for item in {*sources, *own} if beside))
        if named == own:
            break
        own = named
    roots = [*([beside] if beside else []), *(Path(item or ".").resolve() for item in sys.path)]
    for file in sorted(sources - own):
        if root := next((root for root in roots if file.is_relative_to(root)), None):
            found[str(file.relative_to(root))] = file
    if beside and loaded.source.endswith(COMPOSE_SUFFIXES):
        from demi.webapp.multiprocess.compose import paths_named_by

        # A name that is still absolute means the same on every machine.
        named = paths_named_by(Path(loaded.file).resolve())
        own |= {path for path in named if path.is_relative_to(beside)}
    return found | _by_names(own, beside) if beside else found


def files_in_settings(config: Mapping[str, object]) -> dict[str, Path]:
    """Return the files below the working directory that settings name, as in `--app mine.py`, with the
    modules that they import and the files that they mention.
    """
    from demi.scheduler.sources import imported_by

    here = Path.cwd().resolve()
    texts = [value for value in config.values() if isinstance(value, str)]
    words = [word for text in texts for word in re.findall(r"[\w./+-]+", text)]
    named = {
        Path(word).resolve() for word in words if not os.path.isabs(word) and os.path.isfile(word)
    }
    files = {*named, *imported_by(file for file in named if file.suffix == ".py")}
    files = files.union(*(_mentioned(file, here) for file in files))
    return _by_names([file for file in files if file.is_relative_to(here)], here)


def _by_names(paths: Collection[Path], beside: Path) -> dict[str, Path]:
    """Return files and folders with all that is in them. A link is followed only if it is one of `paths`."""
    named = {os.path.relpath(path, beside): path.resolve() for path in paths if path.exists()}
    inside = {
        os.path.normpath(os.path.join(name, entry.relative_to(real))): entry
        for name, real in sorted(named.items())
        for entry in _walk(real, beside)
    }
    return inside | {name: real for name, real in named.items() if name in inside}


def _walk(path: Path, beside: Path) -> Iterator[Path]:
    if path.is_symlink() or path.is_file() or path.is_dir():
        yield path
    if path.is_dir() and not path.is_symlink():
        for entry in sorted(path.iterdir()):
            if not (path == beside and entry.name in NEVER_MOUNTED):
                yield from _walk(entry, beside)


def _mentioned(source: Path, beside: Path) -> set[Path]:
    """Return the files beside the target that a source mentions, and the directories that it quotes.

    The targets and modules in those directories are included, since they may mention further files.
    """
    if not (is_target_file(source.name) and source.is_file()):
        return set()
    text = skim_text(source, UsageError)
    words = set(re.findall(r"[\w./+-]+", text))
    if re.search(r"\bimage\s*=", text):  # `Server.images` has this default.
        words.add("images.tar")
    is_compose = source.name.endswith(COMPOSE_SUFFIXES)
    quoted = words if is_compose else set(re.findall(r"(?<=[\"'])[\w./+-]+(?=[\"'])", text))
    found = set()
    for word in (word for word in words if word.strip("./") and not os.path.isabs(word)):
        if not (path := Path(os.path.normpath(beside / word))).is_relative_to(beside):
            continue
        if os.path.isfile(path):
            found.add(path)
        elif os.path.isdir(path) and word in {*quoted, "images.tar"}:
            found |= {path, *(item for item in _walk(path, beside) if is_target_file(item.name))}
    return found
