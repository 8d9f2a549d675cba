"""Find the variables of an application and the addresses of its databases, from its folder.

Whoever starts an application by hand has its variables in a file or in the shell. Of the shell's variables,
only those that the project's files mention are passed on.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from demi.core.errors import TargetError
from demi.core.text_files import read_text, skim_text
from demi.servers.databases import DatabaseAddress, database_kind
from demi.servers.dotenv import read_variables
from demi.webapp.multiprocess.project import find_root

NO_SERVERS = "none"
"""The value of `--with` for an application that needs none of the servers that its files name."""
EXAMPLES = (
    ".env.example",
    ".env.sample",
    ".env.template",
    ".env.dist",
    "env.example",
    ".env.development",
)
"""The example files that are used when a project has no `.env`."""
_PROGRAMS = frozenset(
    (
        ".py",
        ".js",
        ".ts",
        ".mjs",
        ".cjs",
        ".go",
        ".rb",
        ".java",
        ".kt",
        ".rs",
        ".php",
    )
)
_SOURCES = _PROGRAMS | {
    ".json",
    ".toml",
    ".ini",
    ".cfg",
    ".conf",
    ".properties",
    ".txt",
    ".yaml",
    ".yml",
}
_ELSEWHERE = re.compile(
    r"^(\.|node_modules$|venv$|env$|tests?$|docs?$|dist$|build$|target$|__pycache__$)"
)
# of a folder, and of a file
_FILES_MAX = 2000
_BYTES_MAX = 200_000
_URL = re.compile(
    r"\b(?:postgres(?:ql)?|mysql|mariadb|rediss?|valkey)(?:\+\w+)?://[^\s\"'`<>(){},;]+"
)
_PLACE = re.compile(
    r"(?:(POSTGRES|POSTGRESQL|PG|MYSQL|MARIADB|REDIS|VALKEY|DB|DATABASE)_?)(?:HOST(?:NAME)?|SERVER)$"
)
_KINDS = {"POSTGRESQL": "postgres", "PG": "postgres", "DB": "", "DATABASE": ""}
OF_SHELLS = frozenset(
    (
        "PATH",
        "HOME",
        "USER",
        "SHELL",
        "PWD",
        "OLDPWD",
        "LANG",
        "TERM",
        "LOGNAME",
        "SHLVL",
        "TMPDIR",
        "TZ",
        "_",
        "PYTHONPATH",
        "VIRTUAL_ENV",
        "HOSTNAME",
        "EDITOR",
        "PAGER",
    )
)


@dataclass(frozen=True, slots=True)
class AppEnvironment:
    """The environment variables of an application, and the addresses of its databases."""

    variables: Mapping[str, str]
    addresses: Sequence[str]
    is_guess: bool = False
    """Whether no address was given anywhere, so that the servers follow only from the drivers."""


def detect_environment(
    folder: Path, wanted: Sequence[str] = (), passed: Sequence[str] = ()
) -> AppEnvironment:
    """Find the variables and database addresses in a project.

    Args:
        folder: The project.
        wanted: The kinds of server to add anyway, or the URLs at which the application looks for them.
        passed: Further variables of the shell to pass on. Raises TargetError for one that is not set.
    """
    for name in passed:
        if name not in os.environ:
            remedy = "set it in your shell, and give --env only its name"
            raise TargetError(
                f"the variable {name.partition('=')[0]} is not set", where="--env", remedy=remedy
            )
    urls = [entry for entry in wanted if "://" in entry]
    wanted = [entry.partition("://")[0].partition("+")[0] for entry in wanted]
    text = texts_of(folder)
    names = set(re.findall(r"\b[A-Z][A-Z0-9_]{2,}\b", text)) - OF_SHELLS
    names |= {"PYTHONPATH"}  # without it, a project with a src layout may not be found
    names |= {"DJANGO_SETTINGS_MODULE"}  # Django reads it, so the project need not mention it
    names |= {*passed}
    around = {name: value for name, value in os.environ.items() if name in names}
    variables = {**_written(folder), **around}
    if NO_SERVERS in wanted:
        return AppEnvironment(variables, [])
    found = [url for value in variables.values() for url in _URL.findall(value)]
    found += _in_parts(variables, text)
    said = _kinds(found)
    found += [url for url in _URL.findall(text) if not (_kinds([url]) & said or "$" in url)]
    there = _kinds(found)
    is_guess = not (found or wanted)
    needed = _by_driver(text) if is_guess else wanted
    for kind in map(database_kind, needed):
        if kind.name not in there:
            address, usual = _usual(kind.name, text)
            variables = {**usual, **variables}
            found.append(address)
            there.add(kind.name)
    # The first address of a kind decides its port, and which database is compared.
    found = [
        *urls,
        *(
            url
            for url in found
            if _port_of(url) in map(_port_of, urls) or not _kinds([url]) & _kinds(urls)
        ),
    ]
    return AppEnvironment(variables, [*dict.fromkeys(found)], is_guess and bool(found))


def _port_of(url: str) -> int:
    """Return the port of a database's URL, or 0 if it is none."""
    address = DatabaseAddress.of(url)
    return address.port or database_kind(address.kind).port if address else 0


def _kinds(addresses: Sequence[str]) -> set[str]:
    """Return the kinds of database server that these addresses refer to."""
    return {address.kind for address in map(DatabaseAddress.of, addresses) if address is not None}


@cache
def texts_of(folder: Path) -> str:
    """Return the concatenated text of a project's source and configuration files, top-level ones first."""
    return "\n".join(skim_text(path, TargetError) for path in _files(folder))


def programs_in(folder: Path) -> tuple[str, ...]:
    """Return the paths of a project's source files, in any language."""
    return tuple(str(path) for path in _files(folder.resolve()) if path.suffix in _PROGRAMS)


def sockets_in(folder: Path) -> list[str]:
    """Return the WebSocket paths that a project's source declares."""
    return re.findall(
        r"""(?:\.websocket|WebSocketRoute|\.ws)\(\s*["'](/[^"']*)""", texts_of(folder)
    )


def _files(folder: Path) -> Iterator[Path]:
    """Yield a project's source and configuration files, skipping dependencies, tests and large files."""
    count = 0
    for place, folders, files in os.walk(folder):
        folders[:] = sorted(folder for folder in folders if not _ELSEWHERE.match(folder))
        for name in sorted(files):
            path = Path(place, name)
            if path.suffix not in _SOURCES or "lock" in name or path.stat().st_size > _BYTES_MAX:
                continue
            count += 1
            if count > _FILES_MAX:
                return
            yield path


def _written(folder: Path) -> dict[str, str]:
    """Return the variables of `.env`, or else of an example file such as `.env.example`."""
    for name in (".env", *EXAMPLES):
        path = (find_root(folder) if name == ".env" else folder) / name
        if path.is_file():
            text = read_text(path, TargetError)
            return read_variables(text, os.path.relpath(path), TargetError, os.environ)
    return {}


def _in_parts(variables: Mapping[str, str], text: str) -> Iterator[str]:
    """Yield database URLs assembled from separate host, port, user and database variables."""
    variables = {name.upper(): value for name, value in variables.items()}
    for name, host in variables.items():
        match = _PLACE.match(name)
        if match is None or not host or "://" in host:
            continue
        stem = re.sub("(HOST(NAME)?|SERVER)$", "", name)
        kind = _KINDS.get(match[1], match[1].lower())
        if not kind:
            other = re.search(r"mysql|mariadb", text, re.I) and "postgres" not in text
            kind = "mysql" if other else "postgres"

        def said(*ends: str, stem: str = stem) -> str:
            """Return the value of the first variable that is set among `stem` plus each suffix, or ""."""
            return next((variables[stem + end] for end in ends if variables.get(stem + end)), "")

        user = said("USER", "USERNAME")
        port = said("PORT")
        yield (
            f"{kind}://{user}{'@' * bool(user)}{host}{':' * bool(port)}{port}"
            f"/{said('DB', 'NAME', 'DATABASE', 'DBNAME')}"
        )


_DRIVERS = {
    "postgres": ("postgresql", ("asyncpg", "psycopg2", "psycopg", "pg8000")),
    "mariadb": ("mysql", ("aiomysql", "asyncmy", "pymysql")),
}
"""For each kind of server, its SQLAlchemy scheme and the drivers that a project may use."""
_NAMED_BY = {
    "postgres": r"\b(psycopg2?|asyncpg|pg8000)\b|\"pg\"|lib/pq|\bpgx\b",
    "mysql": r"\b(pymysql|aiomysql|asyncmy|mysqlclient|MySQLdb|mysql\.connector|go-sql-driver)\b|\"mysql2?\"",
    "redis": r"\b(import|from) (redis|valkey)\b|\"(io)?redis\"|go-redis",
}
"""For each kind of server, a pattern that matches the source of a project that uses it."""


def asked_for(text: str) -> list[str]:
    """Return the names of the variables in which a project's source looks for a database URL."""
    return re.findall(r"\b([A-Z_]*(?:DATABASE|DB|SQL|POSTGRES|PG)[A-Z_]*(?:URL|URI|DSN))\b", text)


def _by_driver(text: str) -> list[str]:
    """Return the kinds of server whose drivers a project's source mentions."""
    return [kind for kind, sign in _NAMED_BY.items() if re.search(sign, text, re.I)]


_LIBPQ = {
    "PGHOST": "localhost",
    "PGUSER": "postgres",
    "PGPASSWORD": "postgres",
    "PGDATABASE": "app",
}


def _usual(kind: str, text: str) -> tuple[str, dict[str, str]]:
    """Return a default URL for a kind of server, and the variables that pass it to the application.

    `text` is the project's source, from which the driver is chosen.
    """
    scheme, drivers = _DRIVERS.get(kind, (kind, ()))
    if scheme == kind:
        return f"{kind}://localhost/0", {f"{kind.upper()}_URL": f"{kind}://localhost/0"}
    if re.search("sqlalchemy|sqlmodel", text, re.I):
        used = next(
            (driver for driver in drivers if re.search(rf"\b{driver}\b", text, re.I)), "psycopg2"
        )
        scheme += f"+{used}" if used != "psycopg2" else ""
    who = "postgres:postgres" if kind == "postgres" else "root:root"
    address = f"{scheme}://{who}@localhost/app"
    said = dict.fromkeys(["DATABASE_URL", *asked_for(text)], address)
    return address, {**said, **(_LIBPQ if kind == "postgres" else {})}
