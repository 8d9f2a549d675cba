"""Inspect a web application: its interface, its routes, its own modules and its databases.

Importing a program runs it, so that too happens on a simulated host: what it writes, connects to or starts
stays there.
"""

from __future__ import annotations

import gc
import importlib
import inspect
import os
import re
import sqlite3
import sys
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from types import ModuleType
from typing import Any

from demi.confinement.scope import confine_application
from demi.core.errors import TargetError, nearest
from demi.core.events import FIRST_EXTERNAL
from demi.core.invariant import Failure
from demi.core.real_time import SLOWDOWN
from demi.interpose.asyncio.host import HOST, Host, Service
from demi.interpose.asyncio.libraries import adapt
from demi.interpose.asyncio.world import AsyncioWorld
from demi.interpose.python.sandbox import refuse_unprotected_clients
from demi.scheduler.outcome import Observer
from demi.webapp.django_login import is_django
from demi.webapp.inprocess.caches import FunctionCaches, clear_django_model_caches
from demi.webapp.inprocess.schema import make_tables, objects_of
from demi.webapp.loading import MissingNameError, evaluate_name, interface_of
from demi.webapp.route_tables import find_applications, framework_of
from demi.webapp.routes import document_of, web_sockets
from demi.webapp.slow_start import reporting_start

SHARED = ("sqlmodel", "alchemical")  # packages that keep a registry of the program's classes
SMALL_MODULES_MAX = 20
SMALL_PATHS_MAX = 20
TEMPLATES_MAX = 80
IMPORT_SECONDS = 300.0 * SLOWDOWN  # of a program with large packages, on a busy machine
_SERVERS = {"uvicorn": "run", "aiohttp.web": "run_app", "flask": "Flask.run"}


@dataclass(frozen=True, slots=True)
class AppInfo:
    """What demi learns by importing a web application once: its location, API document, databases and
    files.
    """

    place: str
    """Its module and name, as in `app.main:app` or `app:create_app()`."""
    roots: tuple[str, ...]
    """The packages that each start imports anew. Django has none, since it cannot be imported twice."""
    document: Mapping[str, Any]
    """OpenAPI 3, derived from its routes. It may have no paths."""
    servers: tuple[str, ...] = ()
    """The URLs or Django backends of its databases that are not SQLite."""
    databases: Mapping[str, bytes] = field(default_factory=dict)
    """The content of each SQLite file, by path, with all tables."""
    file: str = ""
    sockets: tuple[str, ...] = ()
    """The paths of its WebSockets, which no client opens."""
    is_large: bool = False
    """Importing it for each run would cost more than the run, so runs are made in forks."""
    is_imported_once: bool = False
    """Every start serves the object of the first import; a second would meet the state of its libraries."""
    files: Mapping[str, bytes] = field(default_factory=dict)
    """What the first import has written, if there is no second one to write it again."""
    folders: tuple[str, ...] = ()

    async def load(self, host: Host) -> Any:
        """Return the host's own copy of the application."""
        if not self.roots:
            self._restore_files()
        if not self.is_imported_once:
            return await _evaluate(self.module(host), self.place.partition(":")[2])
        app, engines = _first_imports[self.place]
        for engine in engines:  # their connections lead to the files of an earlier run
            engine.pool = engine.pool.recreate()
        return app

    def clear_caches(self) -> None:
        """Forget what earlier runs have cached in an application that is not imported again."""
        _function_caches[self.place].clear()
        clear_django_model_caches()

    def _restore_files(self) -> None:
        """Recreate the folders and files that the application wrote during its first import."""
        for folder in self.folders:
            os.makedirs(folder, exist_ok=True)
        for path, content in self.files.items():
            Path(path).write_bytes(content)

    def module(self, host: Host) -> ModuleType:
        """Return the host's own copy of the application's module."""
        name = self.place.partition(":")[0]
        return host.module(name) if self.roots else importlib.import_module(name)


async def _evaluate(module: ModuleType, expression: str) -> Any:
    """Return the object that a name stands for. Raises TargetError for a name that is not there."""
    try:
        found = evaluate_name(module, expression)
    except MissingNameError as error:
        known = (name for name in dir(error.obj) if not name.startswith("_"))
        raise TargetError(
            f"{module.__name__} has no {expression}",
            where=f"{module.__name__}:{expression}",
            remedy=nearest(str(error.name), known),
        ) from None
    return await found if inspect.iscoroutine(found) else found


class StartError(TargetError):
    """An application does not start inside demi. It may well start as a process."""


_inspected: set[str] = set()
_first_imports: dict[str, tuple[Any, list[Any]]] = {}
"""The object and the SQLAlchemy engines of each application that is imported once."""
_function_caches: dict[str, FunctionCaches] = {}


def prepare_process(info: AppInfo) -> None:
    """Isolate the application's side effects in this process, and import it once if this process has not
    yet done so.

    That import loads the application's libraries, which no run may be the first to do.
    """
    confine_application()
    if info.place not in _inspected:
        inspect_app(info.place, info.is_imported_once)


@reporting_start()
def inspect_app(place: str, may_import_once: bool = False) -> AppInfo | None:
    """Import an application; return None if the name is not one. Raises whatever the program raises."""
    confine_application()
    _inspected.add(place)
    name, _, path = place.partition(":")
    before = set(sys.modules)
    found: list[AppInfo | None] = []
    failed: list[BaseException] = []

    async def main(host: Host) -> None:
        """Import the application on a simulated host, create its tables, and record what was found."""
        try:
            refuse_unprotected_clients()
            _disable_own_server(name)
            app = await _evaluate(importlib.import_module(name), path)
            if not interface_of(app):
                found.append(None)
                return
            threads = host.loop.threads
            document = await threads.submit(host, document_of, app)
            roots = () if is_django(app) else _own_packages(name, before, app)
            await threads.submit(host, make_tables, app, roots)
            info = AppInfo(
                place,
                roots,
                document,
                _servers(),
                threads.databases.contents(),
                sys.modules[name].__file__ or "",
                tuple(web_sockets(getattr(app, "routes", None) or ())),
                bool(roots) and _is_large(roots, document),
            )
            if may_import_once and roots and _can_be_imported_once(info):
                _first_imports[place] = app, objects_of("sqlalchemy.engine", "Engine")
                info = replace(info, roots=(), is_imported_once=True)
                _compile_templates(app)
            if may_import_once and not info.roots:
                info = replace(
                    info, files=host.written_files(), folders=tuple(sorted(host.disk.dirs))
                )
            if not info.roots and place not in _function_caches:
                _function_caches[place] = FunctionCaches(name.partition(".")[0])
            found.append(info)
        except Exception as error:
            failed.append(error)

    world = AsyncioWorld({"api": Service(main)}, threads=True, step_seconds=IMPORT_SECONDS)
    try:
        failure = world.current.failure or run_until_quiescent(
            world, until=lambda: bool(found or failed)
        )
        if failed:
            raise failed[0]
        if not found:
            problem = (
                f"failed with {failure.error}: {failure.message}" if failure else "does not end"
            )
            raise StartError(f"its import {problem}", where=place)
        return found[0]
    finally:
        world.close()
        adapt()
        roots: tuple[str, ...] = ()  # whose modules the next look imports anew
        if found:
            roots = found[0].roots if found[0] else ()
        elif name in sys.modules:
            roots = _own_packages(name, before)
        for module_name in set(sys.modules) - before:
            if module_name.partition(".")[0] in roots and module_name not in SHARED:
                del sys.modules[module_name]


STEPS_MAX = 5000
"""Events after which a system that is not quiescent is taken never to be."""
START_STEPS_MAX = 1_000_000
"""Each statement of a migration is an event."""


def run_until_quiescent(
    world: AsyncioWorld, observer: Observer | None = None, until: Callable[[], bool] | None = None
) -> Failure | None:
    """Take the first enabled event until none is left, a host fails, or `until` holds."""
    for _ in range(STEPS_MAX if until is None else START_STEPS_MAX):
        if until is not None and until():
            return None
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


def _count_modules(roots: tuple[str, ...]) -> int:
    """Count the loaded modules that belong to the application's own packages."""
    own = set(roots) - set(SHARED)
    return sum(name.partition(".")[0] in own for name in sys.modules.copy())


def _can_be_imported_once(info: AppInfo) -> bool:
    """Return whether the application is large and keeps its SQLite files open only through a pool."""
    engines = objects_of("sqlalchemy.engine", "Engine")
    has_many_modules = _count_modules(info.roots) > SMALL_MODULES_MAX
    if not (info.databases and (has_many_modules or (info.is_large and engines))):
        return False
    if any(engine.url.database in (None, "", ":memory:") for engine in engines):
        return False
    for engine in engines:
        if not engine.dialect.is_async:
            engine.dispose()
    gc.collect()
    return not any(map(_is_open, objects_of("demi.interpose.python.sqlite", "SqliteConnection")))


def _compile_templates(outer: Any) -> None:
    """Compile Flask's templates now, since every fork would otherwise do it again."""
    for _, app in find_applications(outer):
        names = app.jinja_env.list_templates(["html"]) if framework_of(app) == "flask.Flask" else []
        for name in names if len(names) <= TEMPLATES_MAX else ():
            with suppress(Exception):  # the application reports it when it uses that template
                app.jinja_env.get_template(name)


def _is_open(connection: Any) -> bool:
    """Return whether an SQLite connection is still open."""
    try:
        return bool(connection.total_changes >= 0)
    except sqlite3.ProgrammingError:
        return False


def _is_large(roots: tuple[str, ...], document: Mapping[str, Any]) -> bool:
    """Return whether an application counts as large; size decides, not time, so that runs repeat."""
    return _count_modules(roots) > SMALL_MODULES_MAX or len(document["paths"]) > SMALL_PATHS_MAX


def _own_packages(name: str, before: set[str], app: Any = None) -> tuple[str, ...]:
    """Return the application's top-level packages: the named one, and those that lie beside it."""
    main = sys.modules[name]
    folder = os.path.dirname(os.path.abspath(main.__file__ or ""))
    for _ in range(name.count(".") + hasattr(main, "__path__")):
        folder = os.path.dirname(folder)
    shared = [package for package in SHARED if package in sys.modules]
    tops = [name.partition(".")[0]]
    for loaded, module in sys.modules.copy().items():
        file = vars(module).get("__file__") or "" if issubclass(type(module), ModuleType) else ""
        if (
            loaded not in before
            and file.startswith(folder + os.sep)
            and "site-packages" not in file
        ):
            tops.append(loaded.partition(".")[0])
    # A small wsgi.py may call the factory of an installed package, whose state must be fresh as well.
    for _, inner in find_applications(app):
        package = (
            vars(inner).get("import_name", "").partition(".")[0]
            if hasattr(inner, "__dict__")
            else ""
        )
        if package in sys.modules and package not in before:
            tops.append(package)
    return tuple(dict.fromkeys([*shared, *tops]))


def _servers() -> tuple[str, ...]:
    """Return the database servers that SQLAlchemy or Django is configured to use.

    Any other server shows when the application connects to it; an import of its driver proves nothing.
    """
    engines = objects_of("sqlalchemy.engine", "Engine")
    found = {engine.url.render_as_string(hide_password=False) for engine in engines}
    if "django.conf" in sys.modules and sys.modules["django.conf"].settings.configured:
        connections = importlib.import_module("django.db").connections
        found |= {connections[alias].vendor for alias in connections} - {"unknown"}
    return tuple(sorted(server for server in found if not server.startswith("sqlite")))


def _disable_own_server(name: str) -> None:
    """Disable a call such as `app.run()` in a module that starts its server when it is imported."""
    spec = importlib.util.find_spec(name)
    source = Path(spec.origin).read_bytes() if spec and spec.origin else b""
    for module, path in _SERVERS.items() if re.search(rb"\brun(_app)?\(", source) else ():
        if module.partition(".")[0].encode() in source:
            owner: Any = importlib.import_module(module)
            *inside, last = path.split(".")
            for candidate in inside:
                owner = getattr(owner, candidate)
            real = getattr(owner, last)
            if not hasattr(real, "on_hosts"):
                setattr(owner, last, _NotOnHosts(real).call)


class _NotOnHosts:
    """Wraps a function so that it does nothing when called on a simulated host."""

    def __init__(self, real: Any) -> None:
        self._real = real

    @property
    def call(self) -> Any:
        """The wrapper as a plain function, so that it binds like a method when set on a class."""

        def call(*args: Any, **options: Any) -> object:
            """Call the real function outside hosts; on a host, only close any coroutine arguments."""
            if HOST.get() is None:
                return self._real(*args, **options)
            for argument in args:
                if inspect.iscoroutine(argument):
                    argument.close()
            return None

        vars(call)["on_hosts"] = False
        return call
