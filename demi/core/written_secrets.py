"""Find the secrets that a project has written down: in its `.env` files, and in the source of its target.

These files are not given to demi, and may be in any dialect. So they are only searched, and nothing in them
is an error.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import lru_cache
from pathlib import Path

from demi.core.errors import UsageError
from demi.core.secrets import is_secret_variable, secret_variables
from demi.core.text_files import skim_text

ENV_FILE = re.compile(r"\.env(rc|\..+)?|.+\.env")
LEVELS_MAX = 3
"""Folders above a project in which its `.env` is looked for."""
_EXAMPLE = re.compile(r"example|sample|template|dist")
"""Such a file is public, and its placeholders are ordinary text."""
_QUOTED = r"""(?P<quote>["'])(?P<quoted>(?:\\.|(?!(?P=quote))[^\\])*)(?P=quote)"""
_VARIABLE = re.compile(
    rf"^[^\S\n]*\ufeff?(?:export\s+)?(?P<name>\w+)[^\S\n]*[=:][^\S\n]*(?:{_QUOTED}|(?P<plain>.*))",
    re.M,
)

_STRING = r"""b?["'](?P<value>[^"'\s{}$\\]+)["']"""
"""A text with a space is a message, and one with a brace or a dollar sign is completed later."""
_WORD = r"""(?P<value>[^"'\s{}$\\<>,-][^"'\s{}$\\<>,]*)(?=["'\s]|$)"""
_LITERALS = tuple(
    re.compile(pattern, re.M)
    for pattern in (
        rf"""\b(?P<name>\w+)["']?\]? *(?:: *(?:str|Final\S*) *=|=|:) *{_STRING}""",
        rf"""(?:getenv|environ\.get|environ\.setdefault)\(["'](?P<name>\w+)["'], *{_STRING}""",
        rf"""\b(?P<name>auth) *= *\(["'][^"']*["'], *{_STRING}""",
        # The rest are parts of a command, or lines of a server's configuration.
        rf"""(?<=["' ])(?P<name>[A-Z_]+)={_WORD}""",
        rf"""--(?P<name>[a-z-]+)(?:=| +|["'], *["']){_WORD}""",
        rf"""(?:^ *|["']|\\n)(?P<name>requirepass|masterauth) +{_WORD}""",
        r"""(?P<name>://)[^\s:/@"']*:(?P<value>[^\s/@"'{}$]+)@""",
    )
)
_PASSWORD_NAME = re.compile(
    r"://|requirepass|masterauth|auth|(\w*_)?(pass|pwd)|\w*(passw(or)?d|passphrase|secret)"
    r"|\w*(api|secret|access|private)_?key",
    re.I,
)
"""Whatever is assigned to such a name is a secret. A token or a key may as well be part of a protocol."""
_RANDOM = re.compile(r"(?=.*\d)(?=.*[A-Za-z])(?=.*[A-Za-z0-9]{8})[\w+/=.-]{12,}")


def list_env_folders(folder: Path) -> Iterator[Path]:
    """Yield a folder, and those above it in the same repository in which a `.env` still applies."""
    for candidate in (folder, *folder.parents)[: LEVELS_MAX + 1]:
        yield candidate
        if (candidate / ".git").exists():
            return


def read_env_secrets(folders: Iterable[Path]) -> list[tuple[str, str]]:
    """Return the name and value of each secret in the `.env` files that apply in some folders."""
    found: list[tuple[str, str]] = []
    for folder in dict.fromkeys(one for start in folders for one in list_env_folders(start)):
        with suppress(OSError):
            for name in sorted(filter(ENV_FILE.fullmatch, os.listdir(folder))):
                # A virtual environment is often called `.env`, and reading a pipe could wait for ever.
                if (folder / name).is_file() and not _EXAMPLE.search(name):
                    found += _read_variables(folder / name, (folder / name).stat().st_mtime_ns)
    return found


@lru_cache(maxsize=64)
def _read_variables(path: Path, modified_ns: int) -> list[tuple[str, str]]:
    """The time only keeps the cache from returning an old result."""
    found: list[tuple[str, str]] = []
    for match in _VARIABLE.finditer(_skim(path)):
        if match["quote"]:
            values = [match["quoted"], match["quoted"].replace("\\n", "\n").replace('\\"', '"')]
        else:
            values = [re.split(r"\s#", match["plain"])[0].strip()]
        for value in dict.fromkeys(values):
            found += secret_variables({match["name"]: value}).items()
    return found


def read_literal_secrets(sources: Iterable[Path]) -> list[tuple[str, str]]:
    """Return the name and value of each secret that source files spell out."""
    found: list[tuple[str, str]] = []
    for text in map(_skim, sources):
        for match in (one for pattern in _LITERALS for one in pattern.finditer(text)):
            name = match["name"].replace("-", "_")
            if _is_secret_literal(name, match["value"]):
                for value in secret_variables({"SECRET": match["value"]}).values():
                    found.append(("URL_PASSWORD" if name == "://" else name.upper(), value))
    return found


def _is_secret_literal(name: str, value: str) -> bool:
    # A constant such as RESET_PASSWORD = "reset-password" names a message or a field.
    if re.sub(r"[\W_]", "", value).lower() == name.replace("_", "").lower():
        return False
    if name.lower() == "auth" and value.isalpha():  # It names a method, as in --auth kerberos.
        return False
    if _PASSWORD_NAME.fullmatch(name):
        return True
    return is_secret_variable(name, "") and _RANDOM.fullmatch(value) is not None


def _skim(path: Path) -> str:
    try:
        return skim_text(path, UsageError)
    except UsageError:
        return ""
