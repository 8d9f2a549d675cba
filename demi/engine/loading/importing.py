"""Import the code of a target, and explain why an import has failed."""

from __future__ import annotations

import os
import re
import sys
import traceback
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

from demi.core.errors import (
    MISSING,
    DemiError,
    EnvironmentFailure,
    TargetError,
    TargetImportError,
    is_user_file,
    suggest_keyword,
)
from demi.core.project_environment import advise_on_missing_package, use_project_packages
from demi.core.text_files import SAVE_AS_UTF_8
from demi.interpose.python.process_setup import ImportLimit

if TYPE_CHECKING:
    from importlib.metadata import EntryPoint

ENTRY_POINT_GROUP = "demi.targets"
_WRONG_ENCODING = re.compile(
    r"Non-UTF-8 code|source code.* null bytes|\(unicode error\) 'utf-8' codec"
)
"""What Python's compiler says of a file in UTF-16, and of one in an encoding that it does not declare."""


def installed_targets() -> Mapping[str, EntryPoint]:
    """Return the entry points of the targets that installed packages offer, by name."""
    return list_targets_on_path(tuple(sys.path))


@cache
def list_targets_on_path(path: tuple[str, ...]) -> Mapping[str, EntryPoint]:
    """Return the targets installed on a module search path, which serves as the cache key."""
    from importlib.metadata import entry_points  # slow to import; many commands need no target

    return {point.name: point for point in entry_points(group=ENTRY_POINT_GROUP)}


def missing_packages(name: str) -> list[str]:
    """Return the distributions that an installed target needs but that are not installed.

    A target's entry point names an extra of its package, and the extra lists the requirements, so
    the target itself is not imported.
    """
    from importlib.metadata import PackageNotFoundError, version

    point = installed_targets().get(name)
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


@contextmanager
def guarded_import(spec: str) -> Iterator[None]:
    """Limit the time of an import, and turn its exceptions into a TargetError with a location.

    Args:
        spec: The target's name as the user wrote it.
    """
    use_project_packages(Path.cwd())
    try:
        with ImportLimit("the import of the target"):
            yield
    except (Exception, SystemExit) as error:
        if isinstance(error, EnvironmentFailure) or (isinstance(error, DemiError) and error.where):
            raise
        raise explain_import_error(error, spec) from error


def explain_import_error(error: BaseException, spec: str) -> TargetError:
    """Describe an exception from a target's import, with the user's line and a likely remedy."""
    frames = [
        f"{os.path.basename(frame.filename)}:{frame.lineno}"
        for frame in traceback.extract_tb(error.__traceback__)
        if is_user_file(frame.filename)
    ]
    location = f", {frames[-1]}" if frames else ""
    if isinstance(error, SyntaxError) and error.filename:
        location = f", {os.path.basename(error.filename or '')}:{error.lineno}"
    remedy = suggest_keyword(error) or "correct the target's code"
    if isinstance(error, ModuleNotFoundError):
        remedy = MISSING
        if missing := missing_packages(spec):
            remedy = f"pip install {' '.join(missing)}"
        elif (error.name or "").startswith("demi."):
            remedy = "import from demi itself: import demi"
        else:
            remedy = advise_on_missing_package(Path.cwd()) or MISSING
    elif isinstance(error, SyntaxError | ValueError) and _WRONG_ENCODING.search(str(error)):
        remedy = f"the encoding of a source file is not UTF-8; {SAVE_AS_UTF_8}"
    elif variable := _find_missing_variable(error):
        remedy = f"it may need the variable {variable}: {variable}=... demi fuzz {spec}"
    text = f"cannot import the target: {type(error).__name__}: {error}"
    return TargetImportError(text[:300], where=f"{spec}{location}", remedy=remedy)


def _find_missing_variable(error: BaseException) -> str:
    """Return the unset environment variable that probably caused an error, or "" if there is none."""
    for frame in reversed(traceback.extract_tb(error.__traceback__)):
        read = re.findall(r"(?:getenv|environ)\W+(?:get\W+)?[\"'](\w+)", frame.line or "")
        missing = [name for name in read if name not in os.environ]
        if missing and is_user_file(frame.filename):
            return str(missing[0])
    from demi.webapp.exceptions import find_variable_in  # only this error needs the package

    return find_variable_in(f"{type(error).__name__}: {error}")
