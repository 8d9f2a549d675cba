"""Let threads race while they import modules.

A module is normally executed once for all runs, with preemption suspended. The packages in
`Program.racing_imports` are different: what a run imports of them is forgotten afterwards, and a thread
can be preempted before each import statement and module. The interpreter's lock of a module belongs to
the operating system's thread, so it is replaced with one that knows the simulated threads.
"""

from __future__ import annotations

import importlib
from collections.abc import Mapping
from typing import Any

from demi.interpose.python.patching import PatchTable
from demi.interpose.threads.host import CURRENT
from demi.interpose.threads.places import import_place, module_place
from demi.interpose.threads.stdlib.hidden_locks import HiddenLock

_bootstrap: Any = vars(importlib)["_bootstrap"]
_real_get_module_lock = _bootstrap._get_module_lock


def package_of(name: object, importer: object, level: object) -> str:
    """Return the top-level package that an import statement names, given its module's globals."""
    if level and isinstance(importer, Mapping):
        name = importer.get("__package__") or ""
    return str(name).partition(".")[0]


def is_racing_import(package: str) -> bool:
    """Return whether the running thread's import from a package is left to race, after offering a
    preemption if so. An ordinary run records which threads import from the package.
    """
    task = CURRENT.task
    if task is None or task.host.modules.is_loading:
        return False
    host = task.host
    if host.recorder is not None:
        host.recorder.importers[package].add(task.ident)
    if package not in host.racing_imports:
        return False
    if CURRENT.watching is not None:
        host.reach(import_place())
    return True


class _ModuleLock(HiddenLock):
    """Replaces `importlib._bootstrap._ModuleLock` for the threads of one node in one run."""

    __slots__ = ("_name",)

    def __init__(self, name: str) -> None:
        super().__init__()
        self._name = name

    def acquire(self) -> bool:
        """Wait for the lock, or raise as CPython does if threads wait for each other's modules."""
        owner = self.owner
        seen = []
        while owner is not None and owner not in seen and isinstance(owner.lock, _ModuleLock):
            seen.append(owner)
            owner = owner.lock.owner
            if owner is CURRENT.task:
                raise _bootstrap._DeadlockError(f"deadlock detected by _ModuleLock({self._name!r})")
        self.__enter__()
        host = CURRENT.watching
        if host is not None and self._name.partition(".")[0] in host.racing_imports:
            # The interpreter now searches the disk, and the module is not yet in `sys.modules`.
            host.reach(module_place(self._name))
        return True

    def release(self) -> None:
        """Release the lock."""
        self.__exit__()


def _get_module_lock(name: str) -> object:
    """Return the lock that is held while a module is being imported."""
    if CURRENT.task is None:
        return _real_get_module_lock(name)
    locks = CURRENT.task.host.module_locks
    return locks.get(name) or locks.setdefault(name, _ModuleLock(name))


MODULE_LOCKS = PatchTable([(_bootstrap, "_get_module_lock", _get_module_lock)])
