"""Simulate a power loss of one node on a volume that several nodes mount."""

from __future__ import annotations

import os
from collections.abc import Collection

from demi.machine.durability import PowerLoss
from demi.machine.synced import LostWrites, SyncedFiles


class SharedVolume:
    """A real folder of which a node loses what it has written and not synced.

    What another running node has changed is in that node's cache, and so stays. That includes a file which
    both have changed.
    """

    def __init__(self, folder: str, shown_as: str, now: float) -> None:
        self._folder = folder
        self._shown_as = shown_as
        self._changed: dict[str, set[str]] = {}
        self._track_syncs(now)

    def _track_syncs(self, now: float) -> None:
        self.synced = SyncedFiles(self._folder, now)
        self.synced.folders[self._folder] = self._shown_as

    def note_change(self, node: str, path: str) -> None:
        """Note that a node opens a path for writing, or makes or removes that name."""
        self._changed.setdefault(node, set()).add(path)

    def lose_power(
        self, node: str, running: Collection[str], loss: PowerLoss, now: float
    ) -> LostWrites:
        """Undo the unsynced changes of a node."""
        if not (own := self._changed.pop(node, None)):
            return LostWrites([], "")
        others = {path for name in running for path in self._changed.get(name, ())}
        lost = own.union(map(os.path.dirname, own)) - others.union(map(os.path.dirname, others))
        self.synced.sync_where(lambda path: path not in lost)
        losses = self.synced.lose_power(loss, in_place=True)
        self._track_syncs(now)
        return losses
