"""Tell from the names and sizes of a server's files that it has compacted them.

There are three signs, since a log may lie in a file of fixed size and a snapshot may have any name:

- A file with the name or in the folder of a snapshot is new, or has changed, but not at every write.
- A log that has been growing shrinks to a fraction, and its content has gone somewhere: into another file, or
  into a shorter form of itself. All files whose names differ only in a number count as one log, so a log that
  merely rotates does not shrink that far, and one that is merely emptied has kept nothing.
- A log in a single file grows at look after look, and then falls back without becoming empty. Such a file
  begins with its own snapshot, which may be much larger than the entries that it replaces.

Times of files and their inodes differ from run to run, and so decide nothing.
"""

from __future__ import annotations

import os
import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from contextlib import suppress

from demi.interpose.processes.kernel.node import ProcessNode
from demi.linux.disk_calls import BLOCK_BYTES, is_data, pattern_of

SHRUNK_SHARE = 0.4
"""A log that rotates with one older copy falls to half of its size."""
LEAST_GROWTHS = 2
"""A file that has grown at so many looks is a log, and one that has changed as often is no snapshot."""
RECENT_LOOKS = 8
"""A server may save its snapshot so many looks before it cuts its log. It is a guess."""
_SNAPSHOT = re.compile(r"snap(?!py)|checkpoint|ckpt|compact|\.rdb$", re.I)
_COPY = re.compile(r"([._-](#|old|bak|gz|prev))+(?=\.\w+$|$)")


def measure_files(host: ProcessNode) -> dict[str, int]:
    """Return the size of each file in the folders in which a node has written, by a path below the run's."""
    sizes = {}
    for folder in {*host.changed_folders, *host.written_folders}:
        if folder and is_data(f"{folder}/"):
            for path, size in list_sizes(host.in_real_folder(f"{folder}/")):
                sizes[path.removeprefix(host.own[1])] = size
    return sizes


def list_sizes(folder: str, *, with_snapshots: bool = True) -> Iterator[tuple[str, int]]:
    """Yield the path and size of each file in a folder, and in its snapshots that are folders.

    Those are often written under another name, so the node has never written in them.
    """
    has_snapshots = _SNAPSHOT.search(os.path.basename(folder.rstrip("/")))
    with suppress(OSError), os.scandir(folder) as entries:
        for entry in entries:
            is_snapshot = with_snapshots and (has_snapshots or _SNAPSHOT.search(entry.name))
            if entry.is_file(follow_symlinks=False):
                yield entry.path, entry.stat().st_size
            elif is_snapshot and entry.is_dir(follow_symlinks=False):
                yield from list_sizes(entry.path, with_snapshots=False)


def _name_family(path: str) -> str:
    return _COPY.sub("", pattern_of(path))


class CompactionWatch:
    """Looks at the files of one server again and again while it takes writes."""

    def __init__(self) -> None:
        self._sizes: Mapping[str, int] = {}
        self._totals: Mapping[str, int] = {}
        self._peaks: dict[str, int] = {}
        self._growths = defaultdict[str, list[int]](list)
        self._changes_in_a_row = Counter[str]()
        self._busy: set[str] = set()
        """The families that change with every few writes."""
        self._looks = 0
        self._changed_at: dict[str, int] = {}
        self._suspects: set[str] = set()
        self._growths_in_a_row = Counter[str]()
        """For each file, at how many of the latest looks it has been larger than at the one before."""

    def begin(self, sizes: Mapping[str, int]) -> None:
        """Take what has happened since the last look, such as a restart, for no compaction."""
        self._sizes = sizes
        self._totals = self._add_up(sizes)
        self._peaks = {**self._totals}
        self._suspects = set()
        self._growths_in_a_row = Counter()

    def _add_up(self, sizes: Mapping[str, int]) -> Mapping[str, int]:
        totals = Counter[str]()
        for path, size in sizes.items():
            totals[_name_family(path)] += size
        return totals

    def has_begun_snapshot(self, sizes: Mapping[str, int]) -> bool:
        """Take the last look at a server that has been killed."""
        return self.sees_compaction(sizes) or bool(self._suspects)

    def sees_compaction(self, sizes: Mapping[str, int]) -> bool:
        """Take a look, some writes after the one before."""
        self._looks += 1
        changed = {path for path, size in sizes.items() if self._sizes.get(path) != size}
        families = {*map(_name_family, changed)}
        self._note_changes(families)
        # Only the next look tells a snapshot from a file that is rewritten at every write.
        has_snapshot = bool(self._suspects - families - self._busy)
        snapshots = (path for path in changed if self._is_snapshot(path, sizes[path]))
        self._suspects = {*map(_name_family, snapshots)} - self._busy
        totals = self._add_up(sizes)
        has_cut_log = any(self._is_cut(family, totals.get(family, 0)) for family in self._growths)
        has_rewritten_log = any(self._is_rewritten(path, sizes) for path in changed)
        grown = (path for path in changed if sizes[path] > self._sizes.get(path, sizes[path]))
        self._growths_in_a_row = Counter({path: self._growths_in_a_row[path] + 1 for path in grown})
        for family, total in totals.items():
            if total > self._totals.get(family, total):
                growths = self._growths[family]
                growths[:] = *growths[-RECENT_LOOKS:], total - self._totals[family]
            self._peaks[family] = max(total, self._peaks.get(family, 0))
        self._sizes = sizes
        self._totals = totals
        return has_snapshot or has_cut_log or has_rewritten_log

    def _is_snapshot(self, path: str, size: int) -> bool:
        """A database in the folder of the snapshots grows now and then, by whole pages."""
        *folders, name = path.split("/")
        if path not in self._sizes:
            return any(map(_SNAPSHOT.search, [*folders[-2:], name]))
        return bool(_SNAPSHOT.search(name)) and size % BLOCK_BYTES > 0

    def _note_changes(self, families: set[str]) -> None:
        self._changes_in_a_row = Counter({one: self._changes_in_a_row[one] + 1 for one in families})
        self._changed_at.update(dict.fromkeys(families, self._looks))
        often = self._changes_in_a_row.items()
        self._busy.update(family for family, count in often if count > LEAST_GROWTHS)

    def _is_rewritten(self, path: str, sizes: Mapping[str, int]) -> bool:
        """Return whether a file shows the third sign.

        It must lose more than it gains between two looks, since a file that holds only the present values
        also varies with their lengths.
        """
        if self._growths_in_a_row[path] < LEAST_GROWTHS or sizes[path] > self._sizes[path]:
            return False
        family = _name_family(path)
        has_copies = any(_name_family(other) == family for other in {*sizes, *self._sizes} - {path})
        growth = max(self._growths[family], default=0)
        has_lost_entries = self._sizes[path] - sizes[path] > growth
        return not has_copies and has_lost_entries and sizes[path] > 2 * growth

    def _is_cut(self, family: str, total: int) -> bool:
        growths = self._growths[family]
        if len(growths) < LEAST_GROWTHS or total >= SHRUNK_SHARE * self._peaks.get(family, 0):
            return False
        self._peaks[family] = total
        is_saved_elsewhere = any(
            self._looks - look < RECENT_LOOKS and other != family and other not in self._busy
            for other, look in self._changed_at.items()
        )
        return is_saved_elsewhere or total > 2 * max(growths)
