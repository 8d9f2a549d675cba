"""Take the secrets out of the files of an exported folder, which is meant for other people."""

from __future__ import annotations

import os
from pathlib import Path

from demi.core.errors import UsageError
from demi.core.redaction import Secrets, variable_of
from demi.core.secrets import is_word
from demi.core.written_secrets import ENV_FILE


def list_files(folder: Path) -> list[str]:
    """Return the files and links below a folder, relative to it."""
    paths = (path for path in folder.rglob("*") if path.is_symlink() or path.is_file())
    return sorted(str(path.relative_to(folder)) for path in paths)


def remove_env_files(nodes: Path) -> list[str]:
    """Remove the files such as `.env` from the nodes' folders, and return their names."""
    names = [name for name in list_files(nodes) if ENV_FILE.fullmatch(os.path.basename(name))]
    for name in names:
        (nodes / name).parent.chmod(0o755)  # It is a copy of a folder that may be read-only.
        (nodes / name).unlink()
    return names


def put_stand_ins(nodes: Path, secrets: Secrets) -> list[str]:
    """Replace the secrets in the nodes' files by their stand-ins, and return the files that have changed.

    Raises UsageError if one is in a binary file, which a value of another length would damage.
    """
    changed = []
    for name in list_files(nodes) if secrets else ():
        path = nodes / name
        data = b"" if path.is_symlink() else path.read_bytes()
        suspects = secrets.find_in(data)
        if b"\0" in data:
            _refuse_binary(name, data, {one: secrets.values[one] for one in suspects})
        elif suspects and (text := secrets.stand_ins.text(os.fsdecode(data))) != os.fsdecode(data):
            path.chmod(path.stat().st_mode | 0o200)
            path.write_bytes(os.fsencode(text))
            changed.append(name)
    return changed


def _refuse_binary(file: str, data: bytes, values: dict[str, str]) -> None:
    for name, value in values.items():
        if not is_word(value) and os.fsencode(value) in data:
            raise UsageError(
                f"this binary file holds the value of {variable_of(name)}, which an export must lack",
                where=file,
                remedy="let the program read it from the variable, or pass --show-secrets if it is none",
            )
