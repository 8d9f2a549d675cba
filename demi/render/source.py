"""Read and highlight the source around a line that a trace names.

A trace may come from anyone. So a file is opened only if it has the suffix of a programming language, lies
inside the project or an installed package once all links are followed, and has no hidden part in its path.
Its text is shown only if it still has the line that the trace recorded.
"""

from __future__ import annotations

import os
import re
import site
import sys
import sysconfig
from collections.abc import Iterator, Sequence
from functools import cache
from pathlib import Path, PurePosixPath
from typing import Any, NamedTuple

from demi.core.redaction import Redactor
from demi.core.secrets import Masker, mask_literals
from demi.render.cells import Row, StyledSpan, safe
from demi.trace.compiled_source import OTHER_VERSION, has_landmark, list_places
from demi.trace.locations import (
    CHANGED,
    CONTINUATIONS_MAX,
    MISSING,
    SourceLine,
    join_continued,
    read_lines,
)

LANGUAGES = {
    **{".py": "python", ".go": "go", ".rs": "rust", ".java": "java", ".rb": "ruby", ".php": "php"},
    **dict.fromkeys((".c", ".h"), "c"),
    **dict.fromkeys((".cc", ".cpp", ".cxx", ".hpp"), "cpp"),
    **dict.fromkeys((".js", ".mjs", ".cjs"), "javascript"),
    ".ts": "typescript",
}
MOVED = "the file has changed; the line was {} when recorded"
LOOK_BACK_LINES = 120
BLOCK_LINES = 40
_DEFINITION = re.compile(r"\s*(async def|def|class|func|fn|function) |\S.*\{\s*$")
_TOKEN_STYLES = (
    ("Token.Comment", "comment"),
    ("Token.Literal.String", "string"),
    ("Token.Literal.Number", "number"),
    ("Token.Keyword", "keyword"),
    ("Token.Operator.Word", "keyword"),
    ("Token.Name.Function", "function"),
    ("Token.Name.Class", "function"),
    ("Token.Name.Decorator", "function"),
)
_DEMI = Path(__file__).parent.parent


class Listing(NamedTuple):
    """The file of a frame. Without `lines`, only the recorded line is known, and `status` says why."""

    frame: SourceLine
    line: int
    """Where the frame's line is today."""
    lines: Sequence[str] = ()
    status: str = ""
    path: Path | None = None


def _roots(frame: SourceLine) -> list[tuple[Path, str]]:
    """Return the folders that may hold a frame's file, each with the file's name below it."""
    if frame.landmark is not None and frame.external and not frame.file.startswith("demi/"):
        return [*list_places(frame.file)]
    package, slash, _ = frame.file.partition("/")
    # The statements of a race name an installed application's files as if they were the project's.
    may_be_installed = slash and not frame.text and not os.path.lexists(package or slash)
    if not (frame.external or may_be_installed):
        return [(Path.cwd(), frame.file)]
    if frame.file.startswith("demi/targets/"):
        return [(_DEMI / "targets", frame.file.removeprefix("demi/targets/"))]
    return [(folder, frame.file) for folder in _package_folders()]


def _package_folders() -> Iterator[Path]:
    """Yield the folders of installed packages. The project's come first, since demi may have its own."""
    for folder in map(Path, filter(None, os.environ.get("PYTHONPATH", "").split(os.pathsep))):
        if any(folder.glob("*.dist-info")):  # as after `pip install --target`
            yield folder
    for environment in filter(None, (".venv", os.environ.get("VIRTUAL_ENV"))):
        yield from sorted(Path(environment).glob("lib/python3.*/site-packages"))
    yield Path.cwd() / "node_modules"
    yield from map(Path, [sysconfig.get_path("purelib"), *site.getsitepackages()])
    yield from (folder for folder in map(Path, sys.path) if folder.name == "site-packages")


def find_file(frame: SourceLine) -> Path | None:
    """Return the source file of a frame, if it exists and may be shown."""
    for root, name in _roots(frame):
        try:
            path, real_root = (root / name).resolve(), root.resolve()
            if not path.is_relative_to(real_root) or not path.is_file():
                continue
        except OSError, ValueError, RuntimeError:  # such as a null byte or a loop of links
            continue
        is_hidden = any(part.startswith(".") for part in path.relative_to(real_root).parts)
        if path.suffix in LANGUAGES and not is_hidden:
            return path
    return None


@cache
def _lexer_for(language: str) -> Any:
    from pygments.lexers import get_lexer_by_name  # type: ignore[import-untyped]

    return get_lexer_by_name(language, stripnl=False, startinline=True)


@cache
def _style_of(token: object) -> str:
    return next((style for kind, style in _TOKEN_STYLES if str(token).startswith(kind)), "")


def shared_indentation(rows: Sequence[Row]) -> int:
    """Return the indentation that all rows have, on which a narrow pane would waste its width."""
    return min((len(row.text) - len(row.text.lstrip(" ")) for row in rows if row.text), default=0)


class SourceReader:
    """Reads each source file at most once, and masks the secrets and some home folders in what it shows."""

    def __init__(self, masker: Masker, plain: bool = False, homes: Redactor | None = None) -> None:
        self._homes = homes or Redactor()
        self._masker = masker
        self._plain = plain
        self._files: dict[Path, list[str] | None] = {}
        self._listings: dict[SourceLine, Listing] = {}
        self._blocks: dict[tuple[Path | None, int, int], list[Row]] = {}

    def forget(self) -> None:
        """Read the files anew from now on, since they may have been edited."""
        self._files.clear()
        self._listings.clear()
        self._blocks.clear()

    def listing(self, frame: SourceLine) -> Listing:
        """Return the file of a frame, and where its line is today."""
        if frame not in self._listings:
            self._listings[frame] = self._find(frame)
        return self._listings[frame]

    def _find(self, frame: SourceLine) -> Listing:
        path = find_file(frame)
        if path is not None and path not in self._files:
            self._files[path] = read_lines(path)
        lines = self._files[path] if path else None
        if lines is None:
            return Listing(frame, frame.line, status=MISSING)
        if frame.external and frame.landmark and not has_landmark(lines, frame.landmark):
            return Listing(frame, frame.line, status=OTHER_VERSION, path=path)
        if not frame.text:
            is_there = 0 < frame.line <= len(lines)
            return Listing(
                frame, frame.line, lines if is_there else (), "" if is_there else CHANGED, path
            )
        numbers = sorted(range(1, len(lines) + 1), key=lambda line: abs(line - frame.line))
        # In another version of a package, the same text may stand in any other function.
        for line in [one for one in numbers if one == frame.line or not frame.external]:
            text = join_continued(lines[line - 1 : line + CONTINUATIONS_MAX])
            if frame.text in (text, lines[line - 1].strip()) or (
                line == frame.line and self._masker.text(text) == frame.text
            ):
                status = "" if line == frame.line else MOVED.format(frame.line)
                return Listing(frame, line, lines, status, path)
        return Listing(frame, frame.line, status=CHANGED, path=path)

    def highlight(self, listing: Listing, first: int, last: int) -> list[Row]:
        """Return the escaped lines from `first` to `last`, each with its number in `step`."""
        if not listing.lines:
            known = [listing.frame.text] if listing.frame.text else []
            return self._lex(listing.frame.file, known, listing.line)
        # A lexer must not begin inside a string of several lines.
        before = range(first, max(0, first - LOOK_BACK_LINES), -1)
        start = next((line for line in before if _DEFINITION.match(listing.lines[line - 1])), 0)
        start = start or max(1, first - LOOK_BACK_LINES)
        end = last + -last % BLOCK_LINES  # Neighbouring lines then share their work.
        key = listing.path, start, end
        if key not in self._blocks:
            self._blocks[key] = self._lex(listing.frame.file, listing.lines[start - 1 : end], start)
        return self._blocks[key][first - start : last - start + 1]

    def _lex(self, file: str, lines: Sequence[str], first: int) -> list[Row]:
        masked = (mask_literals(self._masker.text(line.rstrip())) for line in lines)
        texts = [safe(self._homes.text(line).expandtabs(4), self._plain) for line in masked]
        language = LANGUAGES.get(PurePosixPath(file).suffix, "text")
        lexer = _lexer_for(language)
        spans: list[list[StyledSpan]] = [[]]
        column = 0
        for token, value in lexer.get_tokens("\n".join(texts)):
            style = _style_of(token)
            for index, piece in enumerate(value.split("\n")):
                if index:
                    spans.append([])
                    column = 0
                if style and piece:
                    spans[-1].append(StyledSpan(column, column + len(piece), style))
                column += len(piece)
        return [
            Row(text, tuple(styles), number)
            for number, (text, styles) in enumerate(zip(texts, spans, strict=False), first)
        ]
