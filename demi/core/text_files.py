"""Files that people bring, as text, however they were saved: with a byte-order mark, in UTF-16, by Windows.

What an editor, PowerShell or a spreadsheet does to a file is the same for every format, so
it is undone here, once, and no reader decodes or splits lines by itself.  Lines end as editors end them, and
not at the other characters that `splitlines` of Python knows, which may stand in values.

Not here: traces, which demi writes and reads as bytes (`demi/trace/codec.py`).
"""

from __future__ import annotations

import codecs
import os
from collections.abc import Iterator
from pathlib import Path

from demi.core.errors import DemiError, TraceError

BYTES_MAX = 1 << 30  # a file is held in memory, several times over
GZIP_MAGIC = b"\x1f\x8b"
_MARKS = (  # that of UTF-32 begins as that of UTF-16 does
    (codecs.BOM_UTF8, "utf-8"), (codecs.BOM_UTF32_LE, "utf-32-le"), (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF16_LE, "utf-16-le"), (codecs.BOM_UTF16_BE, "utf-16-be"),
)  # fmt: skip
_WESTERN = "windows-1252"  # what programs that write no UTF-8 mostly write


def decoded(data: bytes) -> tuple[str, str]:
    """The text of a file, and what is odd about its encoding, "" where nothing is.

    Bytes that are no UTF-8 are read as Windows-1252.
    """
    mark, encoding = next((one for one in _MARKS if data.startswith(one[0])), (b"", _guessed(data)))
    odd = ""
    try:
        text = data[len(mark) :].decode(encoding)
    except UnicodeDecodeError as error:
        if encoding == "utf-8":
            before = data[: len(mark) + error.start]
            line = before.count(b"\n") + 1
            byte = data[len(mark) + error.start]
            odd = f"not UTF-8 from line {line} on, with the byte 0x{byte:02x}"
        else:
            odd = f"not {encoding.upper()} in every part"
        text = data[len(mark) :].decode(encoding, "demi-western")
    return (text.replace("\r\n", "\n").replace("\r", "\n") if "\r" in text else text), odd


def _guessed(data: bytes) -> str:
    """UTF-16 without its mark has a zero in each second byte of what is ASCII."""
    head = data[:200]
    if len(head) >= 4 and not len(data) % 2 and b"\0" in head:
        for name, zeros in (("utf-16-le", head[1::2]), ("utf-16-be", head[::2])):
            if zeros.count(0) > len(zeros) * 3 // 4:
                return name
    return "utf-8"


def _western(error: UnicodeError) -> tuple[str, int]:
    if not isinstance(error, UnicodeDecodeError):
        raise error
    part = error.object[error.start : error.end]
    return part.decode(_WESTERN, "replace"), error.end


codecs.register_error("demi-western", _western)


def read_text(path: Path, kind: type[DemiError] = TraceError) -> str:
    """What a file says.  Raises `kind` where it cannot be read, or where a part of it is no text."""
    text, odd = read_loosely(path, kind)
    if odd:
        raise kind(odd, where=os.path.relpath(path), remedy="save the file as UTF-8")
    return text


def read_loosely(path: Path, kind: type[DemiError] = TraceError) -> tuple[str, str]:
    """`decoded` of a file, also of a packed one.  Raises `kind` where it cannot be read."""
    data = b""
    try:
        with path.open("rb") as raw:
            size = os.fstat(raw.fileno()).st_size
            if size <= BYTES_MAX:
                data = raw.read(BYTES_MAX + 1)
        if data.startswith(GZIP_MAGIC):
            data = _unpacked(data)
    except (OSError, EOFError, ValueError) as error:
        raise _unreadable(path, error, kind) from error
    if size > BYTES_MAX or len(data) > BYTES_MAX:
        raise kind(f"more than {BYTES_MAX >> 30} GiB", where=str(path), remedy="cut the file")
    return decoded(data)


def _unpacked(data: bytes) -> bytes:
    import gzip  # a short command reads its settings, and no packed file
    import io
    import zlib

    try:
        return gzip.GzipFile(fileobj=io.BytesIO(data)).read(BYTES_MAX + 1)
    except zlib.error as error:
        raise ValueError(str(error)) from None


def _unreadable(path: Path, error: Exception, kind: type[DemiError]) -> DemiError:
    """The error for a file that the system does not give; it names the one that may be meant."""
    import difflib  # slow to import, and few commands end here

    reason = getattr(error, "strerror", None) or str(error)
    beside = [one.name for one in path.parent.glob("*") if one.is_file() and one != path]
    close = difflib.get_close_matches(path.name, beside, n=1)
    remedy = f"did you mean {path.with_name(close[0])}?" if close else ""
    return kind(f"cannot read it: {reason}", where=os.path.relpath(path), remedy=remedy)


def lines_of(text: str) -> Iterator[tuple[int, str]]:
    """Each line with its number, from 1, and without its end; not all at once, since logs are long."""
    start, number = 0, 1
    while start < len(text):
        end = text.find("\n", start)
        end = len(text) if end < 0 else end
        yield number, text[start:end]
        start, number = end + 1, number + 1
