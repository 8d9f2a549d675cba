"""Locate the files that demi keeps for all projects of a user, and can make again."""

from __future__ import annotations

import os
from pathlib import Path


def find_cache_folder(name: str) -> Path:
    """Return a folder of the user's cache, which may not exist yet."""
    home = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")
    return Path(home, "demi", name).resolve()
