"""Recognize the functions that run in every failure, and are never its cause."""

from __future__ import annotations

import re
from collections.abc import Sequence
from itertools import dropwhile

from demi.core.locations import CodePoint

LOGGER = re.compile(
    r"(^|[.:])_*(log|say|print|debug|info|notice|warn|warning|error|fatal)(f|ln)?(\.func\d)?$"
    r"|logger\.|log_?(call|raw|message)|serverlog",
    re.IGNORECASE,
)
"""The names of functions that only pass a log line on."""
_ALLOCATOR = re.compile(
    r"(je|tc|mi)_|(tcmalloc|mimalloc)::|operator (new|delete)"
    r"|_*[sxz]?(try)?((m|c|re)alloc|free)(_usable\w*)?$"
)
_ALLOCATOR_SOURCE = re.compile(r"(^|/)(jemalloc|tcmalloc|mimalloc|gperftools)[^/]*/")
_SIGNAL_HANDLER = re.compile(
    r"(^|[.:])_*(handle_?sig(nals?|[a-z]{3,4})|sig(nals?|[a-z]{3,4}|_?shutdown)?_?handler)(\.func\d)?$",
    re.IGNORECASE,
)


def is_allocator(point: CodePoint) -> bool:
    """Return whether a frame belongs to a memory allocator. Such names mean other things in Python."""
    if point.path.endswith(".py"):
        return False
    return bool(_ALLOCATOR.match(point.function) or _ALLOCATOR_SOURCE.search(point.path))


def may_be_lead(stack: Sequence[CodePoint]) -> bool:
    """Return whether a stack, innermost first, is outside allocators, loggers and signal handlers.

    What a logger or a handler calls may be the program's own work, unlike what an allocator calls.
    """
    function = stack[0].function
    if LOGGER.search(function) or _SIGNAL_HANDLER.search(function):
        return False
    return not any(map(is_allocator, stack))


def without_logger(stack: Sequence[CodePoint]) -> tuple[CodePoint, ...]:
    """Return a stack from the caller of its logger on, or all of it if it has no other frames."""
    return (*dropwhile(lambda frame: LOGGER.search(frame.function), stack),) or (*stack,)
