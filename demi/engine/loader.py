"""Find a target by its name: an installed or configured name, `module:attribute`, a file or a
package.

Importing runs code, so only the user may name code to import, on the command line or in
pyproject.toml. The name inside a trace is data: it is looked up among known names, never imported.
`engine/applications.py` recognizes the names of web applications.
"""

from __future__ import annotations

import importlib
import importlib.util
import os
import re
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from types import FunctionType, ModuleType

from demi.core.errors import (
    DemiError,
    TargetError,
    TargetRequiredError,
    UnknownTargetError,
    UsageError,
    nearest,
)
from demi.core.target import Target, as_target
from demi.engine.applications import (
    COMPOSE_SUFFIXES,
    find_application_name,
    is_server_command,
    load_application,
    load_compose_file,
    load_server_command,
)
from demi.engine.importing import guarded_import, installed_targets
from demi.engine.settings import Configuration, renamed_option
from demi.interpose.python.sandbox import hold_connectors

RACES_TARGET = "pytest-races"
"""The target of the traces that `pytest --demi-races` records. It is never searched by name."""
ATTRIBUTE = "TARGET"  # what `file.py` means without an attribute


@dataclass(frozen=True, slots=True)
class LoadedTarget:
    """A target, with what is needed to name it again.

    spec: the name by which a command loads it, usually as the user wrote it.
    source: its `module:attribute` or path.
    file: the file that defines it, or "" if there is none.
    left_out: a description of the parts of that file that demi ignores.
    """

    target: Target
    spec: str
    source: str
    file: str = ""
    left_out: str = ""


def known_targets(configuration: Configuration) -> dict[str, str]:
    """Return the `module:attribute` or path of each installed and configured target, by name."""
    known = {name: f"{point.module}:{point.attr}" for name, point in installed_targets().items()}
    known.update(configuration.paths)
    return dict(sorted(known.items()))


def is_installed(spec: str, configuration: Configuration) -> bool:
    """Return whether a name is that of an installed target, which any code can import."""
    return not is_code(spec) and spec not in configuration.paths and spec in installed_targets()


def is_code(spec: str) -> bool:
    """Return whether a name refers to a file or a module, rather than to an installed target."""
    return ":" in spec or spec.lower().endswith((".py", ".toml", *COMPOSE_SUFFIXES))


def load_target(spec: str, configuration: Configuration) -> LoadedTarget:
    """Load the target that the user has named. Raise TargetError."""
    if spec in configuration.paths:
        return load_code(configuration.paths[spec], Path(configuration.folder), spec, spec)
    if is_server_command(spec):
        return LoadedTarget(load_server_command(spec, Path.cwd()), spec, spec)
    if is_code(spec):
        return load_code(spec, Path.cwd(), spec, spec)
    known = known_targets(configuration)
    if spec in known:
        return load_code(known[spec], Path.cwd(), spec, spec)
    if Path(spec).is_dir() and not (Path(spec) / "__init__.py").exists():
        from demi.authoring.command_folder import find_commands, read_command_folder

        if find_commands(Path(spec)):
            return LoadedTarget(read_command_folder(Path(spec), Path.cwd()), spec, spec)
    package = _find_package(Path.cwd() / spec)
    if package is not None:
        module, import_root = package
        code = f"{module}:{ATTRIBUTE}"
        name = next((name for name, value in known.items() if value == code), spec)
        return load_code(code, import_root, spec, name)
    if spec.startswith("--"):
        remedy = renamed_option(spec) or "put the target first, and its own options after it"
        raise UsageError(f"expected a target, but got the option {spec}", remedy=remedy)
    file = f"{spec}.py"
    remedy = f"{file} is here: name that" if Path(file).is_file() else _nearest(spec, known)
    raise UnknownTargetError(f"unknown target {spec!r}", remedy=remedy)


def _find_package(folder: Path) -> tuple[str, Path] | None:
    """Return the dotted name of the package in a directory, and where to import it from."""
    folder = folder.resolve()
    parts: list[str] = []
    while (folder / "__init__.py").is_file():
        parts.insert(0, folder.name)
        folder = folder.parent
    return (".".join(parts), folder) if parts else None


def load_recorded(name: str, given: str, configuration: Configuration) -> LoadedTarget:
    """Load a trace's target: the value of `--target` if `given`, or else the untrusted `name`."""
    if given:
        return load_target(given, configuration)
    if name == RACES_TARGET:
        from demi.webapp.scenes.replay import TARGET

        return LoadedTarget(TARGET, name, name)
    known = known_targets(configuration)
    if name in known:
        return load_target(name, configuration)
    path = name if ":" in name else "FILE.py"
    for file in (f"{name}{end}" for end in (".py", ".toml", *COMPOSE_SUFFIXES)):
        if re.fullmatch(r"[\w-]+", name) and Path(file).is_file():
            path = file
    error = TargetRequiredError(
        f"the trace was recorded with the target {name!r}; pass --target {path} to load it",
        remedy=f"or give its path under [tool.demi.targets.{name}] in pyproject.toml",
    )
    error.suggested_path = path
    raise error


def _nearest(word: str, known: Mapping[str, str]) -> str:
    """Suggest the known target nearest to `word`, or say that none is installed."""
    return nearest(word, known) if known else "no target is installed"


def load_code(code: str, folder: Path, spec: str, name: str) -> LoadedTarget:
    """Load the target that a path or `module:attribute` names, relative to `folder`.

    `spec` is what the user wrote, for error messages, and `name` is what commands will call it.
    """
    if code.lower().endswith(".toml"):
        from demi.servers.toml_targets import read_target

        path = folder / code
        return LoadedTarget(read_target(path).target, name, code, str(path))
    if code.lower().endswith(COMPOSE_SUFFIXES):
        target, unsupported = load_compose_file(folder / code)
        return LoadedTarget(target, name, code, str(folder / code), unsupported)
    location, _, attribute = code.rpartition(":") if ":" in code else (code, "", ATTRIBUTE)
    known = location in sys.modules
    asked = attribute if ":" in code else find_application_name(folder / location)
    application = (
        load_application(location, asked, folder, spec) if asked not in ("", ATTRIBUTE) else None
    )
    if application is not None:
        return LoadedTarget(application, name, f"{location}:{asked}")
    if location.endswith(".py"):
        module = _import_file(folder / location, spec)
    else:
        _add_to_path(folder)
        with guarded_import(spec):
            module = importlib.import_module(location)
    found: object = module
    for part in attribute.split("."):
        found = getattr(found, part, None)
    defined = as_target(found)
    if defined is not None:
        return LoadedTarget(defined, name, code, module.__file__ or "")
    named = _targets_in(module)
    if found is None and ":" not in code and len({id(item) for item in named.values()}) == 1:
        only = next(iter(named))
        return LoadedTarget(named[only], name, f"{location}:{only}", module.__file__ or "")
    if not known:  # so that the module is read again once the user has fixed it
        sys.modules.pop(location, None)
    raise _missing_target_error(
        module, location, attribute if ":" in code or found is not None else "", found, named, spec
    )


def _missing_target_error(
    module: ModuleType,
    location: str,
    asked: str,
    found: object,
    named: Mapping[str, Target],
    spec: str,
) -> TargetError:
    """Return the error for a module without the expected target. `asked` is the attribute, if given."""
    if asked:
        what = (
            f"{asked} in {location} is {_describe_non_target(found)}"
            if found is not None
            else f"{location} has no {asked}"
        )
        return TargetError(
            what, where=spec, remedy=nearest(asked, named) if named else HOW_TO_DEFINE
        )
    if named:
        remedy = f"name one, as in {location}:{next(iter(named))}; known: {', '.join(named)}"
        return TargetError(f"there are several targets in {location}", where=spec, remedy=remedy)
    for name, value in vars(module).items():
        if isinstance(value, list | tuple | dict) and value:
            inside = value.values() if isinstance(value, dict) else value
            if all(as_target(item) is not None for item in inside):
                remedy = (
                    f"assign the one you want to a variable, as in first = {name}[...], and name"
                    " that variable"
                )
                return TargetError(
                    f"{name} in {location} holds several targets", where=spec, remedy=remedy
                )
    return TargetError(f"there is no target in {location}", where=spec, remedy=HOW_TO_DEFINE)


HOW_TO_DEFINE = (
    "assign the result of demi.actors, services, programs or processes to a module-level name"
)


def _describe_non_target(found: object) -> str:
    """Describe an object that should have been a target."""
    if isinstance(found, FunctionType):
        return "a function: name what it returns"
    return f"no target but {type(found).__name__} {found!r}"[:100]


def _targets_in(module: ModuleType) -> dict[str, Target]:
    """Return the targets that a module defines or has builders for, by name."""
    made = {name: as_target(value) for name, value in vars(module).items()}
    return {name: target for name, target in made.items() if target is not None}


def _import_file(path: Path, spec: str) -> ModuleType:
    """Import a Python file under a name of its own, and make its neighbours importable."""
    if not path.is_file():
        beside = [file.name for file in path.parent.glob("*.py")]
        remedy = (
            nearest(path.name, beside) if beside else "run demi init to generate a first target"
        )
        named = "" if spec.partition(":")[0].endswith(".py") else f"[tool.demi.targets.{spec}]"
        what = f"unknown target: no file {os.path.relpath(path)}"
        raise UnknownTargetError(what, where=named, remedy=remedy)
    name = "demi_target_" + "".join(c if c.isalnum() else "_" for c in path.stem)
    hold_connectors()  # the file may import a client that is compiled
    made = importlib.util.spec_from_file_location(name, path)
    assert made is not None and made.loader is not None  # a .py file always has a loader
    module = importlib.util.module_from_spec(made)
    sys.modules[name] = module  # messages of its classes are serialized by module name
    _add_to_path(path.parent)
    with guarded_import(spec):
        made.loader.exec_module(module)
    return module


def _add_to_path(folder: Path) -> None:
    """Append a directory to the module search path."""
    if str(folder.resolve()) not in sys.path:
        sys.path.append(str(folder.resolve()))


def target_names(incomplete: str) -> list[str]:
    """Return the known names that start with a text, for the shell's completion."""
    from demi.engine.loader import known_targets
    from demi.engine.settings import read_configuration

    try:
        known = known_targets(read_configuration(Path.cwd()))
    except DemiError:  # a faulty file is no reason to talk in the middle of a command line
        return []
    return [name for name in known if name.startswith(incomplete)]
