"""Record where the threads of a node go in an ordinary run, so that a search can aim its preemptions."""

from __future__ import annotations

import sys
import weakref
from collections import Counter, defaultdict
from collections.abc import Callable
from types import FrameType
from typing import Any

from demi.core.world import POLL_PLACE, UNKNOWN_OWNER, PlaceVisit
from demi.interpose.threads.places import Place

MAX_VISITS = 64
"""How many visits of one thread to one place are recorded. Further rounds of a loop show nothing new."""
MAX_WATCHED_CALLS = 200_000
"""After so many calls and returns, the files of further ones are not recorded, since that is slow."""

_ITERATING_FUNCTIONS = {
    "WeakSet.__iter__": "_weakrefset",
    "_deepcopy_dict": "copy",
    **{
        f"Weak{kind}Dictionary.{method}": "weakref"
        for kind in ("Key", "Value")
        for method in ("copy", "items", "keys", "values")
    },
}
"""The functions by which the standard library iterates over a program's container in Python, so that
another thread can change it meanwhile, with their modules."""


class VisitRecorder:
    """Appends the visits of one node's threads to a list.

    Attributes:
        files: The source files whose functions have run while `watch_files` was in force.
        library_modules: The standard modules that have iterated over a container meanwhile.
        importers: The threads that have imported something from each package.
    """

    def __init__(self, node: int, visits: list[PlaceVisit]) -> None:
        self.files: set[str] = set()
        self.library_modules: set[str] = set()
        self.importers = defaultdict[str, set[int]](set)
        self._node = node
        self._visits = visits
        self._counts = Counter[tuple[int, str]]()
        self._locks = defaultdict[int, list[Any]](list)  # that each thread has tried to acquire
        self._numbers: dict[int, tuple[int, Callable[[], object]]] = {}  # by address
        self._last_number = UNKNOWN_OWNER
        self._calls_left = MAX_WATCHED_CALLS
        self._outer_profiler = sys.getprofile()

    def add(self, task: Any, place: Place, owner: object) -> None:
        """Record that a thread is at a place, in a function whose first argument is `owner`."""
        key = task.ident, place.name
        self._counts[key] += 1
        if self._counts[key] > MAX_VISITS:
            return
        visit = PlaceVisit(self._node, place.name, task.ident, place.reads, place.writes)
        host = task.host
        if task.ident == host.main_ident and len(host.tasks) == 1:
            visit = visit._replace(is_alone=True)
        # What the main thread does before it starts another one is ordered before all that one does.
        if place.accesses and host.idents > host.main_ident + 1:
            locks = frozenset(map(self._number_of, self._held_locks(task)))
            visit = visit._replace(
                accesses=place.accesses, owner=self._number_of(owner), locks=locks
            )
        self._visits.append(visit)

    def add_turn(self, thread: int) -> None:
        """Record that the event loop of a thread begins another turn."""
        self._visits.append(PlaceVisit(self._node, POLL_PLACE, thread))

    def add_lock(self, task: Any, lock: object) -> None:
        """Record that a thread is about to acquire a lock."""
        self._held_locks(task).append(lock)

    def _held_locks(self, task: Any) -> list[Any]:
        """Return the list of the locks that a thread holds."""
        locks = self._locks[task.ident]
        locks[:] = [lock for lock in locks if lock.owner is task]
        return locks

    def _number_of(self, value: object) -> int:
        """Return a number for an object which, unlike its address, is the same in every process."""
        if value is None:
            return UNKNOWN_OWNER
        known = self._numbers.get(id(value))
        if known is None or known[1]() is not value:
            self._last_number += 1
            known = self._numbers[id(value)] = self._last_number, _reference_to(value)
        return known[0]

    def watch_files(self) -> None:
        """Begin to record the files of the functions that run."""
        if self._calls_left > 0:
            sys.setprofile(self._note_call)

    def stop_watching_files(self) -> None:
        """Stop recording files."""
        if sys.getprofile() == self._note_call:
            # A profiler that is written in C cannot be installed again from here.
            sys.setprofile(self._outer_profiler if callable(self._outer_profiler) else None)

    def _note_call(self, frame: FrameType, event: str, argument: object) -> None:
        """Record the file of a frame; this is the function for `sys.setprofile`."""
        code = frame.f_code
        self.files.add(code.co_filename)
        if code.co_qualname in _ITERATING_FUNCTIONS:
            self.library_modules.add(_ITERATING_FUNCTIONS[code.co_qualname])
        self._calls_left -= 1
        if self._calls_left <= 0:
            self.stop_watching_files()


def _reference_to(value: object) -> Callable[[], object]:
    """Return a function that returns an object, without keeping it alive if that is possible."""
    try:
        return weakref.ref(value)
    except TypeError:
        return lambda: value
