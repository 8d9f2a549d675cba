"""Read the user's text files, which are UTF-8 with or without a byte-order mark.

Lines end only at CR and LF, and not at the other characters that `str.splitlines` recognizes, which can
occur inside values.
"""

from __future__ import annotations

import io
import os
from collections.abc import Iterator
from pathlib import Path

from demi.core.errors import DemiError, TraceError

BYTES_MAX = 1 << 30  # parsing holds several copies of a file in memory
_PART_BYTES = 1 << 20
GZIP_MAGIC = b"\x1f\x8b"
SAVE_AS_UTF_8 = "save the file as UTF-8, or convert it with iconv -f ITS_ENCODING -t UTF-8"


def read_text(path: Path, kind: type[DemiError] = TraceError) -> str:
    """Return the text of a file, which may be gzipped. Raises `kind` if it cannot be read or is not UTF-8."""
    data = _read_bytes(path, kind)
    if problem := find_wrong_encoding(data):
        line, what = problem
        raise kind(what, where=f"{os.path.relpath(path)}:{line}", remedy=SAVE_AS_UTF_8)
    return io.TextIOWrapper(io.BytesIO(data), "utf-8-sig").read()


def skim_text(path: Path, kind: type[DemiError]) -> str:
    """Return the text of any file of a project, only to search it for words. Raises `kind`.

    The user has not given that file to demi, so a byte that is not UTF-8 is no error.
    """
    return _read_bytes(path, kind).decode("utf-8-sig", "replace")


def find_wrong_encoding(data: bytes) -> tuple[int, str] | None:
    """Return the first line that shows that some bytes are not UTF-8 text, and a sentence that says so."""
    # Without its mark, UTF-16 is often valid UTF-8. Its first character then has a zero byte.
    if b"\0" in data[:4]:
        return 1, "the file's encoding is not UTF-8: it has zero bytes, as UTF-16 does"
    try:
        data.decode()
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
        return line, f"the file's encoding is not UTF-8: it has the byte 0x{data[error.start]:02x}"
    return None


def _read_bytes(path: Path, kind: type[DemiError]) -> bytes:
    """Return the content of a file, decompressed if it is gzipped. Raises `kind` if it cannot be read."""
    data = b""
    try:
        with path.open("rb") as raw:
            size = os.fstat(raw.fileno()).st_size
            if size <= BYTES_MAX:
                data = _read_up_to_limit(raw)
        if data.startswith(GZIP_MAGIC):
            data = _decompress(data)
    except (OSError, EOFError, ValueError) as error:
        raise _read_error(path, error, kind) from error
    if size > BYTES_MAX or len(data) > BYTES_MAX:
        raise kind(
            f"more than {BYTES_MAX >> 30} GiB",
            where=str(path),
            remedy="split the file into smaller ones",
        )
    return data


def _read_up_to_limit(stream: io.BufferedIOBase) -> bytes:
    """Read until the end, or until just past the limit. One `read` would reserve all of the limit at once."""
    data = io.BytesIO()
    while data.tell() <= BYTES_MAX and (part := stream.read(_PART_BYTES)):
        data.write(part)
    return data.getvalue()


def _decompress(data: bytes) -> bytes:
    """Decompress gzip data, up to the size limit. Raises ValueError if it is corrupt."""
    import gzip  # imported lazily to keep start-up fast
    import zlib

    try:
        return _read_up_to_limit(gzip.GzipFile(fileobj=io.BytesIO(data)))
    except zlib.error as error:
        raise ValueError(str(error)) from None


def _read_error(path: Path, error: Exception, kind: type[DemiError]) -> DemiError:
    """Return the error for a file that cannot be read, suggesting a similar name if there is one."""
    import difflib  # slow to import and rarely needed

    reason = getattr(error, "strerror", None) or str(error)
    siblings = [
        sibling.name for sibling in path.parent.glob("*") if sibling.is_file() and sibling != path
    ]
    close = difflib.get_close_matches(path.name, siblings, n=1)
    remedy = f"did you mean {path.with_name(close[0])}?" if close else ""
    return kind(f"cannot read it: {reason}", where=os.path.relpath(path), remedy=remedy)


def lines_of(text: str) -> Iterator[tuple[int, str]]:
    """Yield each line without its newline, with its number from 1. This is lazy, since logs can be long."""
    start = 0
    number = 1
    while start < len(text):
        end = text.find("\n", start)
        end = len(text) if end < 0 else end
        yield number, text[start:end]
        start = end + 1
        number = number + 1
