"""Start real database servers outside demi, each in a folder of its own and reachable only by its socket."""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator
from getpass import getuser
from pathlib import Path

from needs import require_program

from demi.interpose.processes.programs.launch import ids_of
from demi.servers.data_folders import Data, cached_folder
from demi.servers.databases import DATABASES
from demi.servers.installed import installed

START_ATTEMPTS = 1200


@contextlib.contextmanager
def scratch_server(name: str, checks_rights: bool = False) -> Iterator[list[str]]:
    """Run a server with the database `shop`, and yield the command of a client that reads from stdin.

    MariaDB lets everyone do everything, unless it `checks_rights`.
    """
    kind = DATABASES[name]
    require_program(kind.program)
    program = installed(kind.program)
    with tempfile.TemporaryDirectory() as path:
        folder = Path(path)
        if kind.initialize is not None:
            data = cached_folder(program, kind.initialize, Data("ann", "shop"))
            shutil.copytree(data, folder, dirs_exist_ok=True)
        groups, uid, gid = ids_of(kind.runs_as) or (None, None, None)
        if uid is not None:
            for file in (folder, *folder.rglob("*")):
                os.chown(file, uid, gid)
        options, client, ping = {
            "postgres": (
                ["-D", "data", "-k", path, "--listen_addresses=", "--fsync=off"],
                kind.asking(path, 0, Data("ann", "shop")),
                "select 1;",
            ),
            "mariadb": (
                [
                    *(o for o in kind.options if o != "--skip-grant-tables" or not checks_rights),
                    f"--datadir={path}/data",
                    "--skip-networking",
                    f"--user={getuser()}",
                ],
                [
                    *(
                        "mariadb",
                        "--no-defaults",
                        f"--socket={path}/data/db.sock",
                        "--user=root",
                        "--batch",
                        "--raw",
                    ),
                    *("--skip-column-names", "--delimiter=//", "shop"),
                ],
                "select 1 //",
            ),
            "redis": (
                ["--port", "0", "--unixsocket", "db.sock", "--save", ""],
                ["redis-cli", "-s", f"{path}/db.sock"],
                "ping",
            ),
        }[name]
        server = subprocess.Popen(
            [program, *options],
            cwd=folder,
            user=uid,
            group=gid,
            extra_groups=groups,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        try:
            for _ in range(START_ATTEMPTS):
                assert server.poll() is None, f"{name} ended during its start"
                if run_client(client, ping) in ("1", "PONG"):
                    break
                time.sleep(0.05)
            yield client
        finally:
            server.send_signal(signal.SIGQUIT if name == "postgres" else signal.SIGKILL)
            server.wait()


def run_client(client: list[str], text: str) -> str:
    """Send text to a client, and return all that it prints."""
    done = subprocess.run(client, input=f"{text}\n".encode(), capture_output=True, check=False)
    return (done.stdout + done.stderr).decode("utf-8", "replace").strip()
