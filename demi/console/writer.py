"""Write messages to the terminal, either as aligned text or as JSON lines."""

from __future__ import annotations

import json
import os
import shutil
import sys
import textwrap
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import IO, Any, Protocol

import msgspec

from demi.core.errors import outcome_of
from demi.core.quoting import visible
from demi.core.redaction import known_secrets
from demi.core.secrets import Masker, is_masking, mask_text

SCHEMA = 1  # the version of the JSON lines

SCHEMAS: Mapping[str, int] = {}
"""Later versions, by type of line. A version is raised if a key changes its meaning or is removed."""

SUMMARY = "summary"  # the type of the last line

HEAD = 10  # the width of the column of labels

WIDTH = 80  # fixed, so that the output is the same in every terminal

SCREEN_MIN = (40, 10)  # columns and rows; in a smaller terminal, plain rows show more

_STYLES = {"bad": "1;31", "good": "1;32", "warn": "1;33", "head": "1;36"}


@dataclass(frozen=True, slots=True)
class Line:
    """One line of output for people.

    head: the label in the first column, or "" to continue the previous line.
    style: the colour of the label: bad, good, warn or head.
    room: the width of the first column.
    wrap: false for text that must stay on one line, such as a path.
    hang: the extra indentation of wrapped rows.
    painted: the same text with its own colours and already escaped, or "" to colour only the label.
    is_detail: whether people see it only with `--verbose`.
    """

    head: str
    text: str
    style: str = "head"
    room: int = HEAD
    wrap: bool = True
    hang: int = 0
    painted: str = ""
    is_detail: bool = False


@dataclass(frozen=True, slots=True)
class Message:
    """Something that a command reports: `type` and `data` for programs, and `lines` for people."""

    type: str
    data: Mapping[str, Any]
    lines: tuple[Line, ...] = ()


class Writer(Protocol):
    """The destination of a command's messages."""

    masker: Masker
    """Removes the secrets that the command has learned from every message."""

    def emit(self, message: Message) -> None:
        """Write a result, which is always shown."""

    def note(self, message: Message) -> None:
        """Write background information, which `--quiet` hides."""

    def detail(self, message: Message) -> None:
        """Write a detail, which people see only with `--verbose`."""

    def fail(self, message: Message) -> None:
        """Write an error, which people read on standard error."""

    def finish(self, code: int) -> None:
        """End the output of a command that exits with this code."""


class DetailWriter:
    """Passes results on as details, which programs get, and people only with `--verbose`."""

    def __init__(self, writer: Writer) -> None:
        self.masker = writer.masker
        self.fail = writer.fail
        self.finish = writer.finish
        self.emit = self.note = self.detail = writer.detail


class HumanWriter:
    """Writes aligned text: results to `out`, and errors to `err`."""

    def __init__(
        self,
        out: IO[str],
        err: IO[str],
        color: str = "auto",
        quiet: bool = False,
        verbose: bool = False,
        masker: Masker | None = None,
    ) -> None:
        self._out = out
        self._err = err
        self._color = color
        self._quiet = quiet
        self._verbose = verbose
        self.masker = masker or Masker()

    def emit(self, message: Message) -> None:
        """Print a result to standard output."""
        self._print(message, self._out)

    def note(self, message: Message) -> None:
        """Print background information, unless `--quiet` was given."""
        if not self._quiet:
            self._print(message, self._out)

    def detail(self, message: Message) -> None:
        """Print a detail, but only with `--verbose`."""
        if self._verbose:
            self._print(message, self._out)

    def fail(self, message: Message) -> None:
        """Print an error to standard error."""
        self._print(message, self._err)

    def finish(self, code: int) -> None:
        """Do nothing, since text output has no closing line."""

    def _print(self, message: Message, stream: IO[str]) -> None:
        """Write a message's lines to a stream, masked, wrapped and coloured."""
        colored = wants_color(self._color, stream)
        encoding = getattr(stream, "encoding", None) or "utf-8"
        for line in message.lines:
            if line.is_detail and not self._verbose:
                continue
            for text in layout(self._mask(line), colored):
                stream.write(text.encode(encoding, "backslashreplace").decode(encoding) + "\n")
        stream.flush()  # forked workers must not inherit half a text

    def _mask(self, line: Line) -> Line:
        """Return a line with its secrets masked."""
        if not self.masker.has_secrets:
            return line
        text = self.masker.text(line.text)
        return line if text == line.text else replace(line, text=text, painted="")


class JsonWriter:
    """Writes one JSON object per line to `out`, and errors also as text to `err`.

    The last line of every command is its summary, whose key `exit` is the exit code.
    """

    def __init__(
        self, out: IO[str], err: IO[str], color: str = "auto", masker: Masker | None = None
    ) -> None:
        self._out = out
        self._human = HumanWriter(err, err, color, masker=masker)
        self._summary: Message | None = None
        self.masker = self._human.masker

    def emit(self, message: Message) -> None:
        """Write a message that has data as a JSON line. The summary is held back until `finish`."""
        if message.type == SUMMARY:
            self._summary = message
        elif message.data:  # a message without data is the heading of a table
            self._write(message)

    def finish(self, code: int) -> None:
        """Write the summary as the last JSON line, or a default one if the command gave none."""
        whole: dict[str, Any] = {"verdict": "error" if code else "done", "exit": code, "next": []}
        data = self._summary.data if self._summary else whole
        outcome = outcome_of(data["verdict"], data["exit"], data.get("complete") is True)
        self._write(Message(SUMMARY, {"verdict": data["verdict"], "outcome": outcome, **data}))

    def _write(self, message: Message) -> None:
        """Write a message as one line of JSON, with its secrets masked."""
        data = {"type": message.type, "schema": SCHEMAS.get(message.type, SCHEMA), **message.data}
        text = msgspec.json.encode(data).decode()
        if self.masker.may_change(text):
            text = msgspec.json.encode(self.masker.data(msgspec.json.decode(text))).decode()
        # The masker is older than the target's secrets, and leaves keys alone, which may be log lines.
        if is_masking() and known_secrets().find_in(text.encode()):
            masked = known_secrets().masks.data(msgspec.json.decode(text))
            text = msgspec.json.encode(masked).decode()
        if not text.isascii() and getattr(self._out, "encoding", None) not in (None, "utf-8"):
            text = json.dumps(
                json.loads(text), separators=(",", ":")
            )  # Any locale can print escapes.
        self._out.write(text + "\n")
        self._out.flush()

    def note(self, message: Message) -> None:
        """Write background information as a JSON line, like any other message."""
        self.emit(message)

    def detail(self, message: Message) -> None:
        """Write a detail as a JSON line, like any other message."""
        self.emit(message)

    def fail(self, message: Message) -> None:
        """Write an error as a JSON line, and also as text to standard error."""
        self.emit(message)
        self._human.fail(message)


def make_writer(*, json: bool, color: str, quiet: bool, verbose: bool, masker: Masker) -> Writer:
    """Return the writer of this process. With `json`, the target's own output goes to stderr."""
    if not json:
        return HumanWriter(sys.stdout, sys.stderr, color, quiet, verbose, masker)
    out = sys.stdout
    sys.stdout = sys.stderr
    return JsonWriter(out, sys.stderr, color, masker)


def wants_color(color: str, stream: IO[str]) -> bool:
    """Decide on colour: by `--color`, then by NO_COLOR, then by whether the stream is a terminal."""
    if color != "auto":
        return color == "always"
    return not os.environ.get("NO_COLOR") and stream.isatty() and os.environ.get("TERM") != "dumb"


def has_screen() -> bool:
    """Return whether there is an interactive terminal that is large enough for a full screen."""
    size = shutil.get_terminal_size((WIDTH, 24))
    return (
        sys.stdin.isatty()
        and sys.stdout.isatty()
        and os.environ.get("TERM", "") not in ("", "dumb", "unknown")
        and (size.columns >= SCREEN_MIN[0] and size.lines >= SCREEN_MIN[1])
    )


def layout(line: Line, colored: bool = False) -> list[str]:
    """Split a line into rows of the terminal, with secrets masked and control characters escaped."""
    masked = mask_text(line.text)
    if line.painted and colored and masked == line.text:
        return [line.painted]
    text = visible(masked)
    head = visible(line.head)
    head = f"{head} " if 0 < line.room <= len(head) else head.ljust(line.room)
    rows = [text]
    if line.wrap:
        rows = textwrap.wrap(
            text,
            WIDTH - len(head),
            subsequent_indent=" " * line.hang,
            break_long_words=False,
            break_on_hyphens=False,
        ) or [""]
    if colored and line.head:
        head = paint(line.head, line.style) + " " * (len(head) - len(line.head))
    indent = " " * max(HEAD, line.room) if line.room else ""
    return [(head + rows[0]).rstrip(), *(indent + row for row in rows[1:])]


def format_lines(lines: Sequence[Line]) -> str:
    """Lay out lines as plain text, for a report that is not printed directly."""
    return "\n".join(row for line in lines if not line.is_detail for row in layout(line))


def paint(text: str, style: str) -> str:
    """Wrap a text in the terminal's escape codes for a style."""
    return f"\x1b[{_STYLES[style]}m{text}\x1b[0m"


def columns(rows: Sequence[Sequence[str]], right: frozenset[int] = frozenset()) -> list[str]:
    """Align rows of cells, two spaces apart. `right` holds the indices of right-aligned columns."""
    widths = [max(len(visible(row[i])) for row in rows) for i in range(len(rows[0]))]
    lines = []
    for row in rows:
        cells = [
            visible(cell).rjust(width) if i in right else visible(cell).ljust(width)
            for i, (cell, width) in enumerate(zip(row, widths, strict=True))
        ]
        lines.append("  ".join(cells).rstrip())
    return lines
