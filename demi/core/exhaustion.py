"""Recognize errors that come from a limit of the process, and so say nothing about the application."""

from __future__ import annotations

import re
import resource
from collections.abc import Sequence
from typing import NamedTuple

from demi.core.errors import InconclusiveError, reports_full_disk

RAISE_LIMIT = "raise or remove that limit where the shell or the container is started"


class _Limit(NamedTuple):
    """A limit of `ulimit`, the bytes or things in its unit, and the texts of the errors that it causes."""

    flag: str
    kind: int
    unit: int
    errors: str


NO_MEMORY = (
    "(?i:MemoryError|allocate memory|out of memory|bad_alloc|memory allocation of .* failed"
    "|insufficient memory|failed to reserve .*memory|failed to map segment"
    "|can't start new thread|pthread_create failed|unable to create (new )?native thread"
    "|failed to spawn thread)"
)
"""How Python, C, C++, Rust, Go and Java report that they have got no memory, also for a thread's stack."""
_LIMITS = (
    _Limit("n", resource.RLIMIT_NOFILE, 1, "Too many open files"),
    _Limit("f", resource.RLIMIT_FSIZE, 1024, "[Ff]ile too large|SIGXFSZ|disk I/O error"),
    _Limit("v", resource.RLIMIT_AS, 1024, NO_MEMORY),
    _Limit("d", resource.RLIMIT_DATA, 1024, NO_MEMORY),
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


def find_met_limit(output: Sequence[str]) -> tuple[str, str]:
    """Return the inherited limits on memory or the size of files that a traced program complains of, and
    its line, or two empty strings. Its limits on open files and processes show in its system calls.
    """
    inherited = []
    for limit in _LIMITS:
        soft, hard = resource.getrlimit(limit.kind)
        most = hard if limit.flag == "d" else soft  # demi replaces the soft limit on data.
        if limit.flag in "dvf" and most != resource.RLIM_INFINITY:
            inherited.append((limit.errors, f"`ulimit -{limit.flag}` is {most // limit.unit}"))
    for line in output if inherited else ():
        if names := [name for errors, name in inherited if re.search(errors, line)]:
            return " and ".join(names), line
    return "", ""


def make_limit_error(node: str, limit: str, where: str = "") -> InconclusiveError:
    """Return the error for a node that has met a limit, which says nothing about its program."""
    return InconclusiveError(
        f"inconclusive: {node} has met a limit of this machine, where {limit}",
        where=where,
        remedy=RAISE_LIMIT,
    )
