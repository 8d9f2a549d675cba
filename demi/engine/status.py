"""Publish the progress of a running hunt in a file, where the viewer and the dashboard read it."""

from __future__ import annotations

import contextlib
import fcntl
import os
import shutil
import time
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path

import msgspec

from demi.core.atomic_write import remove, write
from demi.core.conversion import convert

FOLDER = "live"  # inside the directory of the findings store

UPDATE_SECONDS = 1.0

SEARCHING = "searching"
CONFIRMING = "confirming a violation"
MINIMIZING = "minimizing a violation"


@dataclass(frozen=True, slots=True)
class ProgressStats:
    """The figures of a running search or exploration.

    seconds: the time since it started.
    counts: numbers such as runs, steps and states by name, in the order in which they are shown.
    goals: for some counts, the number at which it ends.
    covers: the names of the counts that are plotted over time.
    notes: further lines to show.
    violations: one line for each violation so far.
    left: the estimated seconds until it ends, or -1 if that is unknown.
    earlier_runs: how many of the counted runs were made before `seconds` began.
    activity: what the search does in place of making runs, such as starting the servers.
    """

    seconds: float
    counts: dict[str, int] = field(default_factory=dict)
    goals: dict[str, int] = field(default_factory=dict)
    covers: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()
    violations: tuple[str, ...] = ()
    left: float = -1.0
    earlier_runs: int = 0
    activity: str = ""


@dataclass(frozen=True, slots=True)
class LiveCampaign:
    """The contents of the status file of one running process."""

    pid: int
    title: str
    figures: ProgressStats
    phase: str = SEARCHING


class StatusFile:
    """Writes this process's status file below `folder`, if a dashboard has created the directory for it.

    The file lasts from the first `begin` until `remove`, and so also while a violation is dealt with.
    """

    def __init__(self, folder: Path | None) -> None:
        self._file = folder and folder / FOLDER / f"{os.getpid()}.json"
        self._status: LiveCampaign | None = None
        self._next = 0.0

    @property
    def is_watched(self) -> bool:
        """Whether a dashboard is running."""
        return self._file is not None and self._file.parent.is_dir()

    def begin(self, title: str) -> None:
        """Say that a search runs. One that goes on after a violation keeps its figures."""
        figures = self._status.figures if self._status else ProgressStats(0.0)
        self._write(LiveCampaign(os.getpid(), title, figures))

    def enter(self, phase: str, runs: int = 0) -> None:
        """Say what a search does now, after at least so many runs. Without a search, say nothing."""
        if self._status is None:
            return
        figures = self._status.figures
        if runs > figures.counts.get("runs", 0):
            figures = replace(figures, counts={**figures.counts, "runs": runs})
        status = replace(self._status, figures=figures, phase=phase)
        if status != self._status:
            self._write(status)

    def update(self, figures: ProgressStats) -> None:
        """Write the figures, at most once a second. The next phase writes those that were skipped."""
        if self._status is None:
            return
        self._status = replace(self._status, figures=figures, phase=figures.activity or SEARCHING)
        if time.monotonic() >= self._next:
            self._next = time.monotonic() + UPDATE_SECONDS
            self._write(self._status)

    def _write(self, status: LiveCampaign) -> None:
        self._status = status
        if self._file is not None and self.is_watched:
            with contextlib.suppress(OSError):  # That must not end the search.
                write(self._file, msgspec.json.encode(status))

    def remove(self) -> None:
        """Delete the file, because the command has ended."""
        if self._file is not None and self._status is not None:
            with contextlib.suppress(OSError):
                remove(self._file)


@contextlib.contextmanager
def watching(folder: Path) -> Iterator[None]:
    """Make the searches of a store publish their status during a block, or as long as another one watches."""
    live = folder / FOLDER
    lock = os.open(folder, os.O_RDONLY)
    try:
        fcntl.flock(lock, fcntl.LOCK_SH)
        live.mkdir(exist_ok=True)
        yield
    finally:
        with contextlib.suppress(BlockingIOError):  # Another dashboard holds its shared lock.
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            shutil.rmtree(live, ignore_errors=True)
        os.close(lock)


def list_running_searches(folder: Path) -> Iterator[LiveCampaign]:
    """Yield the searches that are running now, and delete the files of processes that have ended."""
    import psutil

    for file in sorted((folder / FOLDER).glob("*.json")):
        try:
            campaign = convert(msgspec.json.decode(file.read_bytes()), LiveCampaign)
        except OSError, msgspec.MsgspecError:
            continue  # it has just ended, or is no file of ours
        if psutil.pid_exists(campaign.pid):
            yield campaign
        else:
            file.unlink(missing_ok=True)
