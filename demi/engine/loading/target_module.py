"""Import the module that a target's name refers to, and select the target in it."""

from __future__ import annotations

import importlib
import importlib.util
import os
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from inspect import getattr_static
from pathlib import Path
from types import FunctionType, ModuleType

from demi.core.errors import TargetError, UnknownTargetError, nearest
from demi.core.opened_files import watching_import
from demi.core.target import Target, as_target
from demi.engine.loading.importing import guarded_import
from demi.engine.loading.module_source import ModuleSource, find_module_file
from demi.interpose.python.sandbox import hold_connectors

ATTRIBUTE = "TARGET"  # what `file.py` means without an attribute


@dataclass(frozen=True, slots=True)
class TargetModule:
    """A module that the user has named as a target."""

    location: str
    """A dotted name, or the path of a Python file relative to `folder`."""
    attribute: str
    """The name of the target in it, or "" if the user gave none."""
    folder: Path
    spec: str
    """What the user wrote, for error messages."""

    @property
    def _is_file(self) -> bool:
        return self.location.endswith(".py")

    @property
    def key(self) -> str:
        """The module's key in `sys.modules`. A file gets a name of its own."""
        if not self._is_file:
            return self.location
        return "demi_target_" + "".join(c if c.isalnum() else "_" for c in Path(self.location).stem)

    @property
    def is_imported(self) -> bool:
        """Whether importing it would run no code, because this process has already done so."""
        return not self._is_file and self.location in sys.modules

    def read_source(self) -> ModuleSource:
        """Parse the module. Raise UnknownTargetError if it is a file that does not exist."""
        if not self._is_file:
            return ModuleSource(find_module_file(self.location, self.folder))
        path = self.folder / self.location
        if path.is_file():
            return ModuleSource(path)
        beside = [file.name for file in path.parent.glob("*.py")]
        remedy = (
            nearest(path.name, beside) if beside else "run demi init to generate a first target"
        )
        is_named_directly = self.spec.partition(":")[0].endswith(".py")
        raise UnknownTargetError(
            f"unknown target: no file {os.path.relpath(path)}",
            where="" if is_named_directly else f"[tool.demi.targets.{self.spec}]",
            remedy=remedy,
        )

    def load(self) -> tuple[Target, str, str]:
        """Import the module into this process, and return its target, its source and its file."""
        was_imported = self.is_imported
        if self._is_file:
            hold_connectors()  # the file may import a client that is compiled
        with guarded_import(self.spec), watching_import():
            module = self.import_module()
        try:
            target, source = self.select_target(module)
        except TargetError:
            if not was_imported:  # so that the module is read again once the user has fixed it
                sys.modules.pop(self.location, None)
            raise
        return target, source, module.__file__ or ""

    def import_module(self) -> ModuleType:
        """Import the module, and make its neighbours importable."""
        if not self._is_file:
            _add_to_path(self.folder)
            return importlib.import_module(self.location)
        path = self.folder / self.location
        made = importlib.util.spec_from_file_location(self.key, path)
        assert made is not None and made.loader is not None  # a .py file always has a loader
        module = importlib.util.module_from_spec(made)
        sys.modules[self.key] = module  # messages of its classes are serialized by module name
        _add_to_path(path.parent)
        made.loader.exec_module(module)
        return module

    def select_target(self, module: ModuleType) -> tuple[Target, str]:
        """Return the target that the user means, and a name that leads to it. Raise TargetError."""
        attribute = self.attribute or ATTRIBUTE
        found: object = module
        for part in attribute.split("."):
            found = getattr(found, part, None)
        if (defined := as_target(found)) is not None:
            is_complete = self._is_file and not self.attribute
            return defined, self.location if is_complete else f"{self.location}:{attribute}"
        named = _targets_in(module)
        if found is None and not self.attribute and len(set(map(id, named.values()))) == 1:
            only = next(iter(named))
            return named[only], f"{self.location}:{only}"
        asked = attribute if self.attribute or found is not None else ""
        raise _missing_target_error(module, self.location, asked, found, named, self.spec)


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
        if issubclass(type(value), list | tuple | dict) and value:
            inside = value.values() if isinstance(value, dict) else value
            if all(map(_is_target, inside)):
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


def _is_target(value: object) -> bool:
    # Flask's `g` and other proxies raise an exception for any attribute that is looked up normally.
    return issubclass(type(value), Target) or bool(getattr_static(value, "__demi_target__", None))


def _targets_in(module: ModuleType) -> dict[str, Target]:
    """Return the targets that a module defines or has builders for, by name."""
    made = {name: as_target(value) for name, value in vars(module).items() if _is_target(value)}
    return {name: target for name, target in made.items() if target is not None}


def _add_to_path(folder: Path) -> None:
    """Append a directory to the module search path."""
    if str(folder.resolve()) not in sys.path:
        sys.path.append(str(folder.resolve()))
