"""Stand-ins for the user's servers and files, and a way to run demi beside them as either kind of user."""

from __future__ import annotations

import contextlib
import os
import pwd
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from demi.confinement.child import available_enforcement

OFFERED = available_enforcement()
needs_confinement = pytest.mark.skipif(
    not (OFFERED.files and OFFERED.supervised), reason=OFFERED.reason or "no seccomp supervisor"
)
USERS = ("own user", "ordinary user")


def snapshot(folder: Path) -> dict[Path, object]:
    """Return everything about a folder that a program could change."""
    found: dict[Path, object] = {}
    for path in [folder, *sorted(folder.rglob("*"))]:
        status = path.lstat()
        content = path.read_bytes() if path.is_file() else None
        found[path] = content, status.st_mode, status.st_uid, status.st_mtime_ns, status.st_ctime_ns
    return found


class CountingServer:
    """Counts the connections that reach it, and hangs up on each."""

    def __init__(self, transport: str, folder: Path) -> None:
        self.connections, self.port, self.path = 0, 0, ""
        if transport == "tcp":
            self._socket = socket.create_server(("127.0.0.1", 0))
            self.port = self._socket.getsockname()[1]
        else:
            # PostgreSQL's clients derive this name from a folder and a port.
            self.port, self.path = 1234, str(folder / ".s.PGSQL.1234")
            self._socket = socket.create_server(self.path, family=socket.AF_UNIX)
            os.chmod(self.path, 0o777)
        self._thread = threading.Thread(target=self._serve)
        self._thread.start()

    @property
    def address(self) -> str:
        return self.path or f"127.0.0.1:{self.port}"

    def _serve(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                connection = self._socket.accept()[0]
                self.connections += 1
                connection.close()

    def close(self) -> None:
        self._socket.shutdown(socket.SHUT_RDWR)
        self._thread.join()
        self._socket.close()


class Site:
    """A project, a folder of the user's data beside it, and a temporary folder, all of one user."""

    def __init__(self, top: Path, user: pwd.struct_passwd | None) -> None:
        self.top, self._user, self.is_other_user = top, user, user is not None
        self.project, self.data, self.temporary = (top / name for name in ("shop", "data", "tmp"))
        for folder in (self.project, self.data, self.temporary):
            folder.mkdir()
        self.servers: list[CountingServer] = []
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(top), "COLUMNS": "300"}
        self.environment["TMPDIR"] = str(self.temporary)

    def listen(self, transport: str = "tcp") -> CountingServer:
        self.servers.append(CountingServer(transport, self.top))
        return self.servers[-1]

    def hand_over(self) -> None:
        """Give all files to the user, as they would be on the user's own machine."""
        if self._user is not None:
            for path in [self.top, *self.top.rglob("*")]:
                if path.lstat().st_uid != self._user.pw_uid:
                    os.lchown(path, self._user.pw_uid, self._user.pw_gid)

    def start(self, command: Sequence[str]) -> subprocess.Popen[str]:
        self.hand_over()
        ids = {}
        if self._user is not None:
            ids = {"user": self._user.pw_uid, "group": self._user.pw_gid, "extra_groups": []}
        return subprocess.Popen(
            command,
            cwd=self.project,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            **ids,
        )

    def run(self, *command: str) -> tuple[int, str]:
        """Return the exit code of a command, and its output with all white space made single blanks."""
        with self.start(command) as process:
            try:
                output = process.communicate(timeout=900)[0]
            finally:
                process.kill()
        return process.returncode, " ".join(output.split())

    def demi_until(self, text: str, *arguments: str) -> str:
        """Return demi's output up to the first line that contains a text, and stop it there."""
        lines = []
        with self.start([sys.executable, "-m", "demi", *arguments]) as process:
            for line in process.stdout:
                lines.append(line)
                if text in " ".join("".join(lines).split()):
                    process.kill()
                    break
        return " ".join("".join(lines).split())

    def python(self, *arguments: str) -> tuple[int, str]:
        return self.run(sys.executable, *arguments)

    def demi(self, *arguments: str) -> tuple[int, str]:
        return self.python("-m", "demi", *arguments)


@pytest.fixture
def site(request: pytest.FixtureRequest) -> Iterator[Site]:
    """Parametrize it indirectly with one of `USERS`. For root, the ordinary user is `nobody`."""
    user = None
    if getattr(request, "param", USERS[0]) != USERS[0]:
        if os.getuid():
            pytest.skip("the tests already run as an ordinary user")
        user = pwd.getpwnam("nobody")
    top = Path(tempfile.mkdtemp(prefix="site-")).resolve()  # `tmp_path` is closed to other users
    top.chmod(0o755)  # For root, database servers run as their own users.
    made = Site(top, user)
    try:
        with contextlib.suppress(PermissionError):
            if user is None or made.python("-c", "import demi.core.errors")[0] == 0:
                user = None
        if user is not None:
            pytest.skip("another user cannot run this Python environment")
        yield made
    finally:
        for server in made.servers:
            server.close()
        shutil.rmtree(top, ignore_errors=True)
