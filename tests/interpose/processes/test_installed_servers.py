"""Servers as they are installed: each starts, answers a client, and does the same in every run."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from getpass import getuser
from glob import glob
from pathlib import Path
from typing import NamedTuple

import pytest

import demi
from demi.interpose.processes.programs.launch import missing
from demi.interpose.processes.programs.program import Server
from demi.interpose.processes.world import ProcessWorld


class Installed(NamedTuple):
    """A server.  server: its command; prepare: makes its files in a folder.

    client: a command, whose answer has a pattern.
    """

    server: str
    client: str
    answer: str
    user: str = ""
    prepare: Callable[[Path], None] = lambda folder: None


def found(program: str) -> str | None:
    """Where Debian, or an environment of conda, has a program."""
    versions = sorted(glob("/usr/lib/postgresql/*/bin"))
    return shutil.which(program, path=os.pathsep.join([os.environ["PATH"], "/usr/sbin", *versions]))


def cluster(folder: Path) -> None:
    """A new cluster of PostgreSQL, which refuses root."""
    user = "postgres" if os.getuid() == 0 else None
    if user:
        shutil.chown(folder, user)
    command = [found("initdb") or "", "-D", "data", "-A", "trust", "-U", "postgres", "--no-sync"]
    subprocess.run(command, cwd=folder, user=user, check=True, stdout=subprocess.DEVNULL)
    with open(folder / "data/pg_hba.conf", "a", encoding="utf-8") as file:
        file.write("host all all all trust\n")


SMALL = "--innodb-log-file-size=4M"  # each run copies its files


def database(folder: Path) -> None:
    """The tables of a new MariaDB."""
    command = ["mariadb-install-db", "--no-defaults", SMALL, f"--datadir={folder}/data"]
    subprocess.run(
        [*command, "--auth-root-authentication-method=normal", f"--user={getuser()}"],
        check=True,
        stdout=subprocess.DEVNULL,
    )


def mysql(folder: Path) -> None:
    """The tables of a new MySQL, and a user who may come from other machines."""
    program, data = found("mysqld"), f"--datadir={folder}/data"
    version = subprocess.run([program, "--version"], check=True, capture_output=True, text=True)
    if "MariaDB" in version.stdout:
        pytest.skip("mysqld is that of MariaDB")
    (folder / "users.sql").write_text(
        "create user root@'%'; grant all on *.* to root@'%';", "utf-8"
    )
    new = [program, "--no-defaults", "--initialize-insecure", f"--user={getuser()}", data]
    subprocess.run([*new, "--innodb-redo-log-capacity=8M"], check=True, stderr=subprocess.DEVNULL)


HELLO = """
import socket, struct, sys, time
document = b"\\x10hello\\0\\1\\0\\0\\0\\2$db\\0\\6\\0\\0\\0admin\\0\\0"
message = struct.pack("<IBI", 0, 0, 4 + len(document)) + document
connection = socket.socket()
while connection.connect_ex((sys.argv[1], 27017)):  # it is not ready yet
    connection = time.sleep(1) or socket.socket()
connection.sendall(struct.pack("<4I", 16 + len(message), 1, 0, 2013) + message)
print(connection.recv(9999))
"""


def documents(folder: Path) -> None:
    """An empty folder for MongoDB, and a client without its library."""
    (folder / "data").mkdir()
    (folder.parent / "hello.py").write_text(HELLO, "utf-8")


SERVERS = {
    "PostgreSQL": Installed(
        "postgres -D data -c listen_addresses=* -c unix_socket_directories=",
        "psql -h {n1} -U postgres -Atc 'select 6 * 7, gen_random_uuid(), now()'",
        r"^42\|[0-9a-f-]{36}\|2023-11-14 22:13:",
        user="postgres",
        prepare=cluster,
    ),
    "nginx": Installed(
        "nginx -g 'daemon off;'",
        "curl -s -f -m 30 http://{n1}/",
        r"Welcome to nginx!",
    ),
    "MariaDB": Installed(
        f"""sh -c 'exec "$0" "$@" --datadir="$PWD/data"' mariadbd --no-defaults {SMALL} --user={getuser()}
        --socket=db.sock --skip-grant-tables --bind-address=0.0.0.0""",
        "mariadb --no-defaults --skip-ssl -N -h {n1} -u root -e 'select 6 * 7, uuid(), now()'",
        r"^42\t[0-9a-f-]{36}\t2023-11-14 22:13:",
        prepare=database,
    ),
    "MySQL": Installed(
        f"""sh -c 'exec "$0" "$@" --datadir="$PWD/data" --init-file="$PWD/users.sql"' mysqld --no-defaults
        --user={getuser()} --innodb-redo-log-capacity=8M --socket=db.sock --mysqlx=OFF""",
        f"""sh -c 'sleep 10; exec {found("mysql")} --no-defaults -N -u root -h "$0" -e "$1"' {{n1}}
        'select 6 * 7, uuid(), now()'""",
        r"^42\t[0-9a-f-]{36}\t2023-11-14 22:13:",
        prepare=mysql,
    ),
    "Consul": Installed(
        "consul agent -dev -client=0.0.0.0",
        "curl -s -f -m 30 http://{n1}:8500/v1/agent/members",
        r"'Name', 'n1'",
    ),
    "MongoDB": Installed(
        "mongod --dbpath data --bind_ip_all",
        f"{sys.executable} -S hello.py {{n1}}",
        r"isWritablePrimary\\x00\\x01.*topologyVersion",
        prepare=documents,
    ),
}


@pytest.fixture
def place() -> Iterator[Path]:
    """A folder that other users may enter."""
    with tempfile.TemporaryDirectory() as folder:
        os.chmod(folder, 0o755)
        yield Path(folder)


@pytest.mark.slow
@pytest.mark.parametrize("name", SERVERS)
def test_an_installed_server_answers_and_repeats(name: str, place: Path) -> None:
    one = SERVERS[name]
    words = shlex.split(one.server)
    program = 3 if words[0] == "sh" else 0
    path = found(words[program])
    if path is None or missing()[0]:
        pytest.skip(missing()[0] or f"{name} is not installed")
    if name == "nginx" and os.getuid():
        pytest.skip("the configuration of the nginx package writes to folders of root")
    words[program] = path
    (place / "base").mkdir()
    one.prepare(place / "base")
    world = ProcessWorld(
        {"n1": Server(words, folder="base", user=one.user), "c1": Server()},
        inputs={"ask": lambda args: one.client},
        beside=place,
        start_date="2023-11-14T22:13:20",  # MySQL's new certificates would move it to today.
    )
    runs = []
    try:
        for _ in range(2):
            log = [world.reset(0).log]
            world.take(world.offer([demi.input("c1", "ask")])[0])
            while not (ended := [e for e in world.outputs[1].journal.events if e.type != "invoke"]):
                log.append(world.take(world.enabled()[0]).log)
            assert re.search(one.answer, str(ended[0].value)), ended
            runs.append((log, world.digest()))
    finally:
        world.close()
    assert runs[0] == runs[1]
