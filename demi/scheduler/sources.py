"""Find a target's source files and the versions of the distributions that they import.

The files are parsed rather than imported, so the result does not depend on what else the process
has loaded. Imports are followed through the user's own files, and so are strings such as
"program:main", which name a program for demi to import. Imports under `TYPE_CHECKING`, dynamic
imports and the dependencies of distributions are not included.
"""

from __future__ import annotations

import ast
import os
import platform
import re
import shutil
import sys
import warnings
import zlib
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cache
from hashlib import blake2b
from pathlib import Path
from types import FunctionType
from typing import Any

from demi.core.errors import is_user_file
from demi.core.locations import IMAGES
from demi.core.redaction import known_secrets
from demi.core.target import Config, Target
from demi.core.world import SupportsDerivedSettings, World, supports
from demi.scheduler.older_rules import describe_older_rules, has_older_rules
from demi.trace.model import RunHeader

FILES_MAX = 300  # a larger target is identified by its first files only
DEPTH_MAX = 8  # how many objects deep to search a target for the user's functions
_SCRIPTS = ".py", ".js", ".mjs", ".jar", ".rb", ".sh"
_BUILD = "build "
_RELEASE = re.compile(r"\d+\.\d")
_MAIN = re.compile(r"([A-Za-z_][\w.]*):[A-Za-z_]\w*")


def versions_of(target: Target) -> dict[str, str]:
    """Return the versions of Python and then of the imported distributions, sorted by name."""
    return dict(_scan_imports(_root_files(target))[0])


def sources_of(target: Target, *more: Path) -> tuple[Path, ...]:
    """Return the target's source files, the files in `more`, and the files that they import from outside
    installed distributions.
    """
    return _scan_imports(_root_files(target, *map(str, more)))[1]


def imported_by(files: Iterable[Path]) -> tuple[Path, ...]:
    """Return some source files, and those that they import from outside installed distributions."""
    return _scan_imports(tuple(sorted(map(str, files))))[1]


def code_of(target: Target, file: str) -> str:
    """Return a digest of the target's sources and of the versions that they import.

    `file` is the module that defines the target, or empty if there is none.
    """
    versions, sources = _scan_imports(_root_files(target, file))
    return _digest([repr(versions).encode(), *_contents(sources)])


def own_code_of(target: Target) -> str:
    """Return a digest of the target's sources that does not depend on their paths, or "" if it has none."""
    contents = _contents(sources_of(target))
    return _digest(sorted(contents)) if contents else ""


def _contents(sources: Iterable[Path]) -> list[bytes]:
    """Return the contents of those source files that exist."""
    return [source.read_bytes() for source in sources if source.is_file()]


def _digest(parts: Iterable[bytes]) -> str:
    """Return a short hexadecimal hash of some byte strings."""
    digest = blake2b(digest_size=8)
    for part in parts:
        digest.update(part)
    return digest.hexdigest()


def differences(recorded: Mapping[str, str], here: Mapping[str, str]) -> str:
    """List the recorded versions that differ from the installed ones, as in `aiohttp 3.9 (here 3.14)`."""
    changed = [
        f"{name} {version} (here {here.get(name, 'none')})"
        for name, version in recorded.items()
        if here.get(name) != version
    ]
    return ", ".join(changed)


def host_traits(world: World) -> tuple[dict[str, str], dict[str, str]]:
    """Return the usual traits of a host that matter to a world, and those that are different here."""
    if world.capabilities.how != "processes":
        return {}, {}
    from demi.interpose.processes.programs.host import USUAL_TRAITS, unusual_traits  # needs Linux
    from demi.interpose.processes.world import processes

    programs = processes(world)
    return USUAL_TRAITS, unusual_traits(programs is not None and programs.shows_own_path)


def images_of(world: World) -> str:
    """Return the names and digests of a world's container images, or "" if it has none."""
    derived = world.derived_settings() if supports(world, SupportsDerivedSettings) else {}
    return derived.get(IMAGES, "")


def recorded_versions(target: Target, world: World) -> dict[str, str]:
    """Return the versions for the header of a trace, with the unusual traits of the host."""
    return versions_of(target) | _program_versions(world) | host_traits(world)[1]


def _program_versions(world: World) -> dict[str, str]:
    """Return a digest of each program and script that a node starts, and the versions of their libraries."""
    if world.capabilities.how != "processes":
        return {}
    from demi.interpose.processes.programs.host import read_libc_version
    from demi.interpose.processes.programs.program import search_path  # needs Linux
    from demi.interpose.processes.world import processes

    if (programs := processes(world)) is None:
        return {}
    files: dict[str, Path] = {}
    beside = programs.beside
    releases = (pair for one in programs.servers.values() for pair in enumerate(one.releases))
    for is_upgrade, server in releases:
        suffix = " (upgrade)" if is_upgrade else ""  # Both programs often have one name.
        words = [] if server.image else server.words  # The header has the digest of an image.
        # The version of Python is recorded anyway, and a replay does not depend on its build.
        for word in (word for word in words[:1] if not Path(word).name.startswith("python")):
            installed = None if "/" in word else shutil.which(word, path=search_path())
            files[Path(word).name + suffix] = Path(installed or beside / word)
        files.update(
            (Path(word).name + suffix, beside / word) for word in words if word.endswith(_SCRIPTS)
        )
    files = {name: path for name, path in sorted(files.items()) if os.path.isfile(path)}
    scripts = (str(path) for path in files.values() if path.suffix == ".py")
    digests = {name: _digest_file(path, path.stat().st_mtime_ns) for name, path in files.items()}
    return dict(_scan_imports(tuple(scripts))[0]) | digests | {"libc": read_libc_version()}


def digest_installation(target: Target, file: str, world: World) -> str:
    """Return a digest of a target's code, and of the versions and commands of its programs.

    `file` defines the target. It counts even if none of the target's functions is in it, for its options.
    """
    parts = [code_of(target, file), repr(recorded_versions(target, world)), images_of(world)]
    if world.capabilities.how == "processes":
        from demi.interpose.processes.world import processes  # needs Linux

        if (programs := processes(world)) is not None:
            parts += (
                repr((server.words, server.environment, server.files))
                for first in programs.servers.values()
                for server in first.releases
            )
    return _digest(map(os.fsencode, parts))


@cache
def _digest_file(path: Path, modified_ns: int) -> str:
    """Return a checksum of a file. The time only keeps the cache from returning an old one."""
    try:
        return f"{_BUILD}{zlib.crc32(path.read_bytes()):08x}"
    except OSError:
        return "unreadable"


def changes_since(recorded: Mapping[str, str], target: Target, world: World) -> str:
    """List in what the versions of a trace differ from those that it would get here."""
    usual, _ = host_traits(world)
    return differences({**usual, **recorded}, usual | recorded_versions(target, world))


def describe_changes(header: RunHeader, target: Target, config: Config, world: World) -> str:
    """Say in what this host and target are known to differ from those of a trace, or return "".

    Older rules explain any divergence, so nothing else is named beside them.
    """
    if has_older_rules(header, target, world):
        return describe_older_rules(header)
    changes = []
    if (images := images_of(world)) and images != header.config.get(IMAGES):
        recorded = header.config.get(IMAGES) or "none"
        changes.append(f"the trace was recorded with the images {recorded}, not with {images}")
    if versions := changes_since(header.versions, target, world):
        changes.append(f"the trace was recorded with {versions}")
    derived = world.derived_settings() if supports(world, SupportsDerivedSettings) else {}
    here = {**derived, **config}
    settings = known_secrets().originals.data(header.config)
    if names := [name for name, value in settings.items() if here.get(name) != value]:
        changes.append(f"the settings differ from those of the recording in {', '.join(names)}")
    if (release := target.version(config)) != header.target_version:
        recorded = header.target_version or "?"
        changes.append(
            f"the trace was recorded with another release, {recorded} (here {release or '?'})"
        )
    if header.code and header.code != own_code_of(target):
        changes.append("the program has changed since the trace was recorded")
    if header.secrets:
        changes.append(
            f"the trace lacks the values of {', '.join(header.secrets)}, so set each to one that works"
            " here and is no short word"
        )
    return "; ".join(changes)


def list_missing(recorded: Mapping[str, str], error: str) -> list[str]:
    """Return the recorded packages that are not installed, and the programs that an error misses."""
    from importlib import metadata

    missing = []
    for name, version in recorded.items():
        if version.startswith(_BUILD):
            if name in error and not name.endswith(".py") and not shutil.which(name):
                missing.append(f"{name} {version}")
        elif name not in ("python", "libc") and _RELEASE.match(version):
            is_installed_here = any(metadata.distributions(name=name))
            if not is_installed_here:
                missing.append(f"{name} {version}")
    return missing


def _root_files(target: Target, *more: str) -> tuple[str, ...]:
    """Return the user's files from which the search for imports starts."""
    files = {
        *more,
        *target.files,
        *(function.__code__.co_filename for function in _reachable_functions(target)),
    } - {""}
    return tuple(sorted(file for file in files if is_user_file(file)))


def _reachable_functions(target: Target) -> Iterator[FunctionType]:
    """Yield the functions that a target refers to, through closures, containers and demi's objects."""
    level: list[object] = [target.make, target.invariants, target.profile]
    seen: set[int] = set()
    for _ in range(DEPTH_MAX):
        following: list[object] = []
        for value in level:
            if id(value) in seen:
                continue
            seen.add(id(value))
            if isinstance(value, FunctionType):
                yield value
                following += [_cell_contents(cell) for cell in value.__closure__ or ()]
            elif isinstance(value, dict):
                following += value.values()
            elif isinstance(value, list | tuple):
                following += value
            elif isinstance(value, type):  # a node class
                following += vars(value).values()
            elif type(value).__module__.startswith("demi.") or callable(value):
                following += [getattr(value, "__self__", None), getattr(value, "func", None)]
                following += _attribute_values(value)
        level = following


def _attribute_values(value: object) -> Iterator[object]:
    """Yield the attribute values of an object, whether it uses `__slots__` or `__dict__`."""
    yield from getattr(value, "__dict__", {}).values()
    for kind in type(value).__mro__:
        slots = kind.__dict__.get("__slots__", ())
        for name in (slots,) if isinstance(slots, str) else slots:
            yield getattr(value, name, None)


def _cell_contents(cell: Any) -> object:
    """Return the value of a closure cell, or None if it is empty."""
    try:
        return cell.cell_contents
    except ValueError:  # it is still empty
        return None


@cache
def _scan_imports(files: tuple[str, ...]) -> tuple[tuple[tuple[str, str], ...], tuple[Path, ...]]:
    """Follow the imports of these files, and return the versions and all source files that were found."""
    pending = [Path(file) for file in files]
    seen = set[Path]()
    found = dict[str, str]()
    while pending and len(seen) < FILES_MAX:
        file = pending.pop()
        if file in seen:
            continue
        seen.add(file)
        for name in _imported_modules(file):
            top = name.partition(".")[0]
            if top in sys.stdlib_module_names or (top == "demi" and "demi.targets." not in name):
                continue
            source = _find_source(name, file)
            if source is not None:
                known = _distribution(top) if top and is_installed(source) else {}
                found.update(known)
                pending += [] if known else [source]
    return (("python", platform.python_version()), *sorted(found.items())), tuple(sorted(seen))


def _imported_modules(file: Path) -> Iterator[str]:
    """Yield the modules that a file imports or names as programs. Relative names keep their dots."""
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")  # such as invalid escapes in the user's strings
            pending: list[ast.AST] = [ast.parse(file.read_bytes())]
    except OSError, SyntaxError, ValueError:  # the file is missing or is not Python
        return
    while pending:
        node = pending.pop()
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            module = "." * node.level + (node.module or "")
            yield module
            yield from (
                f"{module.rstrip('.')}.{alias.name}" if node.module else module + alias.name
                for alias in node.names
            )
        elif isinstance(node, ast.Constant):
            if isinstance(node.value, str) and (main := _MAIN.fullmatch(node.value)):
                yield main[1]
        elif isinstance(node, ast.If) and ast.unparse(node.test).endswith("TYPE_CHECKING"):
            pending += node.orelse
        elif not isinstance(node, ast.Name):  # The most frequent node has nothing of interest.
            pending += ast.iter_child_nodes(node)


def _find_source(name: str, importer: Path) -> Path | None:
    """Return the file of a module or of its nearest enclosing package, or None."""
    steps = len(name) - len(name.lstrip("."))
    parts = [part for part in name.split(".") if part]
    places: Iterable[str | Path] = (importer.parent, *sys.path)
    if steps:
        places = (importer.parents[steps - 1],)
    for place in places:
        top = os.path.join(place or os.curdir, *parts[:1])
        if not (os.path.isdir(top) or os.path.isfile(f"{top}.py")):
            continue
        for length in range(len(parts), 0, -1):
            # A `Path` for each candidate would take a second for a large package.
            module = os.path.join(place or os.curdir, *parts[:length])
            for file in (f"{module}.py", f"{module}/__init__.py"):
                if os.path.isfile(file):
                    return Path(file)
    return None


def is_installed(file: Path) -> bool:
    """Return whether a file is under a directory of installed distributions, such as site-packages."""
    return any(_has_dist_info(folder) for folder in file.parents)


@cache
def _has_dist_info(folder: Path) -> bool:
    """Return whether a folder directly contains an installed distribution's `.dist-info`."""
    return next(folder.glob("*.dist-info"), None) is not None


@cache
def _distribution(top: str) -> dict[str, str]:
    """Return {name: version} for the distribution that provides a top-level package."""
    from importlib import metadata  # slow to import; many targets import nothing that is installed

    names: Callable[[], Iterable[str]]
    for names in (lambda: [top], lambda: metadata.packages_distributions().get(top, [])):
        for name in names():
            try:
                found = metadata.distribution(name)
                return {str(found.metadata["Name"]): found.version}
            except metadata.PackageNotFoundError:
                continue
    return {}
