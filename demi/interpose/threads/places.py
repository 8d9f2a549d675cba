"""Name the places at which a thread of a Python program can be preempted.

A place is a statement of a module in `Program.switches`, or a line that acquires or releases a lock.
Its name is the function and the distance from that function's first line, as in `shop.Cart.add+3`,
so that a stored trace survives edits elsewhere in the file.
"""

from __future__ import annotations

import os
import queue
import sys
import threading
from collections.abc import Collection, Hashable
from types import FrameType
from typing import NamedTuple

from demi.core.world import Access
from demi.interpose.python.shared_names import FILES

ACQUIRE = "acquire"
RELEASE = "release"
STATEMENT_HOOK = "__demi_statement__"
"""The global name by which an instrumented module announces each statement."""

_RUNTIMES = os.path.dirname(os.path.dirname(__file__)) + os.sep
_PRIMITIVES = {threading.__file__, queue.__file__}
_LOGGING = os.path.join(os.path.dirname(threading.__file__), "logging", "")
_HANDSHAKES = {"Condition.wait", "Condition.notify"}
_MODULES = Access("<modules>", writes=True)
_PHRASES = {ACQUIRE: "it takes a lock", RELEASE: "it continues from releasing a lock"}


class Place(NamedTuple):
    """A point in the code at which a thread can be preempted."""

    name: str
    description: str
    """Completes the log line "a thread waits before ..."."""
    reads: Collection[Hashable]
    writes: Collection[Hashable]
    needs_free_threading: bool = False
    """The place lies inside an augmented assignment, which the GIL makes atomic."""
    accesses: Collection[Access] = ()


_THREAD_START = Place("thread start", "it starts or ends", (), ())


def lock_place(lock: object, operation: str) -> Place | None:
    """Return the place of the program's line that is acquiring or has just released a lock.

    Returns None for the internal locks by which a condition variable wakes its waiters: preempting
    a thread there is the same as letting it wait.
    """
    frame: FrameType = sys._getframe(1)
    wakes_up = False
    while frame.f_back is not None and frame.f_code.co_filename.startswith(_RUNTIMES):
        wakes_up |= frame.f_code.co_name == "_acquire_restore"
        frame = frame.f_back
    if frame.f_code.co_qualname in _HANDSHAKES and not wakes_up:
        return None
    called = ""  # The function of the standard library that the program has called.
    while frame.f_back is not None and _is_library(frame.f_code.co_filename):
        called = frame.f_code.co_qualname
        frame = frame.f_back
    if STATEMENT_HOOK in frame.f_globals and not wakes_up:
        return None  # The statements before and after it are places already.
    code = frame.f_code
    line = frame.f_lineno
    if code.co_filename.startswith(_RUNTIMES):
        # No frame of the program is on the stack: `threading` starts or ends the thread.
        return _THREAD_START if operation == RELEASE else None
    function = f"{frame.f_globals.get('__name__', '')}.{code.co_qualname}"
    name = f"{place_name(function, line - code.co_firstlineno)} {'wake' if wakes_up else operation}"
    description = f"{_PHRASES[operation]} at {os.path.basename(code.co_filename)}:{line}"
    return Place(name, description, (), () if called.startswith("Thread.") else (lock,))


def sql_place(keyword: str) -> Place:
    """Return the place of the program's line that is about to execute a statement of SQLite."""
    return _calling_place(keyword, f"it executes {keyword}", Access(FILES, keyword != "SELECT"))


def import_place() -> Place:
    """Return the place of the program's line that is about to import a module."""
    return _calling_place("import", "it imports a module", _MODULES)


def module_place(name: str) -> Place:
    """Return the place at which a thread has locked a module, and is about to load it."""
    return Place(f"import {name}", f"it loads {name}", (), (_MODULES.name,), accesses=(_MODULES,))


def _calling_place(suffix: str, phrase: str, access: Access) -> Place:
    """Return the place of the line that has called into the runtime in order to use something shared."""
    frame: FrameType = sys._getframe(1)
    while frame.f_back is not None and frame.f_code.co_filename.startswith(_RUNTIMES):
        frame = frame.f_back
    code = frame.f_code
    line = frame.f_lineno
    function = f"{frame.f_globals.get('__name__', '')}.{code.co_qualname}"
    return Place(
        f"{place_name(function, line - code.co_firstlineno)} {suffix}",
        f"{phrase} at {os.path.basename(code.co_filename)}:{line}",
        (),
        (access.name,),
        accesses=(access,),
    )


def place_name(function: str, line_offset: int) -> str:
    """Return the name of a line, given the qualified name of its function."""
    return f"{function.replace('<locals>.', '')}+{line_offset}"


def _is_library(path: str) -> bool:
    """Return whether a file only passes on a lock operation that its caller asked for."""
    return path in _PRIMITIVES or path.startswith(_LOGGING)
