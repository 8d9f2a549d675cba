"""Find the project's own files that a JavaScript or TypeScript program needs.

Imports are found by their text, since no parser of these languages is at hand. One in a comment only copies
a file too many. One whose path is computed is missed, and `advise_start` then says how to add it.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Sequence
from functools import cache
from pathlib import Path

_SCRIPT_SUFFIXES = ".js", ".ts", ".mjs", ".mts", ".cjs", ".cts", ".jsx", ".tsx"
_CONFIGURATIONS = "package.json", "tsconfig.json", "jsconfig.json"
"""The nearest of these above a script decide how it is loaded."""
_IMPORT = re.compile(r"""\b(?:from|import|require)\s*\(?\s*["'`](\.\.?(?:/[^"'`\s]*)?)["'`]""")
_EXTENDS = re.compile(r'"extends"\s*:\s*"(\.\.?/[^"\s]+)"')


def list_script_files(words: Sequence[str], beside: Path) -> list[str]:
    """Return the scripts that a command names, with their imports and configuration, relative to `beside`."""
    names: list[str] = []
    for word in words:
        if word.endswith(_SCRIPT_SUFFIXES):
            names += _follow_imports(beside, os.path.normpath(word))
    return names


@cache
def _follow_imports(beside: Path, script: str) -> tuple[str, ...]:
    found = dict[str, None]()
    pending = [script]
    while pending:
        name = pending.pop()
        if name not in found and _is_own_file(beside, name):
            found[name] = None
            pending += _list_candidates(beside, Path(name))
    return tuple(found)


def _is_own_file(beside: Path, name: str) -> bool:
    path = Path(name)
    if path.is_absolute() or ".." in path.parts:
        return False  # Its copy would lie outside the node's folder.
    if "node_modules" in path.parts:
        return False  # That folder is linked, and a copy would take the place of the link.
    return os.path.isfile(beside / path)


def _list_candidates(beside: Path, file: Path) -> Iterator[str]:
    """Yield the names of all files that a script or configuration may load, whether they exist or not."""
    is_script = file.suffix in _SCRIPT_SUFFIXES
    if not is_script and file.suffix != ".json":
        return
    if is_script:
        for folder in file.parents:
            yield from (str(folder / name) for name in _CONFIGURATIONS)
    try:
        text = (beside / file).read_text(encoding="utf-8", errors="replace")
    except OSError:
        return  # The program will report the error itself.
    for specifier in (_IMPORT if is_script else _EXTENDS).findall(text):
        path = os.path.normpath(file.parent / specifier)
        yield path
        yield re.sub(r"\.([cm]?)js(x?)$", r".\1ts\2", path)  # TypeScript imports a.ts as a.js.
        for suffix in (*_SCRIPT_SUFFIXES, ".json"):
            yield path + suffix
            yield os.path.normpath(f"{path}/index{suffix}")
