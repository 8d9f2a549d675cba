"""Hand the addresses of demi's proxies to a command, through the variables that applications usually read."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from demi.core.errors import DemiError, TargetError, UsageError, nearest
from demi.core.text_files import read_text, skim_text
from demi.databases.model import MYSQL, POSTGRES, REDIS
from demi.servers.databases import DatabaseAddress
from demi.servers.dotenv import read_variables
from demi.webapp.wire.stores import LOOPBACK, Store

_ENV_FILES = ".env", ".env.local", ".env.test", ".env.testing", ".env.test.local"
_MANIFESTS = (
    *("package.json", "go.mod", "Gemfile", "composer.json", "pom.xml", "build.gradle"),
    *("build.gradle.kts", "Cargo.toml", "mix.exs", "pyproject.toml", "requirements.txt"),
)
_PREFIXES = {POSTGRES: ("PG", "POSTGRES_"), MYSQL: ("MYSQL_",), REDIS: ("REDIS_",)}
_URL = re.compile(r"((?:jdbc:)?[\w+]+://)([^/?]*@)?[^/?@]*(/[^?]*)?(\?.*)?")
_SQL_PORT = re.compile(r"(?!.*(MONGO|REDIS))(.*_)?(DB|DATABASE|PG|POSTGRES|MYSQL)_?PORT")
_TLS_OPTION = re.compile(r"\b(sslmode)=[\w-]+")


def project_variables(folder: Path) -> dict[str, str]:
    """Return the variables of a project's `.env` files and of the shell."""
    found: dict[str, str] = {}
    for path in filter(Path.is_file, map(folder.joinpath, _ENV_FILES)):
        text = read_text(path, TargetError)
        # The project's own reader may know a syntax that demi's does not.
        with suppress(DemiError):
            found |= read_variables(text, path.name, TargetError, os.environ)
    return found | dict(os.environ)


def guess_sql_server(folder: Path, known: Mapping[str, str]) -> str:
    """Return the kind of SQL server in a project's `DATABASE_URL`, or else in its list of dependencies."""
    address = DatabaseAddress.of(known.get("DATABASE_URL", ""))
    if address is not None and address.kind in ("postgres", "mariadb"):
        return address.kind
    paths = filter(Path.is_file, map(folder.joinpath, _MANIFESTS))
    text = " ".join(skim_text(path, TargetError) for path in paths).lower()
    has_postgres = re.search(r"postgre|postgis|psycopg|\b(pg|pgx|pq)\b", text)
    return "mariadb" if re.search("mysql|mariadb", text) and not has_postgres else "postgres"


def make_variables(
    stores: Sequence[Store], proxy: str, known: Mapping[str, str], named: Sequence[str]
) -> dict[str, str]:
    """Return the variables that lead an application to demi. Raises UsageError.

    Args:
        stores: The databases, of which the first is the main one.
        proxy: The URL of the HTTP proxy.
        known: The project's variables. Those that hold the URL of a database are redirected.
        named: The values of `--env`.
    """
    main = stores[0]
    variables = {"DEMI_HTTP_PROXY": proxy, "HTTP_PROXY": proxy, "http_proxy": proxy}
    variables |= {"NO_PROXY": "", "no_proxy": ""}
    for store in reversed(stores):
        general = ("DB_", "DATABASE_") if store is main and store.engine != REDIS else ()
        for prefix in (*_PREFIXES[store.engine], *general):
            variables |= {f"{prefix}HOST": LOOPBACK, f"{prefix}PORT": str(store.port)}
            variables |= _login_variables(prefix, store, known)
            variables |= {} if prefix in ("PG", "DB_") else {f"{prefix}URL": store.url}
        if general:
            variables["TEST_DATABASE_URL"] = store.url
        if store.engine == POSTGRES:
            variables["PGSSLMODE"] = "disable"
    for name, value in known.items():
        url = _URL.fullmatch(value)
        address = DatabaseAddress.of(value)
        if url and address and (target := _store_for(address, stores)):
            variables[name] = _redirected(url, target)
    fields = {"url": main.url, "host": LOOPBACK, "port": str(main.port), "user": main.user}
    fields |= {"password": main.password, "database": main.name, "proxy": proxy}
    for store in stores:
        if store.engine == REDIS:
            fields |= {"redis_url": store.url, "redis_port": str(store.port)}
    return variables | dict(_fill(text, fields) for text in named)


def _store_for(address: DatabaseAddress, stores: Sequence[Store]) -> Store | None:
    """Return the first store of the kind that an address names."""
    port = {"postgres": 5432, "mariadb": 3306}.get(address.kind, 6379)
    return next((store for store in stores if store.kind.port == port), None)


def project_ports(stores: Sequence[Store], known: Mapping[str, str]) -> dict[int, Store]:
    """Return the ports at which a project's variables expect its databases, each with its stand-in.

    A tool such as a migrator may take the port from a variable that demi does not replace.
    """
    ports: dict[int, Store] = {}
    for name, value in sorted(known.items()):
        address = DatabaseAddress.of(value)
        if address and address.port and (store := _store_for(address, stores)):
            ports[address.port] = store
        elif _SQL_PORT.fullmatch(name) and value.isdecimal() and stores[0].engine != REDIS:
            ports.setdefault(int(value), stores[0])
    return ports


def _login_variables(prefix: str, store: Store, known: Mapping[str, str]) -> dict[str, str]:
    """Return the account and the database. A scratch server accepts any, so the project's own are kept."""
    values = {"USER": store.user, "PASSWORD": store.password, "DATABASE": store.name}
    if prefix != "PG":
        values |= {"USERNAME": store.user, "NAME": store.name, "DB": store.name}
    return {
        prefix + suffix: value
        for suffix, value in values.items()
        if store.user and (store.is_copy or prefix + suffix not in known)
    }


def _redirected(url: re.Match[str], store: Store) -> str:
    """Return a project's URL with demi's address, and without TLS, which would hide the statements."""
    scheme, login, path, query = (part or "" for part in url.groups())
    if store.is_copy:
        login = store.url.partition("://")[2].partition("@")[0] + "@"
        path = f"/{store.name}"
    elif store.engine == REDIS:
        scheme = scheme.replace("rediss", "redis")
        login = ""
    options = _TLS_OPTION.sub(r"\1=disable", query)
    return f"{scheme}{login}{LOOPBACK}:{store.port}{path}{options}"


def _fill(text: str, fields: Mapping[str, str]) -> tuple[str, str]:
    """Return the name and the value for `--env NAME` or `--env NAME=TEMPLATE`."""
    name, has_value, template = text.partition("=")
    if not re.fullmatch(r"[\w.]+", name):
        remedy = "write --env NAME, or a template such as --env 'DSN={user}@tcp({host}:{port})/{database}'"
        raise UsageError(f"{name!r} is not the name of a variable", where="--env", remedy=remedy)
    template = template if has_value else "{url}"
    for field in re.findall(r"\{(\w+)\}", template):
        if field not in fields:
            raise UsageError(
                f"there is no field {{{field}}}", where="--env", remedy=nearest(field, fields)
            )
    return name, re.sub(r"\{(\w+)\}", lambda found: fields[found[1]], template)
