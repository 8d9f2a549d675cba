"""Keep decoded line tables on disk, since decoding that of a large server takes many seconds.

The cache is only a shortcut. An entry that cannot be read or written is decoded anew.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from zlib import compress, decompress
from zlib import error as ZlibError

import msgspec

from demi.core.atomic_write import remove, write
from demi.core.errors import DemiError
from demi.core.user_cache import find_cache_folder

LineRow = tuple[int, str, int, bool]
"""An address, its file and line, and whether a statement begins there."""

MIN_ROWS = 5000
"""A smaller table is decoded in about a tenth of a second."""
MAX_TABLES = 32
"""Each build of a program has its own entry, so the oldest ones are removed."""
_FORMAT = 1


def load_line_rows(key: str, decode: Callable[[], Iterable[LineRow]]) -> list[LineRow]:
    """Return the rows that are stored under a key, or else decode and store them."""
    path = find_cache_folder("lines") / f"{key}.{_FORMAT}.rows"
    with suppress(OSError, ZlibError, msgspec.DecodeError):
        return msgspec.msgpack.decode(decompress(path.read_bytes()), type=list[LineRow])
    rows = [*decode()]
    if len(rows) >= MIN_ROWS:
        # A file name that is not UTF-8 cannot be encoded.
        with suppress(OSError, DemiError, UnicodeEncodeError):
            write(path, compress(msgspec.msgpack.encode(rows), 1))
            _remove_oldest(path.parent)
    return rows


def _remove_oldest(folder: Path) -> None:
    for path in sorted(folder.glob("*.rows"), key=os.path.getmtime)[:-MAX_TABLES]:
        remove(path)
