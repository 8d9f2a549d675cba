"""Finding targets: by name, by `module:attribute`, by `file.py:ATTRIBUTE`, or by the folder of a package.

Importing is running code, so only the *user* may name code to import (on the command
line, or in `[tool.demi.targets.X]`); the target name inside a trace is data and is looked up among
installed and configured names, never imported.

Also the options that several commands share, and a target's settings as options of their own:
`--topology line:3` means `--set topology=line:3`.  Not here: what settings mean (`demi/core/target.py`).
"""

from __future__ import annotations

import ast
import importlib
import importlib.util
import os
import re
import sys
import traceback
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from types import FunctionType, ModuleType
from typing import TYPE_CHECKING

from demi.core.errors import (
    MISSING,
    DemiError,
    TargetError,
    TargetImportError,
    TargetRequiredError,
    UnknownTargetError,
    UsageError,
    is_users,
    meant_keyword,
    nearest,
)
from demi.core.target import Target, as_target
from demi.engine.settings import Configuration, renamed_option
from demi.interpose.python.process_setup import ImportLimit
from demi.interpose.python.sandbox import hold_connectors

if TYPE_CHECKING:
    from importlib.metadata import EntryPoint


GROUP = "demi.targets"
ATTRIBUTE = "TARGET"  # what `file.py` means without an attribute
COMPOSE = (".yaml", ".yml")


@dataclass(frozen=True, slots=True)
class LoadedTarget:
    """A target and how to name it again.  spec: what the user wrote; source: where the code is.

    file: of the module that defines it, "" where none does.  left_out: what a file says and demi does not do.
    """

    target: Target
    spec: str
    source: str
    file: str = ""
    left_out: str = ""


def known_targets(configuration: Configuration) -> dict[str, str]:
    """name -> `module:attribute` or path, of all that is configured and installed, sorted."""
    known = {name: f"{point.module}:{point.attr}" for name, point in _installed().items()}
    known.update(configuration.paths)
    return dict(sorted(known.items()))


def _installed() -> Mapping[str, EntryPoint]:
    return installed_on(tuple(sys.path))


@cache
def installed_on(path: tuple[str, ...]) -> Mapping[str, EntryPoint]:
    """The targets of the packages on a search path.  A look into each package takes 20 ms in all."""
    from importlib.metadata import entry_points  # slow to import; many commands need no target

    return {point.name: point for point in entry_points(group=GROUP)}


def missing_packages(name: str) -> list[str]:
    """What an installed target needs and the environment lacks, by the names of the package index.

    A target's entry point names an extra of its package, and the extra names what it needs; so nothing of
    the target is imported.
    """
    from importlib.metadata import PackageNotFoundError, version

    point = _installed().get(name)
    if point is None or point.dist is None:
        return []
    missing = []
    for requirement in point.dist.requires or ():
        package = re.match(r"[\w.-]+", requirement)
        extra = re.search(r"extra == ['\"]([\w.-]+)", requirement)
        if package is None or extra is None or extra[1] not in point.extras:
            continue
        try:
            version(package[0])
        except PackageNotFoundError:
            missing.append(package[0])
    return missing


def is_installed(spec: str, configuration: Configuration) -> bool:
    """Is it the name of an installed target, which any code can import?"""
    return not is_code(spec) and spec not in configuration.paths and spec in _installed()


def is_code(spec: str) -> bool:
    """Does it name a file or a module, and not something installed?"""
    return ":" in spec or spec.lower().endswith((".py", ".toml", *COMPOSE))


def load_target(spec: str, configuration: Configuration) -> LoadedTarget:
    """The target that the user asked for.  Raises TargetError."""
    if spec in configuration.paths:
        return load_code(configuration.paths[spec], Path(configuration.folder), spec, spec)
    if " " in spec and not Path(spec.partition(":")[0]).exists():
        from demi.webapp.multiprocess.command import served_by

        return LoadedTarget(served_by(spec, Path.cwd()), spec, spec)
    if is_code(spec):
        return load_code(spec, Path.cwd(), spec, spec)
    known = known_targets(configuration)
    if spec in known:
        return load_code(known[spec], Path.cwd(), spec, spec)
    package = _package(Path.cwd() / spec)
    if package is not None:
        module, folder_of_it = package
        code = f"{module}:{ATTRIBUTE}"
        name = next((name for name, value in known.items() if value == code), spec)
        return load_code(code, folder_of_it, spec, name)
    if spec.startswith("--"):
        remedy = renamed_option(spec) or "the target comes first, its own options behind it"
        raise UsageError(f"{spec} stands where a target is expected", remedy=remedy)
    file = f"{spec}.py"
    remedy = f"{file} is here: name that" if Path(file).is_file() else _nearest(spec, known)
    raise UnknownTargetError(f"unknown target {spec!r}", remedy=remedy)


def _package(folder: Path) -> tuple[str, Path] | None:
    """The name of the package in a folder, and where it is to be imported from."""
    folder = folder.resolve()
    parts: list[str] = []
    while (folder / "__init__.py").is_file():
        parts.insert(0, folder.name)
        folder = folder.parent
    return (".".join(parts), folder) if parts else None


def load_recorded(name: str, given: str, configuration: Configuration) -> LoadedTarget:
    """The target of a trace.  name: from its header, so not to be trusted.  given: `--target`, or ""."""
    if given:
        return load_target(given, configuration)
    known = known_targets(configuration)
    if name in known:
        return load_target(name, configuration)
    path = name if ":" in name else "FILE.py"
    for file in (f"{name}{end}" for end in (".py", ".toml", *COMPOSE)):
        if re.fullmatch(r"[\w-]+", name) and Path(file).is_file():
            path = file
    error = TargetRequiredError(
        f"trace was recorded with target {name!r}; pass --target {path} to load it",
        remedy=f"or give its path under [tool.demi.targets.{name}] in pyproject.toml",
    )
    error.suggested_path = path
    raise error


def _nearest(word: str, known: Mapping[str, str]) -> str:
    return nearest(word, known) if known else "no target is installed"


def load_code(code: str, folder: Path, spec: str, name: str) -> LoadedTarget:
    """The target that `code` names.  name: what a command calls it."""
    if code.lower().endswith(".toml"):
        from demi.servers.toml_targets import read_target

        path = folder / code
        return LoadedTarget(read_target(path).target, name, code, str(path))
    if code.lower().endswith(COMPOSE):
        from demi.webapp.multiprocess.compose import read_compose, read_stack

        path = folder / code
        stack = read_stack(path)
        if stack is not None:
            return LoadedTarget(stack[0], name, code, str(path), stack[1])
        made, left_out = read_compose(path)
        return LoadedTarget(made.target, name, code, str(path), left_out)
    place, _, attribute = code.rpartition(":") if ":" in code else (code, "", ATTRIBUTE)
    known = place in sys.modules
    asked = attribute if ":" in code else _usual_application(folder / place)
    made_of = _application(place, asked, folder, spec) if asked else None
    if made_of is not None:
        return LoadedTarget(made_of, name, f"{place}:{asked}")
    if place.endswith(".py"):
        module = _import_file(folder / place, spec)
    else:
        _reach(folder)
        with _named(spec):
            module = importlib.import_module(place)
    found: object = module
    for part in attribute.split("."):
        found = getattr(found, part, None)
    target = as_target(found)
    if target is not None:
        return LoadedTarget(target, name, code, module.__file__ or "")
    named = _targets_in(module)
    if found is None and ":" not in code and len({id(one) for one in named.values()}) == 1:
        only = next(iter(named))
        return LoadedTarget(named[only], name, f"{place}:{only}", module.__file__ or "")
    if not known:  # corrected, it is read anew
        sys.modules.pop(place, None)
    raise _no_target(
        module, place, attribute if ":" in code or found is not None else "", found, named, spec
    )


def _usual_application(file: Path) -> str:
    """The name under which a file has its web application, as frameworks teach it; "" for none."""
    try:
        names = {
            one.id
            for line in ast.parse(file.read_bytes()).body
            if isinstance(line, ast.Assign)
            for one in line.targets
            if isinstance(one, ast.Name)
        }
    except (OSError, SyntaxError, ValueError):  # its import says what is wrong
        return ""
    return next((name for name in ("app", "application", "api") if name in names), "")


_USES_DEMI = re.compile(rb"^\s*(import|from)\s+demi\b", re.M)


def _application(place: str, attribute: str, folder: Path, spec: str) -> Target | None:
    """The target of a web application; None for what is none.

    Only a module that knows of demi is imported as it is: what another one does, it does on a host.
    """
    inside = (
        place.removesuffix(".py").replace(".", "/") if not place.endswith(".py") else place[:-3]
    )
    files = (folder / f"{inside}.py", folder / inside / "__init__.py")
    file = next((one for one in files if one.is_file()), None)
    if file is None or _USES_DEMI.search(file.read_bytes()):
        return None
    from demi.webapp.inprocess.discovery import inspect_app
    from demi.webapp.inprocess.target import target_of
    from demi.webapp.multiprocess.command import own_python, served_application

    if place.endswith(".py"):
        folder, place = file.parent, file.stem
    if (
        str(folder.resolve()) not in sys.path[:1]
    ):  # as for servers: packages have names like `app`, too
        sys.path.insert(0, str(folder.resolve()))
    whole = f"{place}:{attribute}"
    with _named(spec):
        try:
            look = inspect_app(whole)
        except Exception as error:  # perhaps for want of its database
            if isinstance(error, ModuleNotFoundError) and not own_python(folder):
                raise  # a process would lack the package, too
            served = served_application(whole, folder, fails=True)
            if served is None:
                raise
            return served
        served = served_application(whole, folder) if look is not None and look.servers else None
        return served or (None if look is None else target_of(look))


def _no_target(
    module: ModuleType,
    place: str,
    asked: str,
    found: object,
    named: Mapping[str, Target],
    spec: str,
) -> TargetError:
    """What a file has in the place of one target.  asked: the name that was given, "" for none."""
    if asked:
        what = (
            f"{asked} in {place} is {_kind(found)}"
            if found is not None
            else f"{place} has no {asked}"
        )
        return TargetError(what, where=spec, remedy=nearest(asked, named) if named else MAKES)
    if named:
        remedy = f"name one, as in {place}:{next(iter(named))}; known: {', '.join(named)}"
        return TargetError(f"there are several targets in {place}", where=spec, remedy=remedy)
    for name, value in vars(module).items():
        if isinstance(value, list | tuple | dict) and value:
            inside = value.values() if isinstance(value, dict) else value
            if all(as_target(one) is not None for one in inside):
                remedy = f"give each a name of its own, as in one = {name}[...], and name that"
                return TargetError(
                    f"{name} in {place} holds several targets", where=spec, remedy=remedy
                )
    return TargetError(f"there is no target in {place}", where=spec, remedy=MAKES)


MAKES = (
    "demi.actors(...), services, programs or processes make one: keep it under a name of the module"
)


def _kind(found: object) -> str:
    """What something is that should be a target."""
    if isinstance(found, FunctionType):
        return "a function: name what it returns"
    return f"no target but {type(found).__name__} {found!r}"[:100]


def _targets_in(module: ModuleType) -> dict[str, Target]:
    """The targets and builders of targets in a module, by name."""
    made = {name: as_target(value) for name, value in vars(module).items()}
    return {name: target for name, target in made.items() if target is not None}


def _import_file(path: Path, spec: str) -> ModuleType:
    if not path.is_file():
        beside = [file.name for file in path.parent.glob("*.py")]
        remedy = nearest(path.name, beside) if beside else "demi init writes a target to begin with"
        named = "" if spec.partition(":")[0].endswith(".py") else f"[tool.demi.targets.{spec}]"
        what = f"unknown target: no file {os.path.relpath(path)}"
        raise UnknownTargetError(what, where=named, remedy=remedy)
    name = "demi_target_" + "".join(c if c.isalnum() else "_" for c in path.stem)
    hold_connectors()  # the file may import a client that is compiled
    made = importlib.util.spec_from_file_location(name, path)
    assert made is not None and made.loader is not None  # a .py file always has a loader
    module = importlib.util.module_from_spec(made)
    sys.modules[name] = module  # messages of its classes are serialized by module name
    _reach(path.parent)
    with _named(spec):
        made.loader.exec_module(module)
    return module


@contextmanager
def _named(spec: str) -> Iterator[None]:
    """What the code of a target raises, with the place; and that it has an end."""
    try:
        with ImportLimit("the import of the target"):
            yield
    except (Exception, SystemExit) as error:
        if isinstance(error, DemiError) and error.where:
            raise
        raise _broken(error, spec) from error


def _reach(folder: Path) -> None:
    """Make modules of a folder importable, behind all that already is."""
    if str(folder.resolve()) not in sys.path:
        sys.path.append(str(folder.resolve()))


def _variable(error: BaseException) -> str:
    """The variable of the environment that a program looked for in vain; "" where that is not the cause."""
    for frame in reversed(traceback.extract_tb(error.__traceback__)):
        asked = re.findall(r"(?:getenv|environ)\W+(?:get\W+)?[\"'](\w+)", frame.line or "")
        missing = [name for name in asked if name not in os.environ]
        if missing and is_users(frame.filename):
            return str(missing[0])
    named = re.search(r"(\w+)'?(?: is missing| not found\.|\n\s+Field required)", str(error))
    return named[1] if named else ""


def _broken(error: BaseException, spec: str) -> TargetError:
    frames = [
        f"{os.path.basename(frame.filename)}:{frame.lineno}"
        for frame in traceback.extract_tb(error.__traceback__)
        if is_users(frame.filename)
    ]
    place = f", {frames[-1]}" if frames else ""
    if isinstance(error, SyntaxError):
        place = f", {os.path.basename(error.filename or '')}:{error.lineno}"
    remedy = meant_keyword(error) or "correct the target's code"
    if isinstance(error, ModuleNotFoundError):
        remedy = MISSING
        if missing := missing_packages(spec):
            remedy = f"pip install {' '.join(missing)}"
        elif (error.name or "").startswith("demi."):
            remedy = "import from demi itself: import demi"
    elif variable := _variable(error):
        remedy = f"it may need the variable {variable}: {variable}=... demi fuzz {spec}"
    text = f"cannot import the target: {type(error).__name__}: {error}"
    return TargetImportError(text[:300], where=f"{spec}{place}", remedy=remedy)


def target_names(incomplete: str) -> list[str]:
    """Names of targets that begin so, for the shell's completion."""
    from demi.engine.loader import known_targets
    from demi.engine.settings import read_configuration

    try:
        known = known_targets(read_configuration(Path.cwd()))
    except DemiError:  # a faulty file is no reason to talk in the middle of a command line
        return []
    return [name for name in known if name.startswith(incomplete)]
