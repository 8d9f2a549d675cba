"""Read the user's text files in any ordinary encoding, with or without a byte-order mark.

Editors, PowerShell and spreadsheets do the same things to every file format, so decoding and line
splitting are handled once, here. Lines end only at CR and LF, and not at the other characters that
`str.splitlines` recognizes, which can occur inside values.
"""

from __future__ import annotations

import codecs
import os
from collections.abc import Iterator
from pathlib import Path

from demi.core.errors import DemiError, TraceError

BYTES_MAX = 1 << 30  # parsing holds several copies of a file in memory
GZIP_MAGIC = b"\x1f\x8b"
_BYTE_ORDER_MARKS = (  # UTF-32 comes first, because its mark starts with that of UTF-16
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF32_LE, "utf-32-le"),
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)
_FALLBACK_ENCODING = "windows-1252"  # the most common encoding other than UTF-8


def decode_text(data: bytes) -> tuple[str, str]:
    """Decode a file's bytes, and return the text and a description of any encoding problem.

    Bytes that are invalid in the detected encoding are read as Windows-1252.
    """
    mark, encoding = next(
        (known for known in _BYTE_ORDER_MARKS if data.startswith(known[0])),
        (b"", _guess_encoding(data)),
    )
    problem = ""
    try:
        text = data[len(mark) :].decode(encoding)
    except UnicodeDecodeError as error:
        if encoding == "utf-8":
            before = data[: len(mark) + error.start]
            line = before.count(b"\n") + 1
            byte = data[len(mark) + error.start]
            problem = f"the file is not valid UTF-8: line {line} contains the byte 0x{byte:02x}"
        else:
            problem = f"not {encoding.upper()} in every part"
        text = data[len(mark) :].decode(encoding, "demi-western")
    return (text.replace("\r\n", "\n").replace("\r", "\n") if "\r" in text else text), problem


def _guess_encoding(data: bytes) -> str:
    """Guess the encoding of a file without a mark. In UTF-16, every second byte of ASCII text is zero."""
    head = data[:200]
    if len(head) >= 4 and not len(data) % 2 and b"\0" in head:
        for name, zeros in (("utf-16-le", head[1::2]), ("utf-16-be", head[::2])):
            if zeros.count(0) > len(zeros) * 3 // 4:
                return name
    return "utf-8"


def _decode_as_windows_1252(error: UnicodeError) -> tuple[str, int]:
    """Decode invalid UTF-8 bytes as Windows-1252; this is a codec error handler."""
    if not isinstance(error, UnicodeDecodeError):
        raise error
    part = error.object[error.start : error.end]
    return part.decode(_FALLBACK_ENCODING, "replace"), error.end


codecs.register_error("demi-western", _decode_as_windows_1252)


def read_text(path: Path, kind: type[DemiError] = TraceError) -> str:
    """Return the text of a file. Raises an error of type `kind` if it cannot be read or decoded."""
    text, problem = read_loosely(path, kind)
    if problem:
        raise kind(problem, where=os.path.relpath(path), remedy="save the file as UTF-8")
    return text


def read_loosely(path: Path, kind: type[DemiError] = TraceError) -> tuple[str, str]:
    """Read a text file, which may be gzipped. Return its text and a description of any encoding problem.

    Raises an error of type `kind` if the file cannot be read.
    """
    data = b""
    try:
        with path.open("rb") as raw:
            size = os.fstat(raw.fileno()).st_size
            if size <= BYTES_MAX:
                data = raw.read(BYTES_MAX + 1)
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
    return decode_text(data)


def _decompress(data: bytes) -> bytes:
    """Decompress gzip data, up to the size limit. Raises ValueError if it is corrupt."""
    import gzip  # imported lazily to keep start-up fast
    import io
    import zlib

    try:
        return gzip.GzipFile(fileobj=io.BytesIO(data)).read(BYTES_MAX + 1)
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
