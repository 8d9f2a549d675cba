"""Looking at a web application: what it is, what it offers, what it is made of, and which databases it wants.

To import a program is to run it, so that happens on a host as well: what it writes, connects
to or starts stays there, and a database that it makes is gone with it.

Not here: serving it (`demi/interpose/asyncio/serving.py`), the target (`applications.py`).
"""

from __future__ import annotations

import importlib
import inspect
import os
import re
import sys
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from types import FunctionType, ModuleType
from typing import Any

from demi.confinement.scope import confine_application
from demi.core.errors import TargetError, nearest
from demi.core.events import FIRST_EXTERNAL
from demi.core.invariant import Failure
from demi.interpose.asyncio.host import HOST, Host, Service
from demi.interpose.asyncio.libraries import adapt
from demi.interpose.asyncio.serving import WSGI, as_served, kind_of
from demi.interpose.asyncio.world import AsyncioWorld
from demi.interpose.python.sandbox import refuse_unprotected_clients
from demi.scheduler.outcome import Observer
from demi.webapp.django_login import with_test_login
from demi.webapp.inprocess.schema import make_tables, objects_of
from demi.webapp.routes import TEST_LOGIN, document_of, web_sockets

SHARED = ("sqlmodel",)  # packages that keep a registry of the program's classes
SMALL_MODULES_MAX, SMALL_PATHS_MAX = 20, 20
IMPORT_SECONDS = 60.0  # of a program with large packages, on a busy machine
_SERVERS = {"uvicorn": "run", "aiohttp.web": "run_app", "flask": "Flask.run"}


@dataclass(frozen=True, slots=True)
class AppInfo:
    """What is known of `place`, as in `app.main:app` or `app:create_app()`.

    roots: its own modules, and those that go with them; none where their state is in the database only.
    document: OpenAPI 3, made from its routes where it has none.  servers: addresses of databases that are no
    files.  databases: those that are, with all tables: path -> content.  file: of its module.
    sockets: paths of its WebSockets, which no client opens.
    """

    place: str
    roots: tuple[str, ...]
    document: Mapping[str, Any]
    servers: tuple[str, ...] = ()
    databases: Mapping[str, bytes] = field(default_factory=dict)
    file: str = ""
    sockets: tuple[str, ...] = ()
    is_large: bool = False
    """Importing it for each run would cost more than the run, so runs are made in forks."""

    async def made(self, host: Host) -> Any:
        """The application itself, the host's own copy."""
        app = as_served(await _attribute(self.module(host), self.place.partition(":")[2]))
        return with_test_login(app) if TEST_LOGIN in self.document and kind_of(app) == WSGI else app

    def module(self, host: Host) -> ModuleType:
        """The module that has it, the host's own copy."""
        name = self.place.partition(":")[0]
        return host.module(name) if self.roots else importlib.import_module(name)


async def _attribute(module: ModuleType, path: str) -> Any:
    """`app`, `api.app` or `create_app()`.  Raises TargetError for a name that is not there."""
    found: Any = module
    for word in path.split("."):
        name = word.removesuffix("()")
        if not hasattr(found, name):
            raise TargetError(
                f"{module.__name__} has no {path}",
                where=f"{module.__name__}:{path}",
                remedy=nearest(name, (one for one in vars(found) if not one.startswith("_"))),
            )
        found = getattr(found, name)
        if word.endswith("()"):
            found = found()
            if inspect.isawaitable(found):
                found = await found
    return found


_inspected: set[str] = set()


def prepare_process(info: AppInfo) -> None:
    """Confine this process, and repeat the first import if another process has made it.

    That import loads the application's libraries, which no run may be the first to do.
    """
    confine_application()
    if info.place not in _inspected:
        inspect_app(info.place)


def inspect_app(place: str) -> AppInfo | None:
    """Import it; None where the place names no application.  Raises whatever the program raises."""
    confine_application()
    _inspected.add(place)
    name, _, path = place.partition(":")
    before = set(sys.modules)
    found: list[AppInfo | None] = []
    failed: list[BaseException] = []

    async def main(host: Host) -> None:
        try:
            refuse_unprotected_clients()
            _starts_none(name)
            app = as_served(await _attribute(importlib.import_module(name), path))
            if not kind_of(app):
                found.append(None)
                return
            document = await host.loop.threads.submit(host, document_of, app)
            roots = () if type(app).__module__.startswith("django") else _own(name, before)
            await host.loop.threads.submit(host, make_tables, app)
            databases = host.loop.threads.databases.contents()
            file = sys.modules[name].__file__ or ""
            sockets = tuple(web_sockets(getattr(app, "routes", None) or ()))
            is_large = bool(roots) and _is_large(roots, document)
            found.append(
                AppInfo(place, roots, document, _servers(roots), databases, file, sockets, is_large)
            )
        except Exception as error:
            failed.append(error)

    world = AsyncioWorld({"api": Service(main)}, threads=True, step_seconds=IMPORT_SECONDS)
    try:
        run_until_quiescent(world)
        if failed:
            raise failed[0]
        return found[0] if found else None
    finally:
        world.close()
        adapt()
        roots: tuple[str, ...] = ()  # whose modules the next look imports anew
        if found:
            roots = found[0].roots if found[0] else ()
        elif name in sys.modules:
            roots = _own(name, before)
        for one in set(sys.modules) - before:
            if one.partition(".")[0] in roots and one not in SHARED:
                del sys.modules[one]


STEPS_MAX = 5000  # until a system at rest; more is one that never is


def run_until_quiescent(world: AsyncioWorld, observer: Observer | None = None) -> Failure | None:
    """All happens that can, in the order of its names, until a host fails."""
    for _ in range(STEPS_MAX):
        enabled = world.enabled()
        if not enabled or enabled[0][0] >= FIRST_EXTERNAL:
            return None
        event = enabled[0]
        if observer is not None:
            observer.before(event, enabled)
        step = world.step(event)
        if observer is not None:
            observer.after(step)
        if step.failure is not None:
            return step.failure
    return None


def _is_large(roots: tuple[str, ...], document: Mapping[str, Any]) -> bool:
    """The size decides, and not a measured time, so that one seed always gives the same runs."""
    own = [
        name
        for name in sys.modules.copy()
        if name.partition(".")[0] in roots and name.partition(".")[0] not in SHARED
    ]
    return len(own) > SMALL_MODULES_MAX or len(document["paths"]) > SMALL_PATHS_MAX


def _own(name: str, before: set[str]) -> tuple[str, ...]:
    """The top modules of the program: those that lie beside the one that was named."""
    main = sys.modules[name]
    folder = os.path.dirname(os.path.abspath(main.__file__ or ""))
    for _ in range(name.count(".")):
        folder = os.path.dirname(folder)
    shared = [one for one in SHARED if one in sys.modules]
    tops = [name.partition(".")[0]]
    for one, module in sys.modules.copy().items():
        file = getattr(module, "__file__", None) or ""
        if one not in before and file.startswith(folder + os.sep) and "site-packages" not in file:
            tops.append(one.partition(".")[0])
    return tuple(dict.fromkeys([*shared, *tops]))


def _servers(roots: tuple[str, ...]) -> tuple[str, ...]:
    """Database servers that the program would connect to: addresses, or packages that do nothing else."""
    engines = objects_of("sqlalchemy.engine", "Engine")
    found = {one.url.render_as_string(hide_password=False) for one in engines}
    if "django.conf" in sys.modules:
        databases = sys.modules["django.conf"].settings.DATABASES
        found |= {
            one["ENGINE"].rpartition(".")[2] for one in databases.values() if one.get("ENGINE")
        }
    for name, module in sys.modules.copy().items():
        if name.partition(".")[0] in roots:
            found |= set(map(_package, vars(module).values())) & DRIVERS
    return tuple(sorted(one for one in found if not one.startswith("sqlite")))


def _package(value: Any) -> str:
    """Of a class, function or module; "" for an object, which may be a proxy that answers nobody yet."""
    kind = type(value)  # `isinstance` would ask the proxy
    if not issubclass(kind, type | FunctionType | ModuleType):
        return ""
    name = getattr(value, "__name__" if issubclass(kind, ModuleType) else "__module__", "")
    return str(name).partition(".")[0]


DRIVERS = {
    "psycopg",
    "psycopg2",
    "asyncpg",
    "pymysql",
    "aiomysql",
    "MySQLdb",
    "redis",
    "valkey",
    "pg8000",
}


def _starts_none(name: str) -> None:
    """A file that starts its server when it is imported goes on behind that line, on hosts."""
    spec = importlib.util.find_spec(name)
    source = Path(spec.origin).read_bytes() if spec and spec.origin else b""
    for module, path in _SERVERS.items() if re.search(rb"\brun(_app)?\(", source) else ():
        if module.partition(".")[0].encode() in source:
            owner: Any = importlib.import_module(module)
            *inside, last = path.split(".")
            for one in inside:
                owner = getattr(owner, one)
            real = getattr(owner, last)
            if not hasattr(real, "on_hosts"):
                setattr(owner, last, _NotOnHosts(real).call)


class _NotOnHosts:
    """A function that does nothing where a host runs."""

    def __init__(self, real: Any) -> None:
        self._real = real

    @property
    def call(self) -> Any:
        """As a plain function, which is a method where a class has it."""

        def call(*args: Any, **options: Any) -> Any:
            if HOST.get() is None:
                return self._real(*args, **options)
            for one in args:
                if inspect.iscoroutine(one):
                    one.close()
            return None

        vars(call)["on_hosts"] = False
        return call
