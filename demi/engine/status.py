"""Publish the progress of a running hunt in a file, where the viewer and the dashboard read it."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

import msgspec

from demi.core.atomic_write import remove, write

FOLDER = "live"  # in the folder of the findings

TELL_SECONDS = 1.0


@dataclass(frozen=True, slots=True)
class ProgressStats:
    """Where a campaign stands.

    seconds: since its start.  counts: name -> number so far (runs, steps, classes, states), in the order
    in which they are shown.  goals: name -> number at which it ends.  covers: the counts that are drawn
    over time.  notes: more lines.  violations: one line each.  left: seconds to its end, -1 if unknown.
    """

    seconds: float
    counts: dict[str, int] = field(default_factory=dict)
    goals: dict[str, int] = field(default_factory=dict)
    covers: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()
    violations: tuple[str, ...] = ()
    left: float = -1.0


@dataclass(frozen=True, slots=True)
class LiveCampaign:
    """What the file of a campaign says.  pid: its process."""

    pid: int
    title: str
    figures: ProgressStats


class StatusFile:
    """Writes the file of this process."""

    def __init__(self, folder: Path, title: str) -> None:
        self._file = folder / FOLDER / f"{os.getpid()}.json"
        self._title = title
        self._next = 0.0

    @property
    def is_watched(self) -> bool:
        """Does a server want to know?"""
        return self._file.parent.is_dir()

    def update(self, now: ProgressStats) -> None:
        """Write where the campaign stands, if it is time to.  No campaign ends because that fails."""
        if now.seconds < self._next or not self.is_watched:
            return
        self._next = now.seconds + TELL_SECONDS
        with contextlib.suppress(OSError):
            write(self._file, msgspec.json.encode(LiveCampaign(os.getpid(), self._title, now)))

    def remove(self) -> None:
        """The campaign is over."""
        with contextlib.suppress(OSError):
            remove(self._file)


def running(folder: Path) -> Iterator[LiveCampaign]:
    """The campaigns that run now, the oldest process first; what is left of others is deleted."""
    import psutil

    for file in sorted((folder / FOLDER).glob("*.json")):
        try:
            campaign = msgspec.json.decode(file.read_bytes(), type=LiveCampaign)
        except (OSError, msgspec.MsgspecError):
            continue  # it has just ended, or is no file of ours
        if psutil.pid_exists(campaign.pid):
            yield campaign
        else:
            file.unlink(missing_ok=True)
