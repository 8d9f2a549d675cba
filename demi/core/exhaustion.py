"""Recognize errors that come from a limit of the process, and so say nothing about the application."""

from __future__ import annotations

import re
import resource
from typing import NamedTuple

from demi.core.errors import reports_full_disk


class _Limit(NamedTuple):
    """A limit of `ulimit`, the bytes or things in its unit, and the texts of the errors that it causes."""

    flag: str
    kind: int
    unit: int
    errors: str


_NO_MEMORY = "MemoryError|Cannot allocate memory|out of memory|can't start new thread"
_LIMITS = (
    _Limit("n", resource.RLIMIT_NOFILE, 1, "Too many open files"),
    _Limit("f", resource.RLIMIT_FSIZE, 1024, "File too large|disk I/O error"),
    _Limit("v", resource.RLIMIT_AS, 1024, _NO_MEMORY),
    _Limit("d", resource.RLIMIT_DATA, 1024, _NO_MEMORY),
    _Limit("u", resource.RLIMIT_NPROC, 1, "can't start new thread"),
)
_BUSY = _LIMITS[-1]._replace(errors="Resource temporarily unavailable")
"""A failed fork says this. So does a file lock that is taken, which in a request may be a race."""


def name_exhausted(error: str, may_be_lock: bool = False) -> str:
    """Return the limits that can have caused an error, as in "`ulimit -n` is 20", or "" if there is none."""
    if reports_full_disk(error):
        return "the disk is full"
    limits = (
        f"`ulimit -{limit.flag}` is {most // limit.unit}"
        for limit in (_LIMITS if may_be_lock else (*_LIMITS, _BUSY))
        if (most := resource.getrlimit(limit.kind)[0]) != resource.RLIM_INFINITY
        and re.search(limit.errors, error)
    )
    return " and ".join(limits)
