"""Recognize a web application by the name that a user gives, and build its target.

An application is named as `module:attribute`, as a file, as the command that serves it, or as a
Compose file. `engine/loader.py` asks here before it treats a name as an ordinary target. The
`webapp` package is imported only when it is needed, because it is slow to import.
"""

from __future__ import annotations

import ast
import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from pathlib import Path
from typing import TYPE_CHECKING

from demi.confinement.blocked import server_kind_named
from demi.confinement.scope import Restart, run_application
from demi.core.errors import TargetError
from demi.core.target import Target
from demi.engine.importing import guarded_import

if TYPE_CHECKING:
    from demi.trace.model import RunHeader

COMPOSE_SUFFIXES = (".yaml", ".yml")
_USUAL_NAMES = ("app", "application", "api")
_IMPORT_FAILED, _NO_APPLICATION = "import failed", "no application"
_IMPORTS_DEMI = re.compile(rb"^\s*(import|from)\s+demi\b", re.M)


def is_server_command(spec: str) -> bool:
    """Tell whether a target name is a command line, such as `uvicorn app.main:app`."""
    return " " in spec and not Path(spec.partition(":")[0]).exists()


def load_server_command(command: str, folder: Path) -> Target:
    """Build the target of the application that a command serves when it runs in `folder`."""
    from demi.webapp.multiprocess.command import served_by

    return served_by(command, folder)


def load_compose_file(path: Path) -> tuple[Target, str]:
    """Build the target of a Compose file, and describe the parts of the file that demi ignores."""
    from demi.webapp.multiprocess.compose import read_compose, read_stack

    application = read_stack(path)
    if application is not None:
        return application[0], application[1]
    builder, ignored = read_compose(path)
    return builder.target, ignored


def find_application_name(file: Path) -> str:
    """Return the conventional name under which a file assigns its application, or "" if none."""
    try:
        names = {
            assigned.id
            for statement in ast.parse(file.read_bytes()).body
            if isinstance(statement, ast.Assign)
            for assigned in statement.targets
            if isinstance(assigned, ast.Name)
        }
    except (OSError, SyntaxError, ValueError):  # importing the file will report what is wrong
        return ""
    return next((name for name in _USUAL_NAMES if name in names), "")


_recorded: ContextVar[RunHeader | None] = ContextVar("recorded", default=None)


@contextmanager
def loading_recorded(header: RunHeader) -> Iterator[None]:
    """Have an application loaded in the way in which a trace was recorded.

    A search may have moved to demi's own database server only after a request had dialled one, which
    loading alone would not find out again.
    """
    token = _recorded.set(header)
    try:
        yield
    finally:
        _recorded.reset(token)


def load_application(module: str, attribute: str, folder: Path, spec: str) -> Target | None:
    """Build the target of a web application, or return None if the name is not one.

    Only a module that imports demi is imported directly. Any other module is imported on a
    simulated host in a confined child, so that its side effects stay there. That child goes on with
    the operation, unless the application turns out to need a database server.

    Args:
        module: A dotted module name or the path of a Python file, relative to `folder`.
        attribute: The name of the application in the module.
        folder: The folder from which the module is imported.
        spec: The target's name as the user wrote it, for error messages.
    """
    stem = module[:-3] if module.endswith(".py") else module.replace(".", "/")
    candidates = (folder / f"{stem}.py", folder / stem / "__init__.py")
    file = next((candidate for candidate in candidates if candidate.is_file()), None)
    if file is None or _IMPORTS_DEMI.search(file.read_bytes()):
        return None
    from demi.webapp.config import API, CLIENTS
    from demi.webapp.inprocess.discovery import inspect_app
    from demi.webapp.inprocess.target import target_of
    from demi.webapp.multiprocess.command import WITH, own_python, served_application

    if module.endswith(".py"):
        folder, module = file.parent, file.stem
    # Like a web server, search the project first: installed packages may be called `app`, too.
    if str(folder.resolve()) not in sys.path[:1]:
        sys.path.insert(0, str(folder.resolve()))
    import_spec = f"{module}:{attribute}"
    recorded = _recorded.get()
    was_in_process = recorded is not None and set(recorded.nodes) <= {API, *CLIENTS}

    def load_confined() -> Target | Restart:
        with guarded_import(spec):
            try:
                info = inspect_app(import_spec)
            except Exception as error:  # perhaps it needs its database in order to be imported
                if isinstance(error, ModuleNotFoundError) and not own_python(folder):
                    raise  # a separate process would lack the package, too
                if served_application(import_spec, folder, fails=True) is None:
                    raise
                return Restart(_IMPORT_FAILED)
            if info is None:
                return Restart(_NO_APPLICATION)
            dialed = tuple(sorted({*filter(None, map(server_kind_named, info.servers))}))
            if info.servers and served_application(import_spec, folder) is not None:
                return Restart()
            if (
                dialed
                and not was_in_process
                and served_application(import_spec, folder, servers=dialed) is not None
            ):
                return Restart(servers=dialed)
            return target_of(info)

    def load_as_processes(restart: Restart) -> Target | None:
        if restart.reason == _NO_APPLICATION:
            return None
        with guarded_import(spec):
            fails = restart.reason == _IMPORT_FAILED
            served = served_application(import_spec, folder, fails, restart.servers)
        if served is None:
            servers = ",".join(restart.servers) or "postgres"
            raise TargetError(
                restart.blocked.describe() if restart.blocked else "it needs a database server",
                where=spec,
                remedy=f'name the command that serves it: demi fuzz "COMMAND" --with {servers}',
            )
        return served

    if recorded is not None and (servers := str(recorded.config.get(WITH, ""))):
        return load_as_processes(Restart(servers=tuple(servers.split(","))))
    loaded: Target | None = run_application(
        load_confined, load_as_processes, restart_on_dial=not was_in_process
    )
    return loaded
