"""The rules by which a disk keeps data and names through a power loss, for every runtime.

`synced.py` applies them to the real files of processes, and `disk.py` to the files that Python's runtimes
keep in memory. `tests/machine/durability_cases.py` has a case for each rule, with its source.

A power loss leaves a state that ext4 or XFS can leave. POSIX promises less, so a fault can ask for a harsher
state. Whatever then fails is only possible, under one of the conditions below.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import NamedTuple, Protocol

from demi.linux.disk_calls import SECTOR_BYTES

PAGE_BYTES = 4096
"""Linux writes whole pages back."""
KEEPS_UNLINKS = "a removal reaches the disk before earlier unsynced writes, which POSIX allows"
LOSES_NAMES = (
    "the file system loses a new file whose folder was not synced, which POSIX allows but ext4, XFS and"
    " Btrfs do not do"
)
UNDOES_RENAMES = (
    "the file system undoes a rename or a removal whose folder was not synced, which POSIX allows but ext4"
    " and XFS do not do after a later sync"
)
Draw = Callable[[int], int]
"""Returns a random number below its argument."""


Attributes = tuple[tuple[str, bytes], ...]


class Content(NamedTuple):
    """A saved copy of a sparse file.

    Attributes:
        parts: Its data by offset. Where parts overlap, the later one holds.
        attributes: The names and values of its extended attributes.
    """

    size: int
    parts: tuple[tuple[int, bytes], ...]
    mode: int = 0o644
    attributes: Attributes = ()

    def read(self, start: int, end: int) -> bytearray:
        """Return a range of its bytes, with zeros for holes and for what lies beyond its size."""
        data = bytearray(end - start)
        for offset, part in self.parts:
            first = max(start, offset)
            last = min(end, offset + len(part))
            if first < last:
                data[first - start : last - start] = part[first - offset : last - offset]
        return data


def widen_to_pages(start: int, end: int, size: int) -> tuple[int, int]:
    """Return the range of a file that a sync of some of its bytes writes, as with `O_DSYNC` or `msync`."""
    start -= start % PAGE_BYTES
    end += -end % PAGE_BYTES
    return start, max(start, min(end, size))


def list_lost_pages(
    synced: Content, written: Content, start: int, end: int
) -> Iterator[tuple[int, bytearray]]:
    """Yield the offset of each page in a range that a failed sync loses, and what it holds afterwards.

    Linux marks such a page as clean. No later sync writes it, and it can be evicted at any moment, which
    here is at once. A program that goes on has to write the data again. One that stops before its next sync
    finds it still cached at its restart; see `SyncedFiles.refill_cache`.
    """
    start, end = widen_to_pages(start, end, written.size)
    pages = {
        page
        for offset, part in (*synced.parts, *written.parts)
        for page in range(offset - offset % PAGE_BYTES, offset + len(part), PAGE_BYTES)
        if start <= page < end
    }
    for page in sorted(pages):
        page_end = min(page + PAGE_BYTES, end)
        on_disk = synced.read(page, page_end)
        if on_disk != written.read(page, page_end):
            yield page, on_disk


class PowerLoss(NamedTuple):
    """One power loss. Its flags are those of `demi.power_loss` and `demi.torn_write`.

    Attributes:
        draw: For a torn write, it decides which unsynced data survives. Without it, none does.
    """

    draw: Draw | None = None
    loses_names: bool = False
    keeps_unlinks: bool = False
    keeps_only_sizes: bool = False

    @property
    def is_torn(self) -> bool:
        return self.draw is not None

    def keeps_new_file(self) -> bool:
        """Decide whether a file or folder survives whose name has never been on the disk."""
        return self.draw is not None and not self.keeps_only_sizes and bool(self.draw(2))

    def tear(self, synced: Content, written: Content) -> Content:
        """Return what is left of a file.

        A torn write keeps each changed sector at random. Or it strikes while the file grows page by page,
        and leaves a short file whose data is right.
        """
        draw = self.draw
        if draw is None or synced == written:
            return synced
        # With `keeps_only_sizes`, something of the write must be left, or it would test nothing.
        sizes = [] if self.keeps_only_sizes else [synced.size]
        next_page = synced.size + PAGE_BYTES - synced.size % PAGE_BYTES
        sizes += range(next_page, written.size, PAGE_BYTES)
        if written.size > synced.size and sizes and not draw(2):
            size = sizes[draw(len(sizes))]
            return written._replace(size=size, parts=((0, bytes(written.read(0, size))),))
        data = synced.read(0, written.size)
        if not self.keeps_only_sizes:
            latest = written.read(0, written.size)
            for offset in range(0, written.size, SECTOR_BYTES):
                sector = slice(offset, offset + SECTOR_BYTES)
                if data[sector] != latest[sector] and draw(2):
                    data[sector] = latest[sector]
        return written._replace(parts=((0, bytes(data)),))


class Entry(NamedTuple):
    """A name in a directory, and the file or directory to which it leads. Both are known by their inodes."""

    directory: int
    name: str
    inode: int


class LiveTree(Protocol):
    """The names as a running program sees them."""

    def has_entry(self, entry: Entry) -> bool: ...

    def find_routes(self, inodes: Collection[int]) -> Mapping[int, Sequence[Entry]]:
        """Return the entries from each inode up to the root. An inode without a name is left out."""


Listing = Mapping[int, Mapping[str, int]]
"""The entries of all directories, by inode and name."""


class DurableNames:
    """The names that are on a disk.

    Attributes:
        entries: The names in each directory, with their inodes.
        unsafe: The new files and folders whose names are there although their directories were not synced.
    """

    def __init__(self) -> None:
        self.entries: dict[int, dict[str, int]] = {}
        self.unsafe: set[int] = set()
        self._places: dict[int, set[tuple[int, str]]] = {}
        """The directory and name of each entry that leads to an inode."""
        self._journal: dict[tuple[int, str], int | None] = {}
        """The further changes of entries that `commit` has saved. None stands for a removal."""

    def has_name(self, inode: int) -> bool:
        return bool(self._places.get(inode))

    def has_entry(self, entry: Entry) -> bool:
        """Return whether an entry survives a power loss that needs no condition."""
        saved = self.entries.get(entry.directory, {}).get(entry.name)
        return self._journal.get((entry.directory, entry.name), saved) == entry.inode

    def adopt(self, entry: Entry) -> None:
        """Treat an entry as having always been there."""
        self._set(entry.directory, entry.name, entry.inode)

    def _set(self, directory: int, name: str, inode: int | None) -> int | None:
        """Let a name lead to an inode, or remove it. Return the inode to which it has led."""
        place = directory, name
        self._journal.pop(place, None)
        names = self.entries.setdefault(directory, {})
        earlier = names.pop(name, None)
        if earlier is not None:
            self._places[earlier].discard(place)
        if inode is not None:
            names[name] = inode
            self._places.setdefault(inode, set()).add(place)
        return earlier

    # ---- syncs

    def save_route(self, route: Sequence[Entry], tree: LiveTree) -> None:
        """Save the names that lead to a file or directory, as its own sync does on ext4, XFS and Btrfs."""
        for entry in route:
            if self._places.get(entry.inode) == {(entry.directory, entry.name)}:
                continue
            is_new = not self.has_name(entry.inode)
            replaced = self._move(entry, tree)
            if replaced is not None:  # What it replaces is no longer known.
                self.unsafe.discard(entry.inode)
                self._follow_renames([replaced], tree)
            elif is_new:
                self.unsafe.add(entry.inode)

    def save_directory(self, directory: int, found: Mapping[str, int], tree: LiveTree) -> None:
        """Save the entries of a directory, but not the content behind them."""
        saved = self.entries.setdefault(directory, {})
        displaced = [self._set(directory, name, None) for name in [*saved] if name not in found]
        for name, inode in found.items():
            self.unsafe.discard(inode)
            if saved.get(name) != inode:
                displaced.append(self._move(Entry(directory, name, inode), tree))
        self._follow_renames([inode for inode in displaced if inode is not None], tree)

    def _move(self, entry: Entry, tree: LiveTree) -> int | None:
        """Save an entry, and drop the former names of its inode. Return the inode that it replaces."""
        for directory, name in sorted(self._places.get(entry.inode, ())):
            if not tree.has_entry(Entry(directory, name, entry.inode)):  # Else it is a hard link.
                self._set(directory, name, None)
        return self._set(*entry)

    def _follow_renames(self, inodes: Sequence[int], tree: LiveTree) -> None:
        """Save the new names of those inodes that have just lost their only saved one.

        A rename is atomic, even between folders, so a file has one of its two names after any power loss.
        """
        nameless = [inode for inode in inodes if not self.has_name(inode)]
        for inode, route in tree.find_routes(nameless).items() if nameless else ():
            was_unsafe = inode in self.unsafe
            self.save_route(route, tree)
            if not was_unsafe:
                self.unsafe.discard(inode)

    def commit(self, listing: Listing, is_whole: Callable[[int], bool]) -> None:
        """Save all changes of names so far, as any sync does by committing the journal of ext4 or XFS.

        `is_whole` tells whether an inode is a directory, an empty file, or a file with synced data. Any other
        new file is lost together with its data.
        """
        self._journal = {}
        present = {inode for found in listing.values() for inode in found.values()}
        for directory, found in listing.items():
            saved = self.entries.setdefault(directory, {})
            self._journal |= {(directory, name): None for name in saved if name not in found}
            for name, inode in found.items():
                earlier = saved.get(name)
                if earlier == inode:
                    continue
                is_renamed = self.has_name(inode)
                if not (is_renamed or is_whole(inode)):
                    # A file that it has replaced stays, but none that has merely made room for it.
                    if earlier in present or earlier in self.entries:
                        self._journal[directory, name] = None
                elif is_renamed or earlier is not None:
                    self._journal[directory, name] = inode
                else:
                    self._set(directory, name, inode)
                    self.unsafe.add(inode)

    def has_journal(self) -> bool:
        """Return whether any rename or removal is on the disk only because of a later sync."""
        return bool(self._journal)

    def apply_journal(self) -> None:
        """Make the renames and removals that `commit` has saved as safe as those of a synced directory."""
        for (directory, name), inode in [*self._journal.items()]:
            self._set(directory, name, inode)

    # ---- a power loss

    def undo_journal(self) -> str:
        """Forget the renames and removals that `commit` has saved, and return the condition for that."""
        self._journal = {}
        return UNDOES_RENAMES

    def lose_power(self, loss: PowerLoss, list_names: Callable[[], Listing]) -> str:
        """Leave only the names that survive, and return the condition under which they do, or "".

        `list_names` returns the names that the programs have seen last.
        """
        conditions = []
        if loss.loses_names and self._journal:
            conditions.append(self.undo_journal())
        self.apply_journal()
        if loss.loses_names and self._drop_unsafe_names():
            conditions.append(LOSES_NAMES)
        if loss.keeps_unlinks and self._drop_unlinked_names(list_names()):
            conditions.append(KEEPS_UNLINKS)
        return ", and ".join(conditions)

    def _drop_unsafe_names(self) -> bool:
        places = [place for inode in self.unsafe for place in self._places.get(inode, ())]
        for directory, name in places:
            self._set(directory, name, None)
        return bool(places)

    def _drop_unlinked_names(self, listing: Listing) -> bool:
        """A file that was renamed or replaced keeps its saved name."""
        present = {inode for found in listing.values() for inode in found.values()}
        unlinked = [
            (directory, name)
            for directory, found in listing.items()
            for name, inode in self.entries.get(directory, {}).items()
            if name not in found and inode not in present and inode not in self.entries
        ]
        for directory, name in unlinked:
            self._set(directory, name, None)
        return bool(unlinked)

    def renumber(self, map_inode: Callable[[int], int]) -> None:
        """Give the inodes other numbers. The dictionaries of single directories stay the same objects."""
        for names in self.entries.values():
            names |= {name: map_inode(inode) for name, inode in names.items()}
        self.entries = {map_inode(directory): names for directory, names in self.entries.items()}
        self.unsafe = {*map(map_inode, self.unsafe)}
        self._places = {
            map_inode(inode): {(map_inode(directory), name) for directory, name in places}
            for inode, places in self._places.items()
        }
        self._journal = {
            (map_inode(directory), name): None if inode is None else map_inode(inode)
            for (directory, name), inode in self._journal.items()
        }
