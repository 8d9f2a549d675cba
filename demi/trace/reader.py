"""Read a trace file lazily, decoding each line only when it is needed.

Only the offsets of the lines are kept, at 8 bytes each, so memory does not grow with the size of
the payloads. `refresh` follows a file that is still being written. Unlike `codec.load`, this does
not validate the whole file: a broken line becomes an entry that says so.
"""

from __future__ import annotations

import codecs
import gzip
import os
import tempfile
import zlib
from array import array
from collections import OrderedDict
from pathlib import Path
from typing import IO

from demi.core.errors import TraceError
from demi.core.secrets import Masker
from demi.core.text_files import GZIP_MAGIC
from demi.trace.codec import (
    GZIP_FREE_BYTES,
    GZIP_RATIO_MAX,
    first_line,
    unreadable_trace_error,
)
from demi.trace.foreign import HEAD_BYTES
from demi.trace.masking import mask_entry, mask_footer, mask_header, masker_for
from demi.trace.model import Entry, Footer, RunHeader, read_entry, read_footer, read_object
from demi.trace.oversize import LINE_BYTES_MAX

CHUNK = 1 << 20
SCANNED_FOR_SECRETS = 1000  # events; later tokens are masked only in headers and token fields
CACHE_BYTES = 4 << 20  # measured in the file; decoded entries take ten times as much


class TraceFile:
    """An open trace file. `footer` is None if the file is still being written or was cut off."""

    def __init__(self, path: Path) -> None:
        """Open a trace, index its lines, and read its header and footer. Raises TraceError if it is
        unreadable or not a trace.
        """
        self.path = path
        self.header: RunHeader
        self.footer: Footer | None = None
        self._starts = array("Q", [0])
        self._cache: OrderedDict[int, Entry] = OrderedDict()
        self._cached = 0
        self._masker: Masker | None = None
        try:
            self._file = _open_uncompressed(path)
            self._file.seek(0)
            if self._file.read(len(codecs.BOM_UTF8)) == codecs.BOM_UTF8:
                self._starts[0] = len(codecs.BOM_UTF8)
            self._scan()
        except (OSError, zlib.error, EOFError) as error:
            raise unreadable_trace_error(path, error) from error
        self._file.seek(self._starts[0])
        head = self._file.read(HEAD_BYTES)
        if not head.strip():
            raise TraceError("the file is empty, so it is not a trace", where=str(path))
        line = self._line(0) if len(self._starts) > 1 else head
        self.header = first_line(line, [head[len(line) :]], str(path))
        self._nodes = frozenset(self.header.nodes)
        self._find_footer()

    def mask_secrets(self) -> None:
        """From now on return the header, the events and the footer without their secrets."""
        first = [self.unmasked_entry(index) for index in range(min(len(self), SCANNED_FOR_SECRETS))]
        self._masker = masker_for(self.header, first)
        self.header = mask_header(self._masker, self.header)
        self.footer = mask_footer(self._masker, self.footer)
        self._cache.clear()
        self._cached = 0
        for index, entry in enumerate(first):
            self._add_to_cache(index, mask_entry(self._masker, entry))

    @property
    def masker(self) -> Masker:
        """A masker for other text that is shown with this trace, such as its source."""
        return self._masker or Masker()

    def __len__(self) -> int:
        return len(self._starts) - 2 - (self.footer is not None)

    def close(self) -> None:
        """Release the file."""
        self._file.close()

    def entry(self, index: int) -> Entry:
        """Return the event with this index, or a placeholder named `unreadable` if its line is broken."""
        found = self._cache.get(index)
        if found is not None:
            self._cache.move_to_end(index)
            return found
        entry = self.unmasked_entry(index)
        if self._masker is not None:
            entry = mask_entry(self._masker, entry)
        self._add_to_cache(index, entry)
        return entry

    def unmasked_entry(self, index: int) -> Entry:
        """Decode the event at an index as it was recorded, which is how a replay needs it."""
        where = f"{self.path}:{index + 2}"
        try:
            return read_entry(read_object(self._line(index + 1), where), self._nodes, where)
        except TraceError as error:
            return Entry(f"ext:unreadable()#{index + 1}", log=(error.what,))

    def refresh(self) -> bool:
        """Read any new lines, and return whether there were some. Raises TraceError if the file shrank."""
        if self.footer is not None or self._file.closed:
            return False
        size = os.fstat(self._file.fileno()).st_size
        if size < self._starts[-1]:
            raise TraceError("the file became shorter while it was open", where=str(self.path))
        before = len(self._starts)
        self._scan()
        self._find_footer()
        return len(self._starts) > before

    def _scan(self) -> None:
        """Index the lines that were added since the last scan. An empty one counts as part of the next."""
        end = self._starts[-1]
        self._file.seek(end)
        is_empty = True
        while piece := self._file.readline(CHUNK):
            end += len(piece)
            is_empty = is_empty and piece.isspace()
            if piece.endswith(b"\n") and not is_empty:
                self._starts.append(end)
                is_empty = True

    def _find_footer(self) -> None:
        """Read the footer from the last line, if the trace has a valid one."""
        last = len(self._starts) - 2
        if last < 1 or self.footer is not None:
            return
        where = f"{self.path}:{last + 1}"
        try:
            data = read_object(self._line(last), where)
            if "verdict" in data:
                footer = read_footer(data, where, self.header, last - 1)
                self.footer = mask_footer(self._masker, footer) if self._masker else footer
        except TraceError:
            return  # shown as a line that cannot be read

    def _line(self, number: int) -> bytes:
        """Read the raw line with this index. Raises TraceError if it is too long."""
        first = self._starts[number]
        end = self._starts[number + 1]
        if end - first > LINE_BYTES_MAX:
            raise TraceError(
                "this line is too long to be an event", where=f"{self.path}:{number + 1}"
            )
        self._file.seek(first)
        return self._file.read(end - first)

    def _add_to_cache(self, index: int, entry: Entry) -> None:
        """Cache a decoded event, evicting the oldest ones when the cache is full."""
        self._cache[index] = entry
        self._cached += self._starts[index + 2] - self._starts[index + 1]
        while self._cached > CACHE_BYTES and len(self._cache) > 1:
            evicted, _ = self._cache.popitem(last=False)
            self._cached -= self._starts[evicted + 2] - self._starts[evicted + 1]


def _open_uncompressed(path: Path) -> IO[bytes]:
    """Open a trace for random access. A compressed one is unpacked into an anonymous temporary file."""
    raw = path.open("rb")
    if raw.read(len(GZIP_MAGIC)) != GZIP_MAGIC:
        raw.seek(0)
        return raw
    raw.seek(0)
    limit = max(GZIP_FREE_BYTES, GZIP_RATIO_MAX * os.fstat(raw.fileno()).st_size)
    handle, name = tempfile.mkstemp(prefix="demi-view-")
    plain = os.fdopen(handle, "w+b")
    os.unlink(name)  # so that it disappears even if the process is killed
    with raw, gzip.GzipFile(fileobj=raw) as packed:
        total = 0
        while True:
            try:
                chunk = packed.read(CHUNK)
            except EOFError:  # cut off while being written
                break
            total += len(chunk)
            if total > limit:
                raise TraceError("the file is too large to be a trace", where=str(path))
            if not chunk:
                break
            plain.write(chunk)
    plain.flush()
    return plain
