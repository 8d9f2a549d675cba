"""What was found in a dict, for as long as the dict does not change.

A program holds hundreds of modules with tens of thousands of names, and each world looks through all of them.
Up to Python 3.11, the interpreter gives each dict another number whenever it changes, which no other dict has
had (PEP 509).  With a later one, everything is looked at each time.
"""

from __future__ import annotations

import ctypes
import sys
from collections import defaultdict
from collections.abc import Callable
from typing import Any, TypeVar

T = TypeVar("T")
_COUNTED = sys.version_info < (3, 12)
_TAG = dict.__basicsize__ - 3 * ctypes.sizeof(ctypes.c_void_p)  # where a dict has its version
_number_at = ctypes.c_uint64.from_address


def versioned(found: dict[Any, Any]) -> bool:
    """Does a change of a dict count up its version?  Not one of the order that some dicts keep."""
    return _COUNTED and type(found) in (dict, defaultdict)


def version_of(found: dict[Any, Any]) -> Any:
    """Its `value` is the version that a dict has then; the dict has to live as long."""
    return _number_at(id(found) + _TAG)


def remembered(look: Callable[[dict[str, Any]], T]) -> Callable[[dict[str, Any]], T]:
    """A function of a dict that looks again only where it has changed.  Its answer must not be."""
    if not _COUNTED:
        return look
    known: dict[
        int, tuple[int, T]
    ] = {}  # by the place in memory, which another dict may have later

    def ask(found: dict[str, Any]) -> T:
        if type(found) is not dict:
            return look(found)
        place = id(found)
        version = _number_at(place + _TAG).value
        last = known.get(place)
        if last is None or last[0] != version:
            last = known[place] = version, look(found)
        return last[1]

    return ask
