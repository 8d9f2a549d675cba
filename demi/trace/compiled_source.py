"""Find the source of a compiled program, and tell whether it is the version that was compiled."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Sequence
from pathlib import Path, PurePosixPath

from demi.core.locations import Landmark

OTHER_VERSION = "this source is from another version of the program"
SIGNATURE_LINES = 8
_DEBIAN_GOPATH = "/usr/share/gocode"


def list_places(file: str) -> Iterator[tuple[Path, str]]:
    """Yield the folders that may hold a file which was compiled elsewhere, each with its name there."""
    parts = PurePosixPath(file.lstrip("/")).parts
    yield from ((Path.cwd(), "/".join(parts[start:])) for start in range(len(parts)))
    if file.endswith(".go") and not file.startswith("/"):
        yield Path.cwd() / "vendor", re.sub(r"@[^/]*", "", file)
        roots = (os.environ.get("GOPATH") or os.path.expanduser("~/go")).split(os.pathsep)
        for root in (*roots, _DEBIAN_GOPATH):
            yield from ((Path(root, folder), file) for folder in ("src", "pkg/mod"))


def has_landmark(lines: Sequence[str], landmark: Landmark) -> bool:
    """Return whether a file has its last function where the program says, as few other versions do."""
    name, line = landmark
    if not 0 < line <= len(lines):
        return False
    # A C function begins at its brace, which may stand below its name.
    # Only a constructor of C++ may begin just above its brace.
    if "".join(lines[line : line + 1]).startswith("{") and "::" not in lines[line - 1]:
        return False
    for distance, text in enumerate(reversed(lines[max(0, line - SIGNATURE_LINES) : line])):
        if re.search(rf"\b{re.escape(name)}\b", text):
            return not distance or ("{" in lines[line - 1] and "{" not in text)
    return False


def find_jvm_source(file: str) -> str:
    """Return the project's file for one that a JVM names by its package, or ""."""
    roots = Path(), Path("src"), *sorted(Path().glob("src/*/*")), *sorted(Path().glob("*/src/*/*"))
    return next((str(root / file) for root in roots if os.path.isfile(root / file)), "")
