"""Keep a scenario from changing real files. Unlike an action, it runs inside demi, on the real machine.

The files that it writes and the folders that it makes are private copies, which end with its run. Any other
change is refused, since it is most likely meant for a server's disk.
"""

from __future__ import annotations

import atexit
import builtins
import io
import os
from collections.abc import Callable, Generator, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from types import ModuleType
from typing import Any

from demi.confinement.policy import is_inside
from demi.confinement.scratch import ScratchFolder
from demi.confinement.shadow import Shadow
from demi.interpose.notices import add_notice
from demi.interpose.python.sandbox import EscapeGuard, allowed, guarded, reading, unguarded
from demi.linux.traits import Access

_REMEDY = (
    "a scenario runs on the real machine; to work on a server's disk, declare an action in admin= and"
    " yield run.action(NAME), or yield demi.empty_disk(SERVER)"
)
_WRITE_FLAGS = os.O_WRONLY | os.O_RDWR | os.O_CREAT | os.O_TRUNC


class _ScenarioGuard(EscapeGuard):
    def refuse(self, kind: str, what: str, remedy: str = "") -> str:
        # A thread could outlast the guard.
        return (
            super().refuse(kind, what, _REMEDY) if kind in ("file", "subprocess", "thread") else ""
        )


class _PrivateFiles:
    """The copies of one scenario's run. Their folder is made at the first write."""

    def __init__(self, world: object) -> None:
        self._world = world
        self._folder: ScratchFolder | None = None
        self._shadow: Shadow | None = None
        self._is_copying = False

    def may_open(self, path: str, mode: str) -> bool:
        if self._folder is not None and is_inside(os.path.realpath(path), str(self._folder.path)):
            return True
        return reading(path, mode)

    def locate(self, path: Any, access: Access) -> Any:
        """Return the path with which a call is to be made."""
        if self._is_copying or isinstance(path, int) or "file" in allowed():
            return path
        if self._shadow is None and access is Access.READ:
            return path
        self._is_copying, name = True, os.fsdecode(path)
        try:
            with unguarded():
                absolute = os.path.join(os.getcwd(), name)
                copy = self._open_shadow().redirect(absolute, access, follow=True, pid=os.getpid())
        finally:
            self._is_copying = False
        if copy and access is Access.CHANGE:
            add_notice(
                self._world,
                f"a scenario wrote to a private copy of {name}, which no server sees and which ends"
                " with its run; --allow-escape file keeps the file",
            )
        return copy or path

    def _open_shadow(self) -> Shadow:
        if self._shadow is None:
            self._folder = ScratchFolder("demi-scenario-")
            (run := self._folder.path / "run").mkdir()
            self._shadow = Shadow(str(run / "copies"), str(run))
        return self._shadow

    def close(self) -> None:
        if self._folder is not None:
            self._folder.close()


def _list_patches(
    guard: EscapeGuard, files: _PrivateFiles
) -> Iterator[tuple[ModuleType, str, Callable[..., object]]]:
    """Yield the functions to replace. Each replacement gets the original as its first argument."""
    Function = Callable[..., object]

    def open_file(
        original: Function, file: Any, mode: str = "r", *rest: Any, **named: Any
    ) -> object:
        access = Access.CHANGE if {*mode} & {*"wax+"} else Access.READ
        return original(files.locate(file, access), mode, *rest, **named)

    def use_path(access: Access, original: Function, path: Any, *rest: Any, **named: Any) -> object:
        is_plain = named.get("dir_fd") is None and named.get("follow_symlinks", True)
        return original(files.locate(path, access) if is_plain else path, *rest, **named)

    def open_descriptor(
        original: Function, path: Any, flags: int, *rest: Any, **named: Any
    ) -> object:
        access = Access.CHANGE if flags & _WRITE_FLAGS else Access.READ
        return use_path(access, original, path, flags, *rest, **named)

    def make_special_file(original: Function, *arguments: object, **named: object) -> object:
        guard.refuse("file", f"os.{original.__name__}")  # Python has no audit event for it.
        return original(*arguments, **named)

    yield builtins, "open", open_file
    yield io, "open", open_file
    yield os, "open", open_descriptor
    yield os, "mkdir", partial(use_path, Access.CREATE)
    yield os, "stat", partial(use_path, Access.READ)
    yield os, "mkfifo", make_special_file
    yield os, "mknod", make_special_file


@contextmanager
def _guarding(files: _PrivateFiles) -> Iterator[EscapeGuard]:
    guard = _ScenarioGuard(files.may_open)
    patches = [
        (module, name, vars(module)[name], replacement)
        for module, name, replacement in _list_patches(guard, files)
    ]
    try:
        with guarded(guard):
            for module, name, original, replacement in patches:
                setattr(module, name, partial(replacement, original))
            yield guard
    finally:
        for module, name, original, _ in patches:
            setattr(module, name, original)


_begun: dict[Generator[object], _PrivateFiles] = {}
"""The garbage collector would run the `finally` of an abandoned scenario without a guard."""


def advance_guarded(steps: Generator[object], world: object) -> object:
    """Return the next step. Raise EscapeError if it reaches outside, even if the scenario catches that."""
    if steps not in _begun:
        _close_abandoned()
        _begun[steps] = _PrivateFiles(world)
    with _guarding(_begun[steps]) as guard:
        try:
            return next(steps)
        finally:
            if guard.seen:
                raise guard.seen[0]


@atexit.register
def _close_abandoned() -> None:
    while _begun:
        steps, files = _begun.popitem()
        with _guarding(files), suppress(Exception):
            steps.close()
        files.close()
