"""Run a call of the API in a confined child process, and pass the targets in its result back.

`demi.fuzz("app.main:app")` loads its target in a confined child, and each returned run refers to that
target. A target holds functions, which cannot leave the child. The caller gets a copy whose functions
load the target again when they are called, which happens in the next confined child.
"""

from __future__ import annotations

import contextlib
import functools
import pickle
from collections.abc import Callable, Mapping
from dataclasses import dataclass, fields
from pathlib import Path
from typing import Any

from demi.confinement.scope import REDUCERS, called_in_caller, confinable, is_shared
from demi.core.target import Target
from demi.engine.loading.loader import LoadedTarget, load_target
from demi.engine.loading.settings import read_configuration


def confined_call[**Parameters, Result](
    function: Callable[Parameters, Result],
) -> Callable[Parameters, Result]:
    """Decorate an API function so that it can continue in a confined child process.

    Its `progress` callback still runs in the caller's process.
    """
    scoped = confinable(function)

    @functools.wraps(function)
    def call(*args: Parameters.args, **kwargs: Parameters.kwargs) -> Result:
        """Call the API function, routing its `progress` callback back to the caller's process."""
        progress = kwargs.get("progress")
        if not callable(progress):
            return scoped(*args, **kwargs)
        with called_in_caller(progress) as kwargs["progress"]:
            return scoped(*args, **kwargs)

    return call


@dataclass(frozen=True, slots=True)
class _Origin:
    """The name by which a target was loaded, and the current folder at that time."""

    spec: str
    folder: Path

    def load(self) -> Target:
        """Load the target again from the folder in which it was first loaded."""
        with contextlib.chdir(self.folder):
            loaded = load_target(self.spec, read_configuration(self.folder))
        remember_origin(loaded, self.folder)
        return loaded.target


_origins: dict[str, _Origin] = {}
_reloaded: dict[_Origin, Target] = {}


def remember_origin(loaded: LoadedTarget, folder: Path | None = None) -> None:
    """Note how a target was named, so that another process can load it again."""
    _origins[loaded.target.name] = _Origin(loaded.spec, folder or Path.cwd())


@dataclass(frozen=True, slots=True)
class _LazyTargetFunction:
    """A picklable proxy for a target's function, which reloads the target when it is called."""

    origin: _Origin
    field: str
    key: str | None = None

    def __call__(self, *args: object, **kwargs: object) -> object:
        """Reload the target if necessary, and call the real function."""
        return self._original()(*args, **kwargs)

    def __getattr__(self, name: str) -> Any:
        """Reload the original function and return its attribute."""
        if name.startswith("__"):
            raise AttributeError(name)
        return getattr(self._original(), name)

    def _original(self) -> Any:
        """Return the real value of the field, loading the target again on first use."""
        if self.origin not in _reloaded:
            _reloaded[self.origin] = self.origin.load()
        value = getattr(_reloaded[self.origin], self.field)
        return value if self.key is None else value[self.key]


def _portable(value: object, stand_in: _LazyTargetFunction) -> object:
    """Return `value` if it is picklable data, and otherwise a proxy that reloads it."""
    try:
        pickle.dumps(value)
    except pickle.PicklingError, AttributeError, TypeError:
        return stand_in
    # A function of the target's own file would be pickled by a name that the caller has not imported.
    return stand_in if callable(value) else value


def _reduce_target(target: Target) -> object:
    """Pickle a target, replacing its functions with stand-ins that reload them on demand."""
    origin = _origins.get(target.name)
    values: list[object] = []
    for field in fields(target):
        value = getattr(target, field.name)
        if origin is None or is_shared(value):
            values.append(value)
        elif isinstance(value, Mapping):
            entries = value.items()
            values.append(
                {k: _portable(v, _LazyTargetFunction(origin, field.name, k)) for k, v in entries}
            )
        else:
            values.append(_portable(value, _LazyTargetFunction(origin, field.name)))
    return Target, tuple(values)


REDUCERS[Target] = _reduce_target
