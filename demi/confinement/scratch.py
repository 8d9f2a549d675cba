"""Make temporary folders that are removed however their process ends, even by `kill -9`.

A small shell process waits on a pipe that only the owner and its forks hold open. When the last of them
is gone, the shell removes the folder. A line on the pipe dismisses it instead.
"""

from __future__ import annotations

import atexit
import contextlib
import os
import secrets
import shutil
import tempfile
from pathlib import Path

from demi.core.errors import EnvironmentFailure

# The outer shell ends at once, so the watcher is no child that the owner would have to wait for.
_WATCHER = """
trap '' HUP INT TERM
exec 3<&0
(
    read -r line <&3 && exit
    for attempt in 1 2 3; do
        [ -d "$0" ] && [ ! -L "$0" ] || exit
        chmod -R u+rwX "$0"
        rm -rf -- "$0" || sleep 1
    done
) &
"""


class ScratchFolder:
    """A private folder under `TMPDIR` that lasts until `close`, or until its process has ended.

    Raises EnvironmentFailure if it cannot be made.
    """

    def __init__(self, prefix: str = "demi-") -> None:
        """Create the folder, and start a watcher process that removes it if this process dies. Raise
        EnvironmentFailure if that fails.
        """
        self._owner = os.getpid()
        try:
            self.path, self._lifeline = _make_watched_folder(prefix)
        except OSError as error:
            raise EnvironmentFailure.from_os_error("make a temporary folder", error) from error
        atexit.register(self.close)

    def __enter__(self) -> Path:
        return self.path

    def __exit__(self, *error: object) -> None:
        self.close()

    def close(self) -> None:
        """Remove the folder now. In a fork of the process that made it, this does nothing."""
        if self._owner == os.getpid():
            self._owner = 0
            atexit.unregister(self.close)
            remove_tree(self.path)
            os.close(self._lifeline)


def remove_tree(folder: str | Path) -> None:
    """Remove as much of a folder as possible, even if it holds copies of read-only folders."""
    shutil.rmtree(folder, ignore_errors=True)
    if os.path.isdir(folder) and not os.path.islink(folder):
        with contextlib.suppress(OSError):
            os.chmod(folder, 0o700)
        for parent, names, _ in os.walk(folder):
            for path in (os.path.join(parent, name) for name in names):
                if not os.path.islink(path):
                    with contextlib.suppress(OSError):
                        os.chmod(path, 0o700)
        shutil.rmtree(folder, ignore_errors=True)


def _make_watched_folder(prefix: str) -> tuple[Path, int]:
    """Make a folder with a new name, and return it with the descriptor that its watcher waits on."""
    while True:
        folder = Path(tempfile.gettempdir()).resolve() / f"{prefix}{secrets.token_hex(4)}"
        # The watcher starts first, since a kill between the two steps would else leave the folder behind.
        lifeline = _start_watcher(folder)
        try:
            os.mkdir(folder, 0o700)
        except OSError as error:
            with contextlib.suppress(BrokenPipeError):  # There is no shell.
                os.write(lifeline, b"\n")
            os.close(lifeline)
            if not isinstance(error, FileExistsError):
                raise
        else:
            return folder, lifeline


def _start_watcher(folder: Path) -> int:
    """Start the shell that removes a folder, and return the descriptor whose closing triggers it."""
    reader, writer = os.pipe()
    actions = [
        (os.POSIX_SPAWN_DUP2, reader, 0),
        (os.POSIX_SPAWN_OPEN, 1, os.devnull, os.O_WRONLY, 0),
        (os.POSIX_SPAWN_DUP2, 1, 2),
    ]
    command = ["/bin/sh", "-c", _WATCHER, str(folder)]
    environment = {"PATH": os.pathsep.join([os.defpath, os.environ.get("PATH", "")])}
    try:
        # In a process group of its own, it survives a signal to the whole job.
        shell = os.posix_spawn(command[0], command, environment, file_actions=actions, setpgroup=0)
        os.waitpid(shell, 0)
    except FileNotFoundError, ChildProcessError:
        pass  # Without a shell the folder is still removed at a normal exit.
    finally:
        os.close(reader)
    return writer
