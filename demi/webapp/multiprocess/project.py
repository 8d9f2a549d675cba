"""Copy a project for a node, and wrap its command with what must happen before it starts."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import sys
from collections.abc import Sequence
from functools import cache
from pathlib import Path

from demi.confinement.scratch import ScratchFolder
from demi.core.errors import EnvironmentFailure
from demi.core.written_secrets import list_env_folders

MIGRATION_FAILED = "demi: the migration failed"
SETUP_FAILED = "demi: the set-up failed"
"""The lines that a node prints in these cases."""
_LEFT_OUT = (".git", ".hg", "__pycache__", ".tox", ".nox", ".*_cache", ".demi", "traces")
_LINKED = ("node_modules", ".venv", "venv")
"""Installed packages, which are many files and are only read."""
_originals: dict[Path, Path] = {}


def base_environment() -> dict[str, str]:
    """Return the environment variables that every application gets, with the folder of demi's interpreter
    first on `PATH`.
    """
    path = os.pathsep.join([os.path.dirname(sys.executable), os.environ.get("PATH", os.defpath)])
    return {"PATH": path, "PYTHONUNBUFFERED": "1"}


def find_root(folder: Path) -> Path:
    """Return the nearest folder of the same repository that has a `.env`, or else the folder itself."""
    folder = folder.resolve()
    for candidate in list_env_folders(folder):
        if (candidate / ".env").is_file() and candidate != Path.home():
            return candidate
    return folder


def copy_project(folder: Path, root: Path | None = None) -> str:
    """Copy a project to a temporary folder, keeping its path relative to `root`, and return the top
    folder of the copy.
    """
    return str(_copy(folder.resolve(), (root or folder).resolve()))


def original_of(path: str) -> str:
    """Return the project's file of which a path is a copy, or else the path itself."""
    for top, root in _originals.items():
        if Path(path).is_relative_to(top):
            return str(root / Path(path).relative_to(top))
    return path


@cache
def _copy(folder: Path, root: Path) -> Path:
    """Copy a project to a temporary folder, linking its dependencies, and return the top folder."""
    top = ScratchFolder("demi-sources-").path  # It holds `.env`, so it must not outlast a kill.
    copy = top / folder.relative_to(root)
    _originals[top] = root
    # The temporary folder may lie inside the project, and the copy must not contain itself.
    ignored = shutil.ignore_patterns(*_LEFT_OUT, *_LINKED, top.name)
    try:
        shutil.copytree(folder, copy, symlinks=True, ignore=ignored, dirs_exist_ok=True)
        linked = [folder / name for name in _LINKED if (folder / name).is_dir()]
        # Of the folders above, the application may read anything, but only its own is a copy.
        linked += [
            path
            for above in folder.parents
            if above.is_relative_to(root)
            for path in above.iterdir()
        ]
        for path in linked:
            link = top / path.relative_to(root)
            if not link.exists() and path.name not in _LEFT_OUT:
                link.symlink_to(path)
    except OSError as error:
        raise EnvironmentFailure.from_os_error("copy the project", error, str(top)) from None
    return top


def in_subfolder(words: Sequence[str], subfolder: Path) -> list[str]:
    """Return a command that runs in a folder below that of its node."""
    return _after([f"cd {shlex.quote(str(subfolder))}"] if subfolder != Path() else [], words)


def with_preparation(words: Sequence[str], folder: Path, commands: Sequence[str] = ()) -> list[str]:
    """Return a command that first runs the project's migrations and the user's set-up commands.

    After a failed migration the application is still started, since it may create its tables itself.
    """
    steps = [f"{{ {command}; }} || {{ echo '{SETUP_FAILED}'; exit 1; }}" for command in commands]
    if migration := _find_migration(words, folder):
        steps.insert(0, f"{migration} || echo '{MIGRATION_FAILED}'")
    return _after(steps, words)


def _after(steps: Sequence[str], words: Sequence[str]) -> list[str]:
    """Return a command that runs the shell `steps` and then executes `words`."""
    return ["sh", "-c", "; ".join([*steps, 'exec "$0" "$@"']), *words] if steps else [*words]


def _find_migration(words: Sequence[str], folder: Path) -> str:
    """Return the shell command that runs a project's Alembic, Django or Flask migrations, or ""."""
    if re.search(r"alembic|migrate|\.sh\b", " ".join(words)):
        return ""  # the command does it itself

    def beside(program: str) -> str:
        """Return the path of a program next to the command's own, if it exists, or else its bare name.

        A path of a Compose file may exist only inside its container.
        """
        path = Path(words[0]).with_name(program)
        return shlex.quote(str(path)) if path.is_absolute() and path.exists() else program

    if (folder / "alembic.ini").is_file():
        upgrade = f"{beside('alembic')} upgrade head"
        # Unlike a server, Alembic finds a project that is not installed only if it is configured to.
        return f'{upgrade} || PYTHONPATH=".:src:$PYTHONPATH" {upgrade}'
    if _is_django_project(folder):
        return f"{beside('python')} manage.py migrate --noinput"
    return f"{beside('flask')} db upgrade" if (folder / "migrations/alembic.ini").is_file() else ""


def _is_django_project(folder: Path) -> bool:
    """Return whether a folder has Django's `manage.py`. Other frameworks use that name too."""
    if not (folder / "manage.py").is_file():
        return False
    files = [folder / "manage.py", folder / ".env", *folder.glob("*/[wa]sgi.py")]
    return "DJANGO_SETTINGS_MODULE" in os.environ or any(
        b"DJANGO_SETTINGS_MODULE" in file.read_bytes() for file in files if file.is_file()
    )


def after_listening(words: Sequence[str], addresses: Sequence[str]) -> list[str]:
    """Return a command that starts when something listens at each `HOST:PORT`."""
    if not addresses:
        return [*words]
    return [sys.executable, "-I", "-S", "-c", _WAIT, str(len(addresses)), *addresses, *words]


_WAIT = """
import os, socket, sys, time
late = int(sys.argv[1])
for place in sys.argv[2 : 2 + late]:
    host, _, port = place.rpartition(":")
    while True:
        try:
            socket.create_connection((host, int(port))).close()
            break
        except OSError:
            time.sleep(0.5)
os.execvp(sys.argv[2 + late], sys.argv[2 + late :])
"""


def server_command(python: str, *arguments: str) -> list[str]:
    """Return the command that runs `server.py` with an interpreter that need not have demi installed."""
    return [python, "-c", _BOOTSTRAP, str(Path(__file__).parents[2]), *arguments]


def is_server_command(words: Sequence[str]) -> bool:
    """Return whether a command, possibly wrapped, runs demi's own server."""
    return _BOOTSTRAP in words


_BOOTSTRAP = """
import sys, types
sys.modules["demi"] = package = types.ModuleType("demi")
package.__path__ = [sys.argv[1]]
from demi.webapp.multiprocess.server import main
main(sys.argv[2:])
"""
