"""Cache a function of a dictionary until that dictionary changes.

Installing patches searches hundreds of modules with tens of thousands of names. Up to Python 3.11,
every change gives a dictionary a new, unique version number (PEP 509), which makes caching the search
possible. On later versions nothing is cached.
"""

from __future__ import annotations

import ctypes
import sys
from collections import defaultdict
from collections.abc import Callable
from typing import Any, TypeVar

T = TypeVar("T")
_HAS_VERSIONS = sys.version_info < (3, 12)
_VERSION_OFFSET = dict.__basicsize__ - 3 * ctypes.sizeof(
    ctypes.c_void_p
)  # the offset of a dict's version
_number_at = ctypes.c_uint64.from_address


def has_dict_versions(mapping: dict[Any, object]) -> bool:
    """Return whether every change of a dictionary changes its version. Reordering does not."""
    return _HAS_VERSIONS and type(mapping) in (dict, defaultdict)


def version_of(mapping: dict[Any, object]) -> object:
    """Return an object whose `value` is a dictionary's current version, as long as that exists."""
    return _number_at(id(mapping) + _VERSION_OFFSET)


def cache_by_version(compute: Callable[[dict[str, object]], T]) -> Callable[[dict[str, object]], T]:
    """Wrap a function so that it runs again only when its argument has changed.

    Callers must not modify the result.
    """
    if not _HAS_VERSIONS:
        return compute
    known: dict[int, tuple[int, T]] = {}  # by address, which is safe because versions are unique

    def cached(mapping: dict[str, object]) -> T:
        """Return the function's cached result for a dictionary, unless the dictionary has changed since."""
        if type(mapping) is not dict:
            return compute(mapping)
        address = id(mapping)
        version = _number_at(address + _VERSION_OFFSET).value
        last = known.get(address)
        if last is None or last[0] != version:
            last = known[address] = version, compute(mapping)
        return last[1]

    return cached
