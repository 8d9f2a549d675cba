"""Read and write trace files: JSON Lines in the format of docs/reference/trace-format.md.

A line is either complete or ignored, so a writer that is killed leaves a readable trace. Keys have
a fixed order and nothing depends on the time, host or path, so equal runs produce equal bytes.

msgspec handles the JSON, because it is fast and rejects endless nesting and invalid UTF-8 with an
error instead of a crash. Reading validates every field, and never unpickles or imports anything.
"""

from __future__ import annotations

import codecs
import gzip
import hashlib
import io
import os
import zlib
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import chain
from operator import attrgetter
from pathlib import Path
from types import TracebackType
from typing import IO

import msgspec

from demi.core.atomic_write import finish, make_folder, staging_paths
from demi.core.errors import TraceError, UsageError
from demi.core.invariant import violation_to_json
from demi.core.text_files import GZIP_MAGIC
from demi.trace.foreign import HEAD_BYTES, refusal
from demi.trace.locations import LOCATIONS
from demi.trace.model import (
    COPIES,
    CUE,
    DECIDES,
    DECIDING,
    DECODED,
    HEADER_KEYS,
    IS_INPUT,
    RAN_LINES,
    REACTION,
    SENDER,
    THREADS,
    TIME,
    TOPOLOGY,
    UNDELIVERED,
    UNSYNCED,
    VERSION,
    Entry,
    Footer,
    RunHeader,
    Trace,
    quote_value,
    read_entry,
    read_footer,
    read_header,
    read_object,
)
from demi.trace.oversize import LINE_BYTES_MAX, shorten_entry
from demi.trace.redaction import redact_trace

TOTAL_BYTES_MAX = 4 << 30  # decompressed; a million events are 300 MB

GZIP_FREE_BYTES = 64 << 20  # below this no ratio is suspicious

GZIP_RATIO_MAX = 200  # guards against gzip bombs; traces compress 5 to 40 times


BATCH = 64  # encoding events in batches takes half the time

_encoder = msgspec.json.Encoder()

_encode = _encoder.encode

_extra = attrgetter("extra")
_COMMENTARY = frozenset(
    {DECIDES, DECIDING, IS_INPUT, LOCATIONS, REACTION, SENDER, THREADS, TIME, TOPOLOGY, UNSYNCED}
    | {COPIES, CUE, DECODED, RAN_LINES, UNDELIVERED}
)


def _line(data: dict[str, object] | Entry) -> bytes:
    """Encode a value as one line of JSON, escaping lone surrogates if necessary."""
    try:
        return _encode(data) + b"\n"
    except UnicodeEncodeError:  # a lone surrogate in a user's text
        plain = msgspec.to_builtins(data)
        plain.pop("extra", None)
        return _encode(_escape_surrogates(plain)) + b"\n"


def _escape_surrogates(value: object) -> object:
    """Return the value with lone surrogates written as `\\udc80`, because UTF-8 cannot encode them."""
    if isinstance(value, str):
        return value.encode("utf-8", "backslashreplace").decode()
    if isinstance(value, dict):
        return {_escape_surrogates(key): _escape_surrogates(part) for key, part in value.items()}
    if isinstance(value, (list, tuple)):
        return [_escape_surrogates(part) for part in value]
    return value


def header_line(header: RunHeader) -> bytes:
    """Encode a trace's header as its first line."""
    data: dict[str, object] = {"demi": "trace", "version": VERSION}
    data.update((key, getattr(header, key)) for key in HEADER_KEYS)
    # These keys are omitted when empty, so that a trace without them keeps its digest.
    for later in ("original", "versions", "code"):
        if not data[later]:
            del data[later]
    data.update(header.extra)
    return _line(data)


def entry_line(entry: Entry) -> bytes:
    """Return the line of one event, with its large values shortened if it would be too long."""
    line = _full_entry_line(entry)
    return line if len(line) <= LINE_BYTES_MAX else _full_entry_line(shorten_entry(entry))


def _full_entry_line(entry: Entry) -> bytes:
    """Encode an event as one line, including its extra keys, without shortening it."""
    if not entry.extra:
        try:
            return _encode(entry) + b"\n"
        except UnicodeEncodeError:
            return _line(entry)
    data = msgspec.to_builtins(entry)
    del data["extra"]
    return _line({**data, **entry.extra})


def entry_lines(entries: Sequence[Entry]) -> bytes:
    """Encode several events, one per line."""
    if not any(map(_extra, entries)):
        try:
            return _encoder.encode_lines(entries)
        except UnicodeEncodeError:  # one of them needs to be escaped
            pass
    return b"".join(map(entry_line, entries))


def footer_line(footer: Footer) -> bytes:
    """Encode a trace's footer as its last line."""
    violation = footer.violation
    data: dict[str, object] = {
        "verdict": footer.verdict.value,
        "reason": footer.reason,
        "steps": footer.steps,
        "violation": violation_to_json(violation) if violation else None,
    }
    data.update(footer.extra)
    return _line(data)


def encode(trace: Trace) -> bytes:
    """Encode a whole trace."""
    lines = [header_line(trace.header), *map(entry_line, trace.entries)]
    if trace.footer is not None:
        lines.append(footer_line(trace.footer))
    return b"".join(lines)


def _without_commentary(extra: dict[str, object]) -> dict[str, object]:
    """Return the extra keys without the annotations that do not affect a trace's identity."""
    return {key: value for key, value in extra.items() if key not in _COMMENTARY}


def digest(trace: Trace) -> str:
    """Return the hexadecimal digest by which a minimized trace refers to its original.

    It ignores package versions, the source digest, the fields that the invariant read, and all that only
    explains the run, such as source locations. The same run thus has the same digest on every machine.
    """
    normalized = replace(trace, header=replace(trace.header, versions={}, code=""))
    if any(map(_extra, trace.entries)):
        entries = tuple(
            msgspec.structs.replace(entry, extra=_without_commentary(entry.extra))
            for entry in trace.entries
        )
        normalized = replace(normalized, entries=entries)
    found = trace.violation
    if found is not None and trace.footer is not None:
        found = replace(found, detail=replace(found.detail, read=()))
        footer = replace(
            trace.footer, violation=found, extra=_without_commentary(trace.footer.extra)
        )
        normalized = replace(normalized, footer=footer)
    return hashlib.blake2b(encode(normalized), digest_size=8).hexdigest()


class TraceWriter:
    """Writes a trace incrementally, in constant memory. What was written stays readable after a crash.

    The file has a `.part` suffix until `close`. A full disk raises TraceError and leaves that file.
    """

    def __init__(self, path: Path, header: RunHeader) -> None:
        """Open a staging file for `path` and write the header, compressed if the name ends in `.gz`."""
        self.path = path
        with _disk_errors(path):
            make_folder(path.parent)
            self._part, self._whole = staging_paths(path)
            self._raw: IO[bytes] = self._part.open("wb", buffering=1 << 16)
            self._file: IO[bytes] | gzip.GzipFile = self._raw
            if path.suffix == ".gz":
                self._file = gzip.GzipFile("", "wb", fileobj=self._raw, mtime=0)
            self._file.write(header_line(header))
        self._buffered: list[Entry] = []

    def write(self, entry: Entry) -> None:
        """Append one event. Events are buffered, so an error may only be raised by a later call."""
        self._buffered.append(entry)
        if len(self._buffered) >= BATCH:
            self._flush()

    def _flush(self) -> None:
        """Write the buffered events to the file."""
        waiting = self._buffered
        self._buffered = []
        data = entry_lines(waiting)
        with _disk_errors(self._part):
            if len(data) <= LINE_BYTES_MAX:
                self._file.write(data)
                return
            for entry in waiting:
                self._file.write(self._encode_checked(entry))

    def _encode_checked(self, entry: Entry) -> bytes:
        """Encode an event. Raises TraceError if the line is longer than readers accept."""
        line = entry_line(entry)
        if len(line) > LINE_BYTES_MAX:
            raise TraceError(
                f"event {quote_value(entry.id)} takes {len(line)} bytes, but a trace line may have "
                f"at most {LINE_BYTES_MAX}",
                where=str(self._part),
                remedy="send less, or log less, in one step",
            )
        return line

    def discard(self) -> None:
        """Give the file up, and remove what has been written of it."""
        for file in (self._file, self._raw):
            with suppress(OSError):
                file.close()
        if self._part != self._whole:
            with suppress(OSError):
                self._part.unlink()

    def close(self, footer: Footer | None) -> None:
        """Finish the file and give it its final name. Without a footer, the run counts as interrupted."""
        self._flush()
        with _disk_errors(self._part):
            if footer is not None:
                self._file.write(footer_line(footer))
            self._file.close()
            self._raw.close()  # a GzipFile leaves it open
            finish(self._part, self._whole)


class _disk_errors:
    """Turn OSError into TraceError that names the file."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def __enter__(self) -> None:
        return None

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        tb: TracebackType | None,
    ) -> None:
        """Turn an OSError into demi's error about this path."""
        if isinstance(error, OSError):
            raise _disk_error(self._path, error) from error


def _disk_error(path: Path, error: OSError) -> TraceError:
    """Build the TraceError for a trace file that cannot be written."""
    return TraceError(
        f"cannot write: {error.strerror or error}",
        where=str(path),
        remedy="free space or choose another directory; completed traces are untouched",
    )


def stem(path: Path) -> str:
    """Return the name of a trace file without `.jsonl` or `.jsonl.gz`."""
    return path.name.removesuffix(".gz").removesuffix(".jsonl")


def sibling_path(path: Path, mark: str) -> Path:
    """Return the path `a.MARK.jsonl` for the trace `a.jsonl`."""
    return path.with_name(f"{stem(path)}.{mark}.jsonl")


def save(trace: Trace, path: Path) -> None:
    """Write a whole trace; a reader sees the old file or the new one, never half of it."""
    trace = redact_trace(trace)  # Analyses and importers add to what was recorded.
    writer = TraceWriter(path, trace.header)
    try:
        for entry in trace.entries:
            writer.write(entry)
        writer.close(trace.footer)
    except BaseException:
        writer.discard()  # the caller still has the trace, so half a file is of no use
        raise


def load(path: Path) -> Trace:
    """Read and check a trace file (`.jsonl` or `.jsonl.gz`).

    Raises TraceError naming file and line.  A missing footer is an interrupted run: footer is None.
    A last line without its newline was cut off while being written and is left out.
    """
    try:
        with path.open("rb") as raw:
            return _read(raw, os.fstat(raw.fileno()).st_size, str(path))
    except (OSError, zlib.error) as error:
        raise unreadable_trace_error(path, error) from error


def unreadable_trace_error(path: Path, error: Exception) -> TraceError:
    """Return the error for a trace that cannot be read, suggesting a similar name if there is one."""
    import difflib  # slow to import and rarely needed

    reason = getattr(error, "strerror", None) or str(error)
    beside = sorted(
        str(candidate) for candidate in path.parent.glob("*.jsonl*") if candidate != path
    )
    close = difflib.get_close_matches(str(path), beside, n=1)
    remedy = (
        f"did you mean {close[0]}?"
        if close
        else "check the path; demi fuzz saves its traces as traces/*.jsonl"
    )
    return TraceError(f"cannot read: {reason}", where=str(path), remedy=remedy)


def loads(data: bytes, name: str = "<trace>") -> Trace:
    """Read and validate a trace from bytes, as `load` does from a file."""
    try:
        return _read(io.BytesIO(data), len(data), name)
    except (OSError, zlib.error) as error:
        raise TraceError(f"cannot read: {error}", where=name) from error


def _read(raw: IO[bytes] | io.BytesIO, size: int, name: str) -> Trace:
    """Decode a file of `size` bytes. Compression is detected from its content, not its name."""
    magic = raw.read(len(GZIP_MAGIC))
    raw.seek(0)
    if magic != GZIP_MAGIC:
        return decode(_complete_lines(raw, TOTAL_BYTES_MAX, name), name)
    limit = min(TOTAL_BYTES_MAX, max(GZIP_FREE_BYTES, GZIP_RATIO_MAX * size))
    return decode(_complete_lines(gzip.GzipFile(fileobj=raw), limit, name), name)


def _complete_lines(
    stream: IO[bytes] | gzip.GzipFile, total_max: int, name: str
) -> Iterator[bytes]:
    """Yield the complete lines, and skip a last one that was cut off while being written."""
    total = number = 0
    while True:
        try:
            line = stream.readline(LINE_BYTES_MAX + 1)
        except EOFError:  # a compressed file that was cut off
            return
        number += 1
        total += len(line)
        if len(line) > LINE_BYTES_MAX or total > total_max:
            raise TraceError("the file is too large to be a trace", where=f"{name}:{number}")
        if not line.endswith(b"\n"):
            if line and (number == 1 or _is_complete_json(line)):
                yield line
            return
        yield line


def _is_complete_json(line: bytes) -> bool:
    """Return whether a last line without a newline is complete JSON, as some editors leave it."""
    try:
        msgspec.json.decode(line)
    except msgspec.DecodeError, ValueError, RecursionError:
        return False
    return True


def first_line(line: bytes, others: Iterable[bytes], name: str, number: int = 1) -> RunHeader:
    """Parse the header. If the file is not a trace, the TraceError says what it is instead."""
    where = f"{name}:{number}"
    try:
        return read_header(read_object(line, where), where)
    except TraceError as error:
        if b'"demi":' in line[:HEAD_BYTES]:
            raise
        raise refusal(chain([line], others), name, error) from None


def decode(lines: Iterable[bytes], name: str) -> Trace:
    """Build a trace from complete lines, with the same checks as `load`."""
    lines = iter(lines)
    header: RunHeader | None = None
    footer: Footer | None = None
    entries: list[Entry] = []
    seen: set[str] = set()
    known: frozenset[str] = frozenset()
    for number, raw in enumerate(lines, 1):
        where = f"{name}:{number}"
        line = raw.removeprefix(codecs.BOM_UTF8) if number == 1 else raw
        if not line or line.isspace():
            continue
        if header is None:
            header = first_line(line, lines, name, number)
            known = frozenset(header.nodes)
            continue
        data = read_object(line, where)
        if footer is not None:
            raise TraceError(
                "the trace has another line after its verdict",
                where=where,
                remedy="remove what follows",
            )
        elif "verdict" in data:
            footer = read_footer(data, where, header, len(entries))
        else:
            entry = read_entry(data, known, where)
            if entry.id in seen:
                raise TraceError(f"event {quote_value(entry.id)} happens twice", where=where)
            seen.add(entry.id)
            entries.append(entry)
    if header is None:
        raise TraceError("the file is empty, so it is not a trace", where=name)
    return Trace(header, tuple(entries), footer)


def trace_files(place: str, root: Path) -> list[Path]:
    """Return the traces in a directory or matching a pattern. An original is skipped if it was minimized.

    Raises UsageError if there are none, because a test without traces could never fail.
    """
    base = root / place
    pattern = "*.jsonl*" if base.is_dir() else Path(place).name
    folder = base if base.is_dir() else base.parent
    found = sorted(p for p in folder.glob(pattern) if p.name.endswith((".jsonl", ".jsonl.gz")))
    small = {p.name.split(".min")[0] for p in found if ".min" in p.name}
    kept = [p for p in found if ".min" in p.name or stem(p) not in small]
    if not kept:
        raise UsageError(
            "no trace file was found at this path",
            where=place,
            remedy="demi fuzz TARGET --out " + place,
        )
    return kept
