"""Fill the folder of a node with the files that its programs need.

Those are the files that the `Server` gives, those that a command names and that lie beside the target,
and the project's own Python modules that they import.
"""

from __future__ import annotations

import ast
import errno
import os
import re
import shutil
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import cache
from itertools import islice, pairwise
from pathlib import Path

from demi.core.errors import EnvironmentFailure, TargetError, reports_full_disk
from demi.core.locations import WORKLOAD_FILE
from demi.interpose.processes.programs.launch import ids_of
from demi.interpose.processes.programs.program import Server, with_addresses
from demi.machine.synced import SEEK_DATA, change_owner


def link_node_modules(words: Sequence[str], folder: Path, beside: Path) -> None:
    """Let scripts in a node's folder find the `node_modules` that they would find beside the target."""
    if not any(re.search(r"\b(node|npm|npx|tsx|bun)\b|\.[cm]?[jt]s\b", word) for word in words):
        return
    link = folder / "node_modules"
    modules = (parent / "node_modules" for parent in (beside.resolve(), *beside.resolve().parents))
    nearest_modules = next((path for path in modules if path.is_dir()), None)
    if nearest_modules is not None and not os.path.lexists(link):
        link.symlink_to(nearest_modules)


_MODULE_NAME = re.compile(r"([A-Za-z_]\w*)(\.\w+)*(:[\w.()]+)?")


def with_shell_words(words: Sequence[str]) -> list[str]:
    """Return the words of a command, followed by those of the script that it gives to `sh -c`."""
    if not any(re.fullmatch(r"(\S*/)?(ba|da|z)?sh", word) for word in words):
        return [*words]
    scripts = (word for option, word in pairwise(words) if re.fullmatch(r"-\w*c", option))
    return [*words, *(word for script in scripts for word in re.findall(r"[\w./:-]+", script))]


def list_class_path(words: Sequence[str], beside: Path) -> list[str]:
    """Return the files below the target's folder that a Java command has on its class path."""
    paths = (
        word for option, word in pairwise(words) if option in ("-cp", "-classpath", "--class-path")
    )
    files: list[Path] = []
    for entry in (Path(entry) for path in paths for entry in path.split(":")):
        if entry.is_absolute() or ".." in entry.parts:
            continue
        if entry.name == "*":
            files += (beside / entry.parent).glob("*.jar")
        elif (beside / entry).is_dir():
            # The target's own folder also has traces, which change between a run and its replay.
            files += (beside / entry).rglob("*" if entry.parts else "*.class")
        else:
            files.append(beside / entry)
    return sorted(str(file.relative_to(beside)) for file in files if file.is_file())


def copy_packages(words: Sequence[str], folder: Path, beside: Path) -> None:
    """Copy the project's own Python packages that a command names, as in `-m app.main` or `app.main:app`.

    A script brings those that it imports. They lie beside the target, in `src` there, or around it.
    """
    names = []
    for option, word in zip(["", *words], words, strict=False):
        if word.endswith(".py") and os.path.isfile(beside / word):
            names += _imports_of_script(beside / word, os.stat(beside / word).st_mtime_ns)
        elif (match := _MODULE_NAME.fullmatch(word)) and (match[3] or option in ("-m", "-A")):
            names.append(match[1])
    for name in names:
        for root, path in _package_files(beside, name):
            if not (folder / path).exists():
                (folder / path).parent.mkdir(parents=True, exist_ok=True)
                shutil.copy(root / path, folder / path)


@cache
def _imports_of_script(path: Path, modified: int) -> list[str]:
    """Return `_imported_modules` for one version of a script, which may be started many times in a run."""
    return _imported_modules(path)


@cache
def _package_files(beside: Path, name: str) -> tuple[tuple[Path, str], ...]:
    """Return the files of a project's package or module and of those that it imports, with their root."""
    outermost = beside.resolve()
    while (outermost / "__init__.py").is_file() and outermost != outermost.parent:
        outermost = outermost.parent
    is_installed = outermost.name.endswith("-packages")
    for root in (beside, beside / "src", *([] if is_installed else [outermost])):
        if (root / f"{name}.py").is_file() or (root / name / "__init__.py").is_file():
            return tuple(
                (root, path) for path in _with_modules(root, _module_files(root, name), root)
            )
    return ()


def copy_files(words: Sequence[str], folder: Path, beside: Path) -> None:
    """Copy the files that a command names from the target's folder `beside`, unless `folder` has them.

    A Python script is copied together with the modules next to it that it imports.
    """
    for word in words:
        # An installed program stays where it is.
        if word.startswith("/") or not os.path.isfile(beside / word):
            continue
        for name in with_imports(beside, word):
            to = folder / name
            if not to.exists():
                to.parent.mkdir(parents=True, exist_ok=True)
                shutil.copy(beside / name, to)


@cache
def with_imports(beside: Path, name: str) -> tuple[str, ...]:
    """Return a file's name and, for a Python script, all files that it imports from its own folder."""
    return _with_modules(beside, [beside / name], (beside / name).parent)


def _with_modules(root: Path, files: Sequence[Path], home: Path) -> tuple[str, ...]:
    """Return some files and all that they import from `home`, relative to `root`."""
    found = dict[Path, None]()
    followed = set[str]()
    left = [*files]
    while left:
        path = left.pop()
        if path not in found:
            found[path] = None
            for module in _imported_modules(path):
                left += [] if module in followed else _module_files(home, module)
                followed.add(module)
    return tuple(str(path.relative_to(root)) for path in found)


def _module_files(home: Path, module: str) -> list[Path]:
    """Return the files of the module or package with this name in a folder."""
    if module == "demi":  # Every target imports it, and a clone may well lie beside one.
        return []
    inside = [path for path in (home / module).rglob("*") if "__pycache__" not in path.parts]
    return [path for path in (*inside, home / f"{module}.py") if path.is_file()]


def _imported_modules(path: Path) -> list[str]:
    """Return the top-level names of the modules that a file imports; none if it is not Python."""
    try:
        tree = ast.parse(path.read_bytes()) if path.suffix == ".py" else ast.Module([], [])
    except SyntaxError, ValueError:
        return []  # The program will report the error itself.
    found = dict[str, None]()
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            found.update((alias.name.partition(".")[0], None) for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
            found[node.module.partition(".")[0]] = None
    return [*found]


_SPARSE_COPY_BYTES = 1 << 20
_BLOCK_BYTES = 1 << 15


def copy_data(source: str, to: str) -> None:
    """Copy a file with its permissions, leaving holes for the zeros that databases preallocate."""
    if os.stat(source).st_size < _SPARSE_COPY_BYTES:
        shutil.copy(source, to)
        return
    zeros = bytes(_BLOCK_BYTES)
    offset = 0
    with open(source, "rb", 0) as file, open(to, "wb", 0) as copy:
        copy.truncate(os.fstat(file.fileno()).st_size)
        while (offset := _find_data(file.fileno(), offset)) >= 0:
            block = os.pread(file.fileno(), _BLOCK_BYTES, offset)
            if block != zeros:
                os.pwrite(copy.fileno(), block, offset)
            offset += len(block)
    shutil.copymode(source, to)


def _find_data(file: int, offset: int) -> int:
    """Return the first offset from `offset` on that is not in a hole, or -1 if there is none."""
    try:
        return os.lseek(file, offset, SEEK_DATA)
    except OSError as error:
        if error.errno == errno.ENXIO:
            return -1
        raise


_NAMED_BYTES_MAX = 16 << 20
_NAMED_FILES_MAX = 200
"""What a target names is copied for its client only up to this size, which leaves out installations."""


def _files_of_shell(words: Sequence[str], beside: Path) -> list[str]:
    """Return the files that a command names in `sh -c SCRIPT`, or in the shell scripts that it names."""
    texts = [_read_shell_script(beside / word) for word in words if not word.startswith("/")]
    for shell, option, script in zip(words, words[1:], words[2:], strict=False):
        if re.fullmatch(r"(.*/)?(ba|da)?sh", shell) and re.fullmatch(r"-\w*c\w*", option):
            texts.append(script)
    found: list[str] = []
    while texts:
        # `$PWD/a.conf` and `$(dirname $0)/a.conf` name `a.conf`. What a script overwrites is not needed.
        text = re.sub(r"""(\$\w+|[)}])"?/|>\s*[\w./+-]+|(?m:^\s*#.*)""", " ", texts.pop())
        for word in re.findall(r"[\w./+-]{1,255}", text):
            is_new = not (word in found or ".." in word or word.startswith("/"))
            if is_new and os.path.isfile(beside / word):
                found.append(word)
                texts.append(_read_shell_script(beside / word))
    return found


def _read_shell_script(path: Path) -> str:
    """Return the text of a shell script, or "" for anything else."""
    if os.path.isfile(path):
        with suppress(OSError), path.open("rb") as file:
            if path.suffix == ".sh" or re.match(rb"#!.*\b(ba|da)?sh\b", file.readline(80)):
                return os.fsdecode(file.read(_NAMED_BYTES_MAX))
    return ""


@cache
def _files_named_in(beside: Path, script: str) -> tuple[str, ...]:
    """Return the files that the strings in a Python script and its modules name, alone or by their folder.

    The client of a workload imports the target again, which then reads what it has read before.
    """
    found = set[Path]()
    for module in with_imports(beside, script):
        for pattern in _path_patterns(beside / module):
            for path in {*beside.glob(pattern), *(beside / module).parent.glob(pattern)}:
                inside = [path, *islice(path.rglob("*"), _NAMED_FILES_MAX)]
                files = [file for file in inside if file.is_file()]
                size = sum(file.stat().st_size for file in files)
                if len(inside) <= _NAMED_FILES_MAX and size <= _NAMED_BYTES_MAX:
                    found.update(files)
    return tuple(sorted(str(path.relative_to(beside)) for path in found))


def _path_patterns(module: Path) -> set[str]:
    """Return the strings of a module that may be relative paths, with `*` for the fields of f-strings."""
    texts = set[str]()
    with suppress(SyntaxError, ValueError):
        for node in ast.walk(ast.parse(module.read_bytes())) if module.suffix == ".py" else ():
            if isinstance(node, ast.Constant) and isinstance(node.value, str):
                texts.add(node.value.lstrip("/"))
            elif isinstance(node, ast.JoinedStr):
                parts = [
                    str(one.value) if isinstance(one, ast.Constant) else "*" for one in node.values
                ]
                texts.add("".join(parts).removeprefix("*/"))
    is_path = re.compile(r"(?!/|.*(\.\.|\*\*))(?=.*\w\w)[\w./*+ -]{1,80}").fullmatch
    return {text for text in texts if is_path(text) and ("*" not in text or "." in text)}


def write_files(
    server: Server,
    folder: Path,
    beside: Path,
    addresses: Mapping[str, str],
) -> None:
    """Create a node's folder with the server's files, and those in `beside` that its command names."""
    folder.mkdir()
    folder.chmod(0o755)  # A server that starts as root may run its workers as another user.
    if server.folder:
        try:
            shutil.copytree(
                beside / server.folder, folder, True, copy_function=copy_data, dirs_exist_ok=True
            )
        except OSError as error:
            if reports_full_disk(str(error)):
                raise EnvironmentFailure.full_disk("copy a node's files", str(folder)) from None
            raise TargetError(f"cannot copy the folder {server.folder!r}: {error}"[:300]) from None
    for release in server.releases:
        copy_files(release.words, folder, beside)
    for release in server.releases:
        copy_files(_files_of_shell(release.words, beside), folder, beside)
    for word in server.words if WORKLOAD_FILE in server.files else ():
        if word.endswith(".py") and not word.startswith("/") and os.path.isfile(beside / word):
            copy_files(_files_named_in(beside, word), folder, beside)
    for name, text in server.files.items():
        path = folder / name
        if not path.resolve().is_relative_to(folder.resolve()):
            raise TargetError(f"the file {name!r} is outside the folder of its node")
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(
            text if isinstance(text, bytes) else with_addresses(text, addresses).encode()
        )
    if (ids := ids_of(server.user)) is not None:
        change_owner(str(folder), *ids[1:])
