"""Create the initial data folder of a database server once, and cache it for all later runs.

Each run copies such a folder, so the servers are configured to make it small. Every user may log in with any
password: the server is reachable only inside the run.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import tempfile
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from getpass import getuser
from hashlib import blake2b
from pathlib import Path

from demi.core.errors import TargetError
from demi.databases.model import quote_name
from demi.interpose.processes.programs.launch import ids_of
from demi.interpose.processes.programs.project_files import copy_data
from demi.servers.installed import installed
from demi.servers.sql_scripts import mysql_statements, postgres_statements

SMALL_MARIADB_LOG = "--innodb-log-file-size=4M"
SMALL_MYSQL_LOG = "--innodb-redo-log-capacity=8M"
LAST_USE_SUFFIX = ".used"
"""Ends the name of a file beside each cached folder, whose modification time tells its last use."""
MAX_IDLE_FOLDERS = 8  # each has about 30 MB
IN_USE_SECONDS = 3600.0
"""How long after its last use a folder may still be being copied."""
_FORMAT = 2
"""Part of the cache's key. Folders from before this one may lack statements of their schema."""


@dataclass(frozen=True, slots=True)
class Data:
    """What a new data folder contains."""

    user: str = ""
    database: str = ""
    schema: str = ""
    """SQL statements to run in the database."""


Initializer = Callable[[str, Path, Data], None]
"""Fills an empty folder, given the path of the server program, the folder and the data."""


def cached_folder(program: str, initialize: Initializer, data: Data) -> Path:
    """Return the data folder for this program and data, and create it if it is not cached."""
    version = [os.path.realpath(program), os.stat(program).st_mtime_ns]
    key = json.dumps(
        [*version, data.user, data.database, data.schema, *[_FORMAT] * bool(data.schema)]
    )
    cache = Path(tempfile.gettempdir()) / f"demi-{os.getuid()}-images"
    cache.mkdir(mode=0o700, exist_ok=True)
    if cache.stat().st_uid != os.getuid():
        raise TargetError(f"{cache} belongs to another user", remedy="set TMPDIR to another folder")
    cached = cache / blake2b(key.encode(), digest_size=8).hexdigest()
    last_use = cached.with_suffix(LAST_USE_SUFFIX)
    last_use.touch()
    if cached.is_dir():
        return cached
    _remove_idle_folders(cache, last_use.stat().st_mtime)
    with tempfile.TemporaryDirectory() as parent, tempfile.TemporaryDirectory(dir=cache) as staging:
        os.chmod(parent, 0o755)  # under root, the server's own user has to enter it
        folder = Path(parent) / "base"
        copy = Path(staging) / "copy"
        folder.mkdir()
        initialize(program, folder, data)
        try:
            shutil.copytree(folder, copy, symlinks=True, copy_function=copy_data)
        except OSError as error:
            raise TargetError(
                f"demi cannot store the server's initial data in {cache}: {error}"[:300],
                remedy=_FREE_SPACE,
            ) from None
        with suppress(OSError):  # another process was faster
            copy.rename(cached)
    return cached


_FREE_SPACE = "free some disk space, or set TMPDIR to a folder that has more"


def _remove_idle_folders(cache: Path, now: float) -> None:
    """Remove all but the newest unused folders, including those that killed processes have left."""
    last_uses = {}
    for path in cache.iterdir():
        with suppress(OSError):  # another process is removing it
            marker = path.with_suffix(LAST_USE_SUFFIX)
            last_uses[path] = (marker if marker.exists() else path).stat().st_mtime
    idle = [
        path for path, used in last_uses.items() if used < now - IN_USE_SECONDS and path.is_dir()
    ]
    for path in sorted(idle, key=lambda path: -last_uses[path])[MAX_IDLE_FOLDERS:]:
        shutil.rmtree(path, ignore_errors=True)
        path.with_suffix(LAST_USE_SUFFIX).unlink(missing_ok=True)


def _run(
    command: Sequence[str], folder: Path, user: str = "", stdin: str = "", failure: str = ""
) -> None:
    """Run a program to its end, as `user` if demi is root.

    Raises TargetError if it fails. The message begins with `failure`, by default with the program's name.
    """
    groups, uid, gid = ids_of(user) or (None, None, None)
    try:
        done = subprocess.run(
            command,
            check=False,
            cwd=folder,
            input=stdin,
            capture_output=True,
            encoding="utf-8",
            errors="replace",
            user=uid,
            group=gid,
            extra_groups=groups,
        )
    except OSError as error:
        raise TargetError(f"cannot run {command[0]}: {error.strerror}") from None
    errors = [line for line in done.stderr.splitlines() if "ERROR:" in line]
    if not done.returncode and not errors:
        return
    output = (done.stderr or done.stdout).strip()
    if "No space left" in output:
        raise TargetError(
            f"the disk is full, so demi cannot create the server's initial data in {folder.parent.parent}",
            remedy=_FREE_SPACE,
        )
    # The last line of initdb only says that it removes its folder again.
    causes = [line for line in output.splitlines() if re.search(r"FATAL|error", line, re.I)]
    lines = errors or causes or output.splitlines()[-1:]
    what = failure or f"{Path(command[0]).name} failed"
    raise TargetError(f"{what}: {' / '.join(lines) or done.returncode}"[:600])


def _for_single_user(statement: str) -> str:
    """Return a statement as input for `postgres --single -j`, where `;` and an empty line end a command."""
    if ";\n\n" in statement:  # Inside a function's body or a string, which must stay as it is.
        text = f"convert_from(decode('{statement.encode().hex()}', 'hex'), 'UTF8')"
        return f"DO $$ BEGIN EXECUTE {text}; END $$;\n\n"
    return f"{statement}\n;\n\n"


def _for_bootstrap(statement: str, delimiter: str) -> str:
    """Return a statement as input for MySQL or MariaDB in their bootstrap mode."""
    if delimiter == ";":
        return f"{statement};\n"
    return f"DELIMITER {delimiter}\n{statement}{delimiter}\nDELIMITER ;\n"


def initialize_postgres(program: str, folder: Path, data: Data) -> None:
    """Create a PostgreSQL cluster in `folder/data`, with the user, database and schema."""
    user = data.user or "postgres"
    database = data.database or user
    if (ids := ids_of("postgres")) is not None:  # PostgreSQL refuses to run as root
        os.chown(folder, *ids[1:])
    initdb = str(Path(os.path.realpath(program)).with_name("initdb"))
    version = subprocess.run([initdb, "--version"], capture_output=True, text=True, check=False)
    options = [
        "-D",
        "data",
        "-A",
        "trust",
        "-U",
        user,
        "--no-sync",
        "-E",
        "UTF8",
        "--locale=C.UTF-8",
    ]
    if not re.search(r" (9|10)\.", version.stdout):  # older versions know only one segment size
        options.append("--wal-segsize=1")
    _run([initdb, *options], folder, "postgres")
    with (folder / "data/pg_hba.conf").open("a", encoding="utf-8") as file:
        file.write("host all all all trust\n")
    single_user = [program, "--single", "-D", "data", "-c", "fsync=off"]
    if database != "postgres":
        create = f"CREATE DATABASE {quote_name(database)}\n"
        _run([*single_user, "postgres"], folder, "postgres", create)
    if data.schema:
        schema = "".join(map(_for_single_user, postgres_statements(data.schema)))
        _run(
            [*single_user, "-j", database],
            folder,
            "postgres",
            schema,
            "PostgreSQL refuses the schema",
        )


def _write_schema_file(folder: Path, data: Data, first: str = "") -> Path:
    """Write the SQL that creates the database and its schema to `schema.sql`, and return its path."""
    database = f"create database {data.database}; use {data.database}"
    file = folder / "schema.sql"
    statements = [
        one for script in (first, database, data.schema) for one in mysql_statements(script)
    ]
    file.write_text("".join(_for_bootstrap(*statement) for statement in statements), "utf-8")
    return file


def initialize_mariadb(program: str, folder: Path, data: Data) -> None:
    """Create the data folder of MariaDB in `folder/data`, with the database and schema."""
    script = (
        installed("mariadb-install-db") or installed("mysql_install_db") or "mariadb-install-db"
    )
    options = [
        "--no-defaults",
        SMALL_MARIADB_LOG,
        f"--datadir={folder}/data",
        f"--user={getuser()}",
    ]
    if data.schema:
        options.append(f"--extra-file={_write_schema_file(folder, data)}")
    _run([script, *options, "--auth-root-authentication-method=normal"], folder)
    if re.fullmatch(r"\w+", data.database) and not data.schema:
        (folder / "data" / data.database).mkdir()  # to MariaDB, a folder is a database


def initialize_mysql(program: str, folder: Path, data: Data) -> None:
    """Create the data folder of MySQL in `folder/data`, with the database and schema."""
    open_login = "create user root@'%' identified by ''; grant all on *.* to root@'%'"
    schema = _write_schema_file(folder, data, open_login)
    options = ["--no-defaults", f"--datadir={folder}/data", f"--user={getuser()}", SMALL_MYSQL_LOG]
    command = [program, *options, "--initialize-insecure", f"--init-file={schema}"]
    _run(command, folder, failure="MySQL cannot create its data folder")
