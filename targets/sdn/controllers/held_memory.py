"""Measure an in-process application's memory by counting objects, which, unlike bytes, is repeatable."""

from __future__ import annotations

import gc
import types
from collections.abc import Iterable

OBJECTS_MAX = 200_000  # enough to call it a leak; counting on would take longer than the run
_CODE = (types.ModuleType, type, types.FunctionType, types.BuiltinFunctionType, types.CodeType)


def reachable(things: Iterable[object]) -> int:
    """Count the objects reachable from `things`, without following code or demi's own objects."""
    seen: set[int] = set()
    todo = list(things)
    while todo and len(seen) < OBJECTS_MAX:
        thing = todo.pop()
        kind = type(thing)
        if id(thing) in seen or issubclass(kind, _CODE) or kind.__module__[:5] == "demi.":
            continue
        seen.add(id(thing))
        todo.extend(gc.get_referents(thing))
    return len(seen)
