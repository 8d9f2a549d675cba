"""Treat the credentials that are typed after `--login` and `--header` as secret variables.

Each gets a name such as `LOGIN_ANN_PASSWORD`, whose stand-in takes its place in a trace. A replay needs the
value, so that is kept outside the project, in a file that only this user can read.
"""

from __future__ import annotations

import json
import os
import re
from contextlib import suppress
from functools import cache
from hashlib import sha256
from pathlib import Path

from demi.core.secrets import (
    AUTH_SCHEME,
    MARKERS,
    is_distinctive,
    is_word,
    secret_variables,
    split_credentials,
)
from demi.core.user_cache import find_cache_folder

_typed: dict[str, str] = {}


def keep_typed(setting: str, text: str) -> None:
    """Note the credentials in the value of a secret setting, for this and later commands in this folder."""
    of_shell = secret_variables().values()
    for key, value in split_credentials(setting, text):
        secret = value
        suffix = "PASSWORD"
        if setting == "header":
            # A header such as `Accept` is no secret, and another machine could not replay without it.
            secret = AUTH_SCHEME.sub("", value, count=1) if MARKERS.search(key) else ""
            suffix = "SECRET"
        is_variable = any(known in secret for known in of_shell)
        if is_distinctive(secret) and not (is_word(secret) or is_variable):
            _typed[re.sub(r"[^A-Z0-9]", "_", f"{setting}_{key}_{suffix}".upper())] = secret
    if not _typed:
        return
    path = _locate(Path.cwd())
    with suppress(OSError):  # A later replay then names the variable that it needs.
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        path.write_text(json.dumps(_read_kept() | _typed), "utf-8")


def add_typed(of_shell: dict[str, str]) -> dict[str, str]:
    """Return the shell's secrets with the typed ones. A variable replaces what was typed earlier."""
    return of_shell | {
        name: value
        for name, value in (_read_kept() | _typed).items()
        if name in _typed or name not in of_shell
    }


@cache
def _read_kept() -> dict[str, str]:
    """Return what was typed in the current folder, or else in the nearest one above it."""
    with suppress(OSError, ValueError):
        folder = Path.cwd()
        for path in map(_locate, (folder, *folder.parents)):
            if path.is_file():
                return dict(json.loads(path.read_bytes()))
    return {}


def _locate(folder: Path) -> Path:
    return find_cache_folder("typed") / sha256(os.fsencode(folder)).hexdigest()[:16]
