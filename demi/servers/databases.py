"""Servers that keep the state of applications: found where they are installed, begun with a folder of data
that is made once, and brought back to the rows that they had.

A server has many tables and few rows after its start, so writing these down and putting them
back is a hundred times cheaper than another start.

Any password is the right one.  `StoredRows` ask a server by a client program that reads lines, such as psql:
each question is one message, and the last line of its answer is `DONE`.  Rows go by DELETE: TRUNCATE makes
new files, which costs more than a run.

Not here: images of containers (`images.py`), when rows are kept and put back (`demi/fuzzer`).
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
from glob import glob
from hashlib import blake2b
from pathlib import Path
from typing import Any, Protocol
from urllib.parse import unquote

from demi.core.errors import TargetError, nearest
from demi.interpose.processes.launch import ids_of
from demi.interpose.processes.program import INSTALLS, Server, copy_data
from demi.machine.addresses import is_local

Ask = Callable[[str], Sequence[str]]
"""A question for the client program -> the lines of its answer.  Raises TargetError for an error."""
DONE = "demi: done"
KEPT = "demi_kept"


class StoredRows(Protocol):
    """What is stored in a server.  place: where that is kept, in the server itself."""

    def __init__(self, ask: Ask, place: str = KEPT) -> None: ...

    question: str
    """What shows all that is stored, in one line: table, or key -> what it has."""

    def keep(self) -> None:
        """Note what is stored now, and how to find it."""

    def restore(self) -> None:
        """Store again what was kept, and nothing else."""


def shown(rows: StoredRows, ask: Ask) -> dict[str, Any]:
    """What is stored now."""
    text = "".join(ask(rows.question))
    return {name: found or [] for name, found in json.loads(text or "{}").items()}


@dataclass(frozen=True, slots=True)
class Data:
    """What a new folder of data has.  schema: SQL of the first database, without `;` in its texts."""

    user: str = ""
    database: str = ""
    schema: str = ""


@dataclass(frozen=True, slots=True)
class DatabaseAddress:
    """Where an application looks for a server.  kind: a key of `DATABASES`.  port: 0 for the usual one."""

    kind: str
    host: str = "localhost"
    port: int = 0
    data: Data = Data()

    @classmethod
    def of(cls, text: str) -> DatabaseAddress | None:
        """Of `postgresql+psycopg://ann:secret@db:5432/shop`, or `host=db dbname=shop`; None for others."""
        if "://" not in text:
            given = dict(re.findall(r"(\w+)\s*=\s*'?([^\s']*)", text))
            if not given.keys() & {"host", "dbname", "hostaddr"}:
                return None
            data = Data(given.get("user", ""), given.get("dbname", ""))
            host = given.get("hostaddr") or given.get("host", "")
            return cls("postgres", _host(host), _number(given.get("port", "")), data)
        scheme, _, rest = text.removeprefix("jdbc:").partition("://")
        name = scheme.lower().partition("+")[0].replace("rediss", "redis")
        kind = next((one for one in DATABASES.values() if name in one.schemes), None)
        if kind is None:
            return None
        place, _, path = rest.partition("?")[0].partition("/")
        who, _, host = place.rpartition("@")
        host, _, port = host.partition(",")[0].partition(":")  # the first of several
        return cls(
            kind.name,
            _host(host),
            _number(port),
            Data(unquote(who.partition(":")[0]), unquote(path)),
        )


def _host(text: str) -> str:
    """A path is that of a Unix socket on the same machine."""
    return "localhost" if not text or text.startswith(("/", "%2F")) or is_local(text) else text


def _number(text: str) -> int:
    return int(text) if text.isdigit() else 0


@dataclass(frozen=True, slots=True)
class DatabaseKind:
    """One kind of server.

    program: of the server.  port: where it listens if nobody says.
    schemes: of its addresses, as in `postgresql://`.  options: the least that it needs here.
    make(program, folder, data) makes a new folder of data, None for a server without one.
    runs_as: who it runs as when demi is root.  slow: it does not listen yet in its first step.
    whole_path: it wants that of its data, which only the run knows.
    places: it can keep rows at several.
    client: a program that reads questions, with `{host}`, `{port}`, `{user}` and `{database}`.
    """

    name: str
    program: str
    port: int
    schemes: Sequence[str]
    options: Sequence[str]
    client: Sequence[str]
    rows: type[StoredRows]
    port_option: str = "--port={}"
    make: Callable[[str, Path, Data], None] | None = None
    runs_as: str = ""
    slow: bool = False
    places: bool = True
    whole_path: bool = False

    def find(self) -> str:
        """The path of the server.  Raises TargetError where it is not installed."""
        found = place_of_program(self.program)
        if self.make is _make_mysql and "mariadb" in os.path.realpath(found):
            raise TargetError(
                f"{self.program} is not installed: {found} is MariaDB",
                remedy=f"{INSTALLS[self.program]}, and have it first in PATH",
            )
        return found

    def server(self, data: Data, words: Sequence[str] = (), port: int = 0) -> Server:
        """The server with a folder of such data.  words: more of its options.  port: 0 for the usual one."""
        program = self.find()
        command = [program, *self.options, *words]
        if port and port != self.port:
            command.append(self.port_option.format(port))
        if self.make is None:
            return Server(command)
        folder = _folder_of(program, self.make, data)
        if self.whole_path:
            whole = 'exec "$0" "$@" --datadir="$PWD/data"'
            command = ["sh", "-c", whole, *command, f"--user={getuser()}"]
        return Server(command, folder=str(folder), user=self.runs_as)

    def asking(self, host: str, port: int, data: Data) -> list[str]:
        """The command of a client that reads questions for `rows`."""
        user = data.user or "postgres"
        given = {
            "host": host,
            "port": port or self.port,
            "user": user,
            "database": data.database or (user if self.name == "postgres" else "mysql"),
        }
        program, *words = self.client
        return [installed(program) or program, *(word.format(**given) for word in words)]


SYSTEM = ("/usr/sbin",)  # where Debian has servers, which is not in the PATH of users


def installed(program: str) -> str | None:
    """Where Debian, or an environment of conda, has a program."""
    versions = glob("/usr/lib/postgresql/*/bin")
    versions.sort(key=lambda path: float(path.split("/")[4]), reverse=True)
    return shutil.which(program, path=os.pathsep.join([os.environ["PATH"], *SYSTEM, *versions]))


def place_of_program(program: str) -> str:
    """Its path.  Raises TargetError where it is not installed."""
    found = installed(program)
    if found is None:
        raise TargetError(f"{program} is not installed", remedy=INSTALLS[program])
    return found


# ---- folders of data, made once


def _folder_of(program: str, make: Callable[[str, Path, Data], None], data: Data) -> Path:
    """The folder for such a server, which each run copies."""
    about = [
        os.path.realpath(program),
        os.stat(program).st_mtime_ns,
        data.user,
        data.database,
        data.schema,
    ]
    base = Path(tempfile.gettempdir()) / f"demi-{os.getuid()}-images"
    base.mkdir(mode=0o700, exist_ok=True)
    if base.stat().st_uid != os.getuid():
        raise TargetError(f"{base} belongs to another user", remedy="set TMPDIR to another folder")
    place = base / blake2b(json.dumps(about).encode(), digest_size=8).hexdigest()
    place.with_suffix(USED).touch()
    if place.is_dir():
        return place
    _prune(base, place.with_suffix(USED).stat().st_mtime)
    with tempfile.TemporaryDirectory() as parent:  # other users may enter it
        os.chmod(parent, 0o755)
        folder = Path(parent) / "base"
        folder.mkdir()
        make(program, folder, data)
        whole = Path(tempfile.mkdtemp(dir=base))
        shutil.copytree(folder, whole, True, copy_function=copy_data, dirs_exist_ok=True)
    try:
        whole.rename(place)
    except OSError:  # another process was faster
        shutil.rmtree(whole)
    return place


USED = ".used"  # a file beside each folder, whose date says when
FOLDERS_MAX = 8  # that nobody uses; one has some 30 MB
IN_USE = 3600.0  # seconds since somebody began to copy it


def _prune(base: Path, now: float) -> None:
    """Remove folders that nobody uses, but for the newest, and what killed processes have left."""
    last = {}
    for place in base.iterdir():
        with suppress(OSError):  # another process removes it, too
            used = place.with_suffix(USED)
            last[place] = (used if used.exists() else place).stat().st_mtime
    idle = [one for one, date in last.items() if date < now - IN_USE and one.is_dir()]
    for place in sorted(idle, key=lambda one: -last[one])[FOLDERS_MAX:]:
        shutil.rmtree(place, ignore_errors=True)
        place.with_suffix(USED).unlink(missing_ok=True)


def _run(
    command: Sequence[str], folder: Path, user: str = "", given: str = "", wrong: str = ""
) -> None:
    """A program to its end.  wrong: what is said where it failed, by default its name."""
    ids = ids_of(user)
    try:
        done = subprocess.run(
            command, check=False, cwd=folder, input=given, capture_output=True, text=True,
            user=ids and ids[1], group=ids and ids[2], extra_groups=ids and ids[0],
        )  # fmt: skip
    except OSError as error:
        raise TargetError(f"cannot run {command[0]}: {error.strerror}") from None
    refused = [line for line in done.stderr.splitlines() if "ERROR:" in line]
    if done.returncode or refused:
        said = refused or (done.stderr or done.stdout).strip().splitlines()[-1:]
        what = wrong or f"{Path(command[0]).name} failed"
        raise TargetError(f"{what}: {' / '.join(said) or done.returncode}"[:600])


def _make_postgres(program: str, folder: Path, data: Data) -> None:
    user = data.user or "postgres"
    name = data.database or user
    if (ids := ids_of("postgres")) is not None:  # it refuses root
        os.chown(folder, *ids[1:])
    made = str(Path(os.path.realpath(program)).with_name("initdb"))
    version = subprocess.run([made, "--version"], capture_output=True, text=True, check=False)
    old = re.search(r" (9|10)\.", version.stdout) is not None  # these know one size only
    small = [] if old else ["--wal-segsize=1"]  # each run copies its files
    given = ["-D", "data", "-A", "trust", "-U", user, "--no-sync", "-E", "UTF8", "--locale=C.UTF-8"]
    _run([made, *given, *small], folder, "postgres")
    with (folder / "data/pg_hba.conf").open("a", encoding="utf-8") as file:
        file.write("host all all all trust\n")
    alone = [program, "--single", "-D", "data", "-c", "fsync=off"]
    if name != "postgres":
        _run([*alone, "postgres"], folder, "postgres", f"CREATE DATABASE {_quoted(name)}\n")
    if data.schema:
        _run(
            [*alone, name], folder, "postgres", _lines(data.schema), "PostgreSQL refuses the schema"
        )


def _lines(*statements: str) -> str:
    """SQL with each statement in a line of its own, as servers read it that are not yet running."""
    lines = [" ".join(one.split()) for text in statements for one in text.split(";")]
    return "".join(f"{one};\n" for one in lines if one)


def _make_mariadb(program: str, folder: Path, data: Data) -> None:
    made = installed("mariadb-install-db") or installed("mysql_install_db") or "mariadb-install-db"
    options = ["--no-defaults", _SMALL, f"--datadir={folder}/data", f"--user={getuser()}"]
    if data.schema:
        text = _lines(f"create database {data.database}; use {data.database}", data.schema)
        (folder / "schema.sql").write_text(text, "utf-8")
        options.append(f"--extra-file={folder}/schema.sql")
    _run([made, *options, "--auth-root-authentication-method=normal"], folder)
    if re.fullmatch(r"\w+", data.database) and not data.schema:
        (folder / "data" / data.database).mkdir()  # which is all that makes a database


def _make_mysql(program: str, folder: Path, data: Data) -> None:
    everyone = "create user root@'%' identified by ''; grant all on *.* to root@'%'"
    text = _lines(everyone, f"create database {data.database}; use {data.database}", data.schema)
    (folder / "schema.sql").write_text(text, "utf-8")
    options = ["--no-defaults", f"--datadir={folder}/data", f"--user={getuser()}", _SMALL_MYSQL]
    given = ["--initialize-insecure", f"--init-file={folder}/schema.sql"]
    _run([program, *options, *given], folder, wrong="MySQL cannot make its data")


# ---- rows


def _quoted(name: str, mark: str = '"') -> str:
    return mark + name.replace(mark, mark * 2) + mark


_TABLES = """
select jsonb_build_array(s.nspname, c.relname, (select jsonb_agg(a.attname order by a.attnum)
from pg_attribute a where a.attrelid = c.oid and a.attnum > 0 and not a.attisdropped and a.attgenerated = ''))
from pg_class c join pg_namespace s on s.oid = c.relnamespace
where c.relkind = 'r' and s.nspname !~ '^pg_' and s.nspname !~ '^(information_schema|demi_kept)'
order by 1
"""
_SEQUENCES = """
select jsonb_build_array(schemaname, sequencename, last_value, start_value) from pg_sequences order by 1
"""


def _to_psql(*statements: str) -> str:
    """All in one message, and so in one transaction."""
    return r"\; ".join(" ".join(one.split()) for one in statements) + f";\n\\echo {DONE}"


class PostgresRows:
    """By psql.  A restore goes by no trigger and no foreign key."""

    def __init__(self, ask: Ask, place: str = KEPT) -> None:
        self._ask, self._place = ask, place
        self.question, self._back = _to_psql("select '{}'"), _to_psql("select 1")

    def keep(self) -> None:
        tables = [json.loads(one) for one in self._ask(_to_psql(_TABLES))]
        numbers = [json.loads(one) for one in self._ask(_to_psql(_SEQUENCES))]
        kept = [f"drop schema if exists {self._place} cascade", f"create schema {self._place}"]
        back = ["set local session_replication_role = replica", "set local lock_timeout = '2s'"]
        filled, shows = [], []
        for at, (schema, table, columns) in enumerate(tables):
            name, there = f"{_quoted(schema)}.{_quoted(table)}", f'{self._place}."{at}"'
            listed = ", ".join(map(_quoted, columns or ()))
            kept.append(f"create table {there} as table {name}")
            back.append(f"delete from {name}")
            if listed:
                filled.append(
                    f"insert into {name} ({listed}) overriding system value select {listed} from {there}"
                )
            said = _literal(table if schema == "public" else f"{schema}.{table}")
            shows.append(f"select {said}, jsonb_agg(to_jsonb(t) order by t::text) from {name} t")
        for schema, sequence, last, start in numbers:
            name = _literal(f"{_quoted(schema)}.{_quoted(sequence)}")
            filled.append(
                f"select setval({name}, {start if last is None else last}, {last is not None})"
            )
        self._ask(_to_psql(*kept))
        self._back = _to_psql(*back, *filled)
        if shows:
            every = " union all ".join(shows)
            self.question = _to_psql(f"select jsonb_object_agg(t.n, t.r) from ({every}) t(n, r)")

    def restore(self) -> None:
        self._ask(self._back)


def _literal(text: str) -> str:
    return "'" + text.replace("'", "''") + "'"


_COLUMNS = """
select json_array(table_name, (select auto_increment from information_schema.tables t
  where t.table_schema = c.table_schema and t.table_name = c.table_name),
  json_arrayagg(column_name order by ordinal_position)) from information_schema.columns c
where table_schema = database() and is_generated = 'NEVER' and table_name in (
  select table_name from information_schema.tables
  where table_schema = database() and table_type = 'BASE TABLE')
group by table_name
"""


def _to_mariadb(*statements: str) -> str:
    """What stands before `//` is sent in one message."""
    return "; ".join(" ".join(one.split()) for one in (*statements, f"select '{DONE}'")) + " //"


class MariadbRows:
    """By the client of MariaDB."""

    def __init__(self, ask: Ask, place: str = KEPT) -> None:
        self._ask, self._place = ask, place
        self.question, self._back = _to_mariadb("select '{}'"), _to_mariadb()

    def keep(self) -> None:
        tables = [json.loads(one) for one in self._ask(_to_mariadb(_COLUMNS))]
        kept = [f"drop database if exists {self._place}", f"create database {self._place}"]
        back, shows = ["set foreign_key_checks = 0"], []
        for name, number, columns in tables:
            table = _quoted(name, "`")
            there = f"{self._place}.{table}"
            listed = ", ".join(_quoted(one, "`") for one in columns)
            kept.append(f"create table {there} as select * from {table}")
            back += [
                f"delete from {table}",
                f"insert into {table} ({listed}) select {listed} from {there}",
            ]
            if number is not None:
                back.append(f"alter table {table} auto_increment = {number}")
            pairs = ", ".join(f"{_literal(one)}, {_quoted(one, '`')}" for one in columns)
            said = f"(select json_arrayagg(json_object({pairs})) from {table})"
            shows.append(f"{_literal(name)}, {said}")
        self._ask(_to_mariadb(*kept))
        self._back = _to_mariadb(*back, "set foreign_key_checks = 1")
        self.question = _to_mariadb(f"select json_object({', '.join(shows)})")

    def restore(self) -> None:
        self._ask(self._back)


_COPY = """
for d = 0, 7 do
  redis.call('SELECT', d + tonumber(ARGV[2])) redis.call('FLUSHDB')
  redis.call('SELECT', d + tonumber(ARGV[1]))
  for _, k in ipairs(redis.call('KEYS', '*')) do redis.call('COPY', k, k, 'DB', d + tonumber(ARGV[2])) end
end
redis.call('SELECT', 0) return ARGV[3]
"""
_KEYS = """
local r = {}
for d = 0, 7 do
  redis.call('SELECT', d)
  for _, k in ipairs(redis.call('KEYS', '*')) do
    local t, v = redis.call('TYPE', k).ok, 0
    if t == 'string' then v = redis.call('GET', k)
    elseif t == 'hash' then v = redis.call('HGETALL', k)
    elseif t == 'list' then v = redis.call('LRANGE', k, 0, -1)
    elseif t == 'set' then v = redis.call('SMEMBERS', k) table.sort(v)
    elseif t == 'zset' then v = redis.call('ZRANGE', k, 0, -1, 'WITHSCORES') end
    r[d == 0 and k or d .. ' ' .. k] = v
  end
end
redis.call('SELECT', 0) return {cjson.encode(r), ARGV[1]}
"""


def _to_redis(script: str, *words: object) -> str:
    text = " ".join(script.split()).replace('"', '\\"')
    return f'EVAL "{text}" 0 {" ".join(map(str, words))} "{DONE}"'


class RedisRows:
    """By redis-cli.  What was kept lies in the upper eight of the sixteen databases."""

    def __init__(self, ask: Ask, place: str = KEPT) -> None:
        self._ask, self._place = ask, place
        self.question = _to_redis(_KEYS)

    def keep(self) -> None:
        self._ask(_to_redis(_COPY, 0, 8))

    def restore(self) -> None:
        self._ask(_to_redis(_COPY, 8, 0))


# ---- kinds

_SMALL = "--innodb-log-file-size=4M"  # each run copies its files
_SMALL_MYSQL = "--innodb-redo-log-capacity=8M"
_REDIS = ("--protected-mode", "no")
_MARIADB = (
    "--no-defaults",
    _SMALL,
    "--socket=db.sock",
    "--skip-grant-tables",
    "--bind-address=0.0.0.0",
)
_ASK_MARIADB = (
    "mariadb", "--no-defaults", "--host={host}", "--port={port}", "--user=root", "--skip-ssl", "--batch",
    "--raw", "--skip-column-names", "--unbuffered", "--delimiter=//", "{database}",
)  # fmt: skip
_ASK_REDIS = ("-h", "{host}", "-p", "{port}")
_MYSQL = "mysql", "mariadb"
DATABASES = {
    "postgres": DatabaseKind(
        "postgres", "postgres", 5432, ("postgres", "postgresql"),
        ("-D", "data", "-c", "listen_addresses=*"),
        ("psql", "-h", "{host}", "-p", "{port}", "-U", "{user}", "-d", "{database}", "-qAtX", "-f", "-"),
        PostgresRows, "--port={}", _make_postgres, "postgres",
    ),
    "mariadb": DatabaseKind(
        "mariadb", "mariadbd", 3306, _MYSQL, _MARIADB, _ASK_MARIADB, MariadbRows, make=_make_mariadb,
        slow=True, whole_path=True,
    ),
    "redis": DatabaseKind(
        "redis", "redis-server", 6379, ("redis",), _REDIS, ("redis-cli", *_ASK_REDIS),
        RedisRows, "--port {}", places=False,
    ),
    "valkey": DatabaseKind(
        "valkey", "valkey-server", 6379, ("valkey",), _REDIS, ("valkey-cli", *_ASK_REDIS),
        RedisRows, "--port {}", places=False,
    ),
}  # fmt: skip
MYSQL = DatabaseKind(
    "mysql", "mysqld", 3306, (),
    ("--no-defaults", _SMALL_MYSQL, "--socket=db.sock", "--bind-address=0.0.0.0", "--mysqlx=OFF"),
    _ASK_MARIADB, MariadbRows, make=_make_mysql, slow=True, whole_path=True,
)  # fmt: skip
"""MySQL itself.  In its place applications get MariaDB, which starts in a fifth of the time."""
DATABASES["mysql"] = DATABASES["mariadb"]
DATABASES["postgresql"] = DATABASES["postgres"]


def database_kind(name: str) -> DatabaseKind:
    """The kind of that name, as in `--with postgres`.  Raises TargetError with the nearest."""
    found = DATABASES.get(name)
    if found is None:
        raise TargetError(f"no server {name!r}", remedy=nearest(name, DATABASES))
    return found
