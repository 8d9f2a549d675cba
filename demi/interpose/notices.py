"""Collect warnings about behaviour that demi cannot control, such as threads of compiled code."""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from typing import Protocol, runtime_checkable

NOTICES_MAX = 20  # of one world: more would not be read

LOOKS_ALL = (
    200  # for threads of compiled code, behind each input; a look takes a fifth of a short run
)

LOOKS_SOME = 20  # one in so many from then on


_COMPUTES = {
    "_cffi_backend",
    "cryptography",
    "greenlet",
    "msgspec",
    "numpy",
    "psutil",
    "pydantic_core",
    "scipy",
}

"""Compiled packages that demi itself uses or that never communicate."""


_stat = os.stat  # the real one


def native_threads() -> int:
    """Return the number of threads in this process that compiled code started; 0 outside Linux."""
    try:
        return _stat("/proc/self/task").st_nlink - 2 - len(sys._current_frames())
    except OSError:  # no Linux
        return 0


def compiled_packages() -> list[str]:
    """Return the sorted names of the imported third-party packages that have compiled modules."""
    found = {
        name.partition(".")[0]
        for name, module in tuple(sys.modules.items())
        if "site-packages" in (file := str(getattr(module, "__file__", ""))) and ".so" in file
    }
    return sorted(found - _COMPUTES)


class Notices:
    """A list of distinct warnings, in the order they occurred.

    It also warns about threads that compiled code starts, because demi cannot see what they do.
    """

    def __init__(self) -> None:
        self._texts: dict[str, None] = {}
        self._taken = self._modules = 0
        self._listed: dict[str, dict[str, bool]] = {}  # heading -> item -> whether it was taken
        self._looks: dict[str, int] = {}
        self._others = False  # are compiled packages imported that might start threads?
        self._native = native_threads()

    def add(self, *texts: str) -> None:
        """Add warnings, skipping duplicates and anything beyond NOTICES_MAX."""
        for text in texts:
            if len(self._texts) < NOTICES_MAX:
                self._texts[text] = None

    def add_item(self, heading: str, item: str) -> None:
        """Add a minor point. All that are new under one heading are taken as a single text."""
        self._listed.setdefault(heading, {}).setdefault(item, False)

    def check_native_threads(self, start: str = "") -> None:
        """Check during a run whether compiled code has started threads, which may end before the run does.

        `start` names a node that has just started, and is empty after an input. To save time, the check
        is made less often as it is repeated.
        """
        imported = len(sys.modules)
        if imported > self._modules:
            self._modules, self._others = imported, len(compiled_packages()) > 0
            self._looks.clear()
        if self._others:
            self._looks[start] = n = self._looks.get(start, 0) + 1
            if n.bit_count() == 1 if start else n <= LOOKS_ALL or not n % LOOKS_SOME:
                self._compare()

    def _compare(self) -> None:
        """Add a warning if the number of threads started by compiled code has grown."""
        native = native_threads()
        if native > self._native and (packages := compiled_packages()):
            self.add(
                f"compiled code ({','.join(packages[:3])}) has started its own threads; demi "
                "does not control what they do, such as connecting to a real server"
            )
        self._native = native

    def take(self) -> tuple[str, ...]:
        """Return the warnings added since the last call."""
        self._compare()
        for heading, items in self._listed.items():
            if not all(items.values()):
                self.add(f"{heading}: {', '.join(item for item in items if not items[item])}")
                items.update(dict.fromkeys(items, True))
        if self._taken == len(self._texts):
            return ()
        new = tuple(self._texts)[self._taken :]
        self._taken = len(self._texts)
        return new


def add_notice(world: object, text: str) -> None:
    """Tell the user something once, together with a world's own notices."""
    found = getattr(world, "notices", None)
    if isinstance(found, Notices):
        found.add(text)


@runtime_checkable
class HasExposure(Protocol):
    """A world whose programs are not isolated from the real machine."""

    def describe_exposure(self) -> str: ...


def list_exposure(world: object) -> list[str]:
    """Return what the user must be told before any program of a world starts."""
    return [world.describe_exposure()] if isinstance(world, HasExposure) else []


def take_notices(world: object) -> Sequence[str]:
    """Return a world's new warnings since the last call; empty if it collects none."""
    found = getattr(world, "notices", None)
    return found.take() if isinstance(found, Notices) else ()
