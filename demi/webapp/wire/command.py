"""Start a test command, tell whether its processes are at work, and end them all."""

from __future__ import annotations

import json
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from glob import glob
from pathlib import Path
from typing import Any

import psutil

from demi.confinement.policy import Router
from demi.databases.janitor import Janitor
from demi.webapp.wire.options import CommandOptions

_PACKAGE_FOLDER = Path(__file__).parents[3]
_MAIN = (
    "import sys; sys.path.append(sys.argv[1]); from demi.webapp.wire.launcher import main;"
    " sys.exit(main(sys.argv[2]))"
)


class RunningCommand:
    """The processes of a test command. They end with `close`, or when demi is killed.

    Args:
        options: The command.
        variables: What it gets besides the variables of the shell.
        ports: demi's own ports, to which it may always connect.
        route: Decides about its other connections; None if this system does not allow that.
        scratch: The only folder that it really changes, or "" if it may change any.
        output: The descriptor for its standard output, or None for demi's own.
    """

    def __init__(
        self,
        options: CommandOptions,
        variables: Mapping[str, str],
        ports: Sequence[int],
        route: Router | None,
        scratch: str,
        output: int | None,
    ) -> None:
        self._route = route
        self._pending = b""
        self.questions, theirs = socket.socketpair()
        """Readable when `answer` has to be called."""
        plan = {
            "command": options.command,
            "start": options.start,
            "server": options.server_address,
            "router": theirs.fileno() if route else None,
            "ports": ports,
            "scratch": scratch,
            "open": options.allows_outside,
        }
        with theirs:
            self._process = subprocess.Popen(
                [sys.executable, "-P", "-c", _MAIN, str(_PACKAGE_FOLDER), json.dumps(plan)],
                cwd=options.folder,
                env={**os.environ, **variables},
                pass_fds=[theirs.fileno()],
                stdin=subprocess.DEVNULL,
                stdout=output,
                start_new_session=True,
            )
        self._janitor = Janitor(lambda: _kill_all(self._process.pid))
        self._members: list[psutil.Process] = []

    @property
    def exit_code(self) -> int | None:
        """None while the command runs."""
        return self._process.poll()

    def answer(self) -> bool:
        """Say where a connection goes. Return False if no further question can come."""
        data = b""
        with suppress(ConnectionError):
            data = self.questions.recv(4096)
            *lines, self._pending = (self._pending + data).split(b"\n")
            for line in lines if self._route else ():
                assert self._route is not None
                self.questions.sendall(b"%d\n" % self._route(*json.loads(line)))
        return bool(data)

    def find_processes(self) -> None:
        """Look which processes the command consists of now. That is too slow for each `is_busy`."""
        with suppress(psutil.Error):
            self._members = psutil.Process(self._process.pid).children(recursive=True)

    def is_busy(self) -> bool | None:
        """Return whether one of its threads runs or wants to, or None where the system does not say."""
        files = [
            path for member in self._members for path in glob(f"/proc/{member.pid}/task/*/stat")
        ]
        if files:  # A thread that connects sleeps until the launcher has decided.
            files += glob(f"/proc/{self._process.pid}/task/*/stat")
        for path in files:
            with suppress(OSError), open(path, "rb", buffering=0) as file:
                if file.read(128).rpartition(b") ")[2][:1] in (b"R", b"D"):
                    return True
        return False if files else None

    def listens_at(self, port: int) -> bool:
        """Return whether one of its processes is the server at a port."""
        return any(one.laddr.port == port and not one.raddr for one in self._list_sockets())

    def connects_from(self, port: int) -> bool:
        """Return whether one of its processes has the client's end of a connection."""
        return any(one.laddr.port == port for one in self._list_sockets())

    def _list_sockets(self) -> Iterator[Any]:
        self.find_processes()
        for member in self._members:
            with suppress(psutil.Error):
                yield from member.net_connections("tcp")

    def close(self) -> None:
        """Kill all its processes."""
        self._janitor.clean_up()
        self._process.wait()
        self.questions.close()


def _kill_all(leader: int) -> None:
    """Kill a process group, and the descendants of its leader that have left it."""
    descendants = []
    with suppress(psutil.Error):
        descendants = psutil.Process(leader).children(recursive=True)
    with suppress(OSError):
        os.killpg(leader, signal.SIGKILL)
    for process in descendants:
        with suppress(psutil.Error):
            process.kill()
