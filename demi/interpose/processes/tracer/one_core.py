"""Keep the tracer and its programs on one CPU core, and on another one than other searches use."""

from __future__ import annotations

import os
from pathlib import Path

from demi.interpose.processes.tracer.ptrace import current_core

BUSY_SHARE = 0.3
"""A thread that waits for its core for this share of its own time has a rival there."""


def _read_scheduling() -> tuple[int, int]:
    """Return the nanoseconds for which this thread has run, and has waited for a core."""
    try:
        ran, waited, *_ = Path("/proc/thread-self/schedstat").read_bytes().split()
        return int(ran), int(waited)
    except OSError, ValueError:  # Not every kernel counts them.
        return 0, 0


class OneCore:
    """A context that pins this thread and the programs that it starts to one CPU core.

    They take turns anyway, and waking another core for each turn is slow. Changing affinity is costly, so
    the context should span a whole run. Which core a run has changes nothing that its programs can see.
    """

    def __init__(self) -> None:
        self._all = self._one = os.sched_getaffinity(0)
        self._scheduling = _read_scheduling()
        self.entered = 0

    def choose(self) -> None:
        """Choose the core for the run that is starting: the current one, unless that has been busy.

        Linux cannot move a pinned thread, so two searches on one core would stay there beside an idle one.
        """
        ran, waited = _read_scheduling()
        earlier = self._scheduling
        self._scheduling = ran, waited
        self._one = {current_core()} & self._all or self._all
        if waited - earlier[1] > BUSY_SHARE * (ran - earlier[0]) > 0 and not self.entered:
            # If both rivals took the next core, they would meet again.
            self._one = {sorted(self._all)[waited // 1000 % len(self._all)]}

    def __enter__(self) -> None:
        """Pin this process to one core; uses may be nested."""
        self.entered += 1
        if self.entered == 1:
            os.sched_setaffinity(0, self._one)

    def __exit__(self, *why: object) -> None:
        """Allow all cores again when the outermost use ends."""
        self.entered -= 1
        if not self.entered:
            os.sched_setaffinity(0, self._all)
