"""Find a target by its name: an installed or configured name, `module:attribute`, a file or a
package.

Importing runs code, so only the user may name code to import, on the command line or in
pyproject.toml. The name inside a trace is data: it is looked up among known names, never imported.
No module is imported unconfined until it is shown to hold a target, by its source or by a trial import.
`engine/loading/applications.py` recognizes the names of web applications.
"""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from demi.core.errors import (
    DemiError,
    TargetError,
    TargetRequiredError,
    UnknownTargetError,
    UsageError,
    nearest,
)
from demi.core.identity import TESTS_PREFIX
from demi.core.redaction import declare_sources
from demi.core.target import Target
from demi.engine.loading.applications import (
    COMPOSE_SUFFIXES,
    is_server_command,
    load_application,
    load_compose_file,
    load_server_command,
)
from demi.engine.loading.importing import installed_targets
from demi.engine.loading.module_source import (
    ModuleSource,
    find_module_file,
    find_package,
    locate_module,
)
from demi.engine.loading.settings import Configuration, advise_on_option
from demi.engine.loading.target_module import ATTRIBUTE, TargetModule

RACES_TARGET = "pytest-races"
"""The target of the traces that `pytest --demi-races` records. It is never searched by name."""
COMMAND_RACES_TARGET = "command-races"
"""The same for the commands that `demi races` runs behind its proxies."""
"""Begins the name of a target of `demi test`, of which the rest is the command."""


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
    loaded = _load_named(spec, configuration)
    declare_secrets_of(loaded)
    return loaded


def declare_secrets_of(loaded: LoadedTarget) -> None:
    """Keep the secrets that a target's source spells out, or has beside it, out of all that is recorded."""
    own = [Path(loaded.file)] if loaded.file else []
    if loaded.source.startswith("demi."):  # A built-in target has none.
        declare_sources([])
        return
    from demi.scheduler.sources import sources_of

    declare_sources(dict.fromkeys([*own, *sources_of(loaded.target, *own)]))


def _load_named(spec: str, configuration: Configuration) -> LoadedTarget:
    if spec.startswith(TESTS_PREFIX):
        from demi.flaky.target import load_tests

        return LoadedTarget(load_tests(spec, Path(configuration.folder or Path.cwd())), spec, spec)
    if spec in configuration.paths:
        return load_code(configuration.paths[spec], Path(configuration.folder), spec, spec)
    if is_server_command(spec):
        return LoadedTarget(load_server_command(spec, Path.cwd()), spec, spec)
    if is_code(spec):
        return load_code(spec, Path.cwd(), spec, spec)
    known = known_targets(configuration)
    if spec in known:
        _refuse_if_ambiguous(spec, known[spec])
        return load_code(known[spec], Path.cwd(), spec, spec)
    if Path(spec).is_dir() and not (Path(spec) / "__init__.py").exists():
        from demi.authoring.command_folder import find_commands, read_command_folder

        if find_commands(Path(spec)):
            return LoadedTarget(read_command_folder(Path(spec), Path.cwd()), spec, spec)
    package = find_package(Path.cwd() / spec)
    if package is not None:
        module, import_root = package
        code = f"{module}:{ATTRIBUTE}"
        name = next((name for name, value in known.items() if value == code), spec)
        return load_code(code if name != spec else module, import_root, spec, name)
    if spec.startswith("--"):
        remedy = advise_on_option(spec) or "put the target first, and its own options after it"
        raise UsageError(f"expected a target, but got the option {spec}", remedy=remedy)
    file = f"{spec}.py"
    remedy = f"{file} is here: name that" if Path(file).is_file() else _nearest(spec, known)
    raise UnknownTargetError(f"unknown target {spec!r}", remedy=remedy)


def _refuse_if_ambiguous(name: str, code: str) -> None:
    """Raise TargetError if the name of an installed target is also that of the user's code here."""
    from demi.authoring.command_folder import find_commands

    located = locate_module(name, Path.cwd())
    own = located[0] if located and located[1] else None
    if own is None and Path(name).is_dir():
        has_code = any(Path(name).glob("*.py")) or find_commands(Path(name))
        own = Path(name).resolve() if has_code else None
    if own is None:
        return
    path = own.parent if own.name == "__init__.py" else own
    installed = find_module_file(code.partition(":")[0], Path.cwd())
    if installed is not None and installed.resolve().is_relative_to(path.resolve()):
        return  # Both are the same code, as in the repository of the package that offers the target.
    is_library = path.is_file() and b"demi" not in path.read_bytes()
    if is_library and "command" in load_code(code, Path.cwd(), name, name).target.programs:
        return  # It serves the command that this target runs, as `maelstrom.py` does.
    relative = os.path.relpath(path)
    own_name = f"./{relative}" if own.name == "__init__.py" else relative
    if path == own and path.is_dir():
        own_name = f"./{relative}" if find_commands(path) else f"{name}.MODULE:ATTRIBUTE"
    raise TargetError(
        f"{name!r} could mean your {relative} or the installed target of that name",
        remedy=f"write {own_name} for yours, or {code} for the installed one",
    )


def load_recorded(name: str, given: str, configuration: Configuration) -> LoadedTarget:
    """Load a trace's target: the value of `--target` if `given`, or else the untrusted `name`."""
    if given:
        return load_target(given, configuration)
    if name == RACES_TARGET:
        from demi.webapp.scenes.replay import TARGET

        return LoadedTarget(TARGET, name, name)
    if name == COMMAND_RACES_TARGET:
        from demi.webapp.wire.replay import make_target

        return LoadedTarget(make_target(Path(configuration.folder)), name, name)
    known = known_targets(configuration)
    if name in known:
        # The trace was recorded with the known target, whatever else has that name here.
        folder = Path(configuration.folder) if name in configuration.paths else Path.cwd()
        return load_code(known[name], folder, name, name)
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
    if os.path.isfile(folder / code):
        declare_sources([folder / code])  # An error in the file may quote one of its secrets.
    if code.lower().endswith(".toml"):
        from demi.servers.toml_targets import read_target

        path = folder / code
        return LoadedTarget(read_target(path).target, name, code, str(path))
    if code.lower().endswith(COMPOSE_SUFFIXES):
        target, unsupported = load_compose_file(folder / code)
        return LoadedTarget(target, name, code, str(folder / code), unsupported)
    location, _, attribute = code.rpartition(":") if ":" in code else (code, "", "")
    module = TargetModule(location, attribute, folder, spec)
    found = None if _is_declared(module) else _find_application(module)
    if found is not None:
        return LoadedTarget(found[0], name, f"{location}:{found[1]}")
    target, source, file = module.load()
    return LoadedTarget(target, name, source, file)


def _is_declared(module: TargetModule) -> bool:
    """Return whether demi or an installed package offers this name as a target."""
    points = installed_targets().values()
    return module.location.startswith("demi.") or any(
        (point.module, point.attr) == (module.location, module.attribute) for point in points
    )


def _find_application(module: TargetModule) -> tuple[Target, str] | None:
    """Return the target of the web application that a module holds, with the application's name.

    Return None only if the module is shown to be a target file, which may be imported unconfined. Raise
    TargetError if it is neither.
    """
    source = module.read_source()
    if source.assigns_target(module.attribute):
        return None
    guess = module.attribute or source.find_usual_application_name()
    untried = [guess] if guess not in ("", ATTRIBUTE) else []

    def load_first(names: list[str]) -> tuple[Target, str] | None:
        for name in names:
            target = load_application(module.location, name, module.folder, module.spec)
            if target is not None:
                return target, name
        return None

    # A large application takes seconds to import, so the usual case goes without a trial import.
    if not source.imports_demi:
        if found := load_first(untried):
            return found
        untried = []
    if module.is_imported:
        return load_first(untried)
    from demi.engine.loading.trial_import import (
        try_import,  # Most commands never need its confinement.
    )

    contents = try_import(module.import_module, module.select_target, module.key, module.spec)
    if contents.has_target:
        return None
    applications = {*contents.applications, source.find_usual_application_name()} - {""}
    means_application = module.attribute in applications if module.attribute else applications
    if not (contents.is_complete or means_application) and source.can_build_target(module.folder):
        return None  # A target file may need what the trial denies it, such as a compiler.
    if not module.attribute and not untried:
        untried = _choose_application(module, contents.applications)
    if found := load_first(untried):
        return found
    error = contents.error
    if module.attribute and contents.applications:
        remedy = f"its application is {module.location}:{contents.applications[0]}"
        raise TargetError(error.what, where=error.where, remedy=remedy)
    if module.attribute or source.imports_demi:
        raise error
    remedy = error.remedy
    if contents.is_complete:
        remedy = f"name a web application, as in {_find_nearby_application(module)}, or {remedy}"
    if module.location.endswith(".py"):
        command = f"demi test -- python {shlex.quote(module.location)}"
        remedy = f"{remedy}; a script needs no target: {command}".removeprefix("; ")
    raise type(error)(error.what, where=error.where, remedy=remedy)


def _find_nearby_application(module: TargetModule) -> str:
    """Return the name of a file here that seems to hold an application, or else an example of a name."""
    for stem in ("wsgi", "asgi", "app", "main"):
        for file in sorted(
            [*module.folder.glob(f"{stem}.py"), *module.folder.glob(f"*/{stem}.py")]
        ):
            if ModuleSource(file).find_usual_application_name():
                return os.path.relpath(file)
    return "app.main:app"


def _choose_application(module: TargetModule, names: list[str]) -> list[str]:
    if len(names) > 1:
        raise TargetError(
            f"there are several applications in {module.location}",
            where=module.spec,
            remedy=f"name one, as in {module.location}:{names[0]}; known: {', '.join(names)}",
        )
    return names


def target_names(incomplete: str) -> list[str]:
    """Return the known names that start with a text, for the shell's completion."""
    from demi.engine.loading.settings import read_configuration

    try:
        known = known_targets(read_configuration(Path.cwd()))
    except DemiError:  # a faulty file is no reason to talk in the middle of a command line
        return []
    return [name for name in known if name.startswith(incomplete)]
