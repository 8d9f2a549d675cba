"""Run the garbage collector in a thread that holds a lock, as CPython can at any allocation.

A finalizer that takes the same lock then deadlocks its thread. Ordinary runs cannot show that, since
they finalize garbage between two steps, in a thread of its own.
"""

from __future__ import annotations

import sys
import weakref
from collections.abc import Iterator
from contextlib import contextmanager
from random import Random
from types import FrameType

from demi.interpose.python.call_sites import call_site
from demi.interpose.python.sandbox import collecting
from demi.interpose.threads.host import CURRENT, ThreadHost
from demi.interpose.threads.kernel import kernel
from demi.interpose.threads.program import Program
from demi.interpose.threads.program_state import Finalizers

RUN_INTERVAL = 3
"""One in so many runs collects garbage inside locks, if the program has finalizers."""
MAX_COLLECTIONS = 64
"""The most collections in one run of a node, since each takes longer than most steps."""


def collects_in_locks(program: Program, seed: int) -> bool:
    """Return whether the run with this seed may collect garbage inside the locks of a program."""
    # A recipe cannot choose this: no event records it, so a stored trace has only its seed to tell.
    return program.tentative_switches and seed % RUN_INTERVAL == 0


class LockedCollector:
    """Decides, from the seed of one run, inside which locks a node collects garbage.

    Attributes:
        has_finalized: Whether a finalizer has run inside a lock.
    """

    def __init__(self, host: ThreadHost, seed: int) -> None:
        self.has_finalized = False
        self._host = host
        self._random = Random(seed)
        self._probability = 0.5 ** self._random.randrange(4)
        self._collections_left = MAX_COLLECTIONS
        self._finalize = host.modules.modules.get("weakref", weakref).finalize
        self._callbacks_before = _callbacks_made(self._finalize)

    def __call__(self) -> None:
        """Perhaps collect garbage and finalize it in the running thread, which holds a lock."""
        modules = self._host.modules
        if collecting or CURRENT.dying or modules.is_loading or self._collections_left <= 0:
            return
        if self._random.random() >= self._probability or _is_in_simple_queue(sys._getframe(1)):
            return
        if (
            not modules.finalizers.exist
            and _callbacks_made(self._finalize) == self._callbacks_before
        ):
            return
        self._collections_left -= 1
        with _deferring_callbacks(self._finalize, modules.finalizers):
            has_garbage = modules.finalizers.collect()
        if has_garbage:
            self.has_finalized = True
            kernel().spun.append(f"the garbage collector runs finalizers in {call_site()}")
            modules.finalizers.run()


def _callbacks_made(finalize: type) -> str:
    """Return a value that changes whenever `weakref.finalize` registers a callback."""
    return repr(vars(finalize)["_index_iter"])


@contextmanager
def _deferring_callbacks(finalize: type, finalizers: Finalizers) -> Iterator[None]:
    """Queue the callbacks of `weakref.finalize` like `__del__` methods, so that they can wait."""
    call = vars(finalize)["__call__"]
    type.__setattr__(finalize, "__call__", lambda self, _=None: finalizers.add(call, self))
    try:
        yield
    finally:
        type.__setattr__(finalize, "__call__", call)


def _is_in_simple_queue(frame: FrameType | None) -> bool:
    """Return whether a lock belongs to `queue.SimpleQueue`, whose real version is reentrant."""
    while frame is not None and not frame.f_code.co_qualname.startswith("_PySimpleQueue."):
        frame = frame.f_back
    return frame is not None
