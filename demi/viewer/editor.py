"""Build the command that opens a file at a line in the user's editor."""

from __future__ import annotations

import os
import shlex
from pathlib import Path

_WITH_GOTO = ("code", "code-insiders", "codium", "cursor")
_WITH_COLON = ("subl", "zed", "hx", "helix")


def editor_command(path: Path, line: int) -> list[str]:
    """Return the command of `$VISUAL` or `$EDITOR` for an absolute path, or [] if neither is usable."""
    try:
        words = shlex.split(os.environ.get("VISUAL") or os.environ.get("EDITOR") or "")
    except ValueError:
        return []
    if not words:
        return []
    name = os.path.basename(words[0])
    if name in _WITH_GOTO:
        return [*words, "--goto", f"{path}:{line}"]
    return [*words, f"{path}:{line}"] if name in _WITH_COLON else [*words, f"+{line}", str(path)]
