"""Recognize a web application by the name that a user gives, and build its target.

An application is named as `module:attribute`, as a file, as the command that serves it, or as a
Compose file. `engine/loading/loader.py` asks here before it treats a name as an ordinary target. The
`webapp` package is imported only when it is needed, because it is slow to import.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from demi.confinement.blocked import server_kind_named
from demi.confinement.scope import Restart, run_application
from demi.core.target import Target
from demi.engine.loading.importing import guarded_import
from demi.engine.loading.module_source import ModuleSource, find_package, locate_module

if TYPE_CHECKING:
    from demi.trace.model import RunHeader

COMPOSE_SUFFIXES = (".yaml", ".yml")
_NO_APPLICATION = "no application"


def is_server_command(spec: str) -> bool:
    """Return whether a target name is a command line, such as `uvicorn app.main:app` or `./server`."""
    is_program = spec.startswith(("./", "/")) and Path(spec).is_file() and os.access(spec, os.X_OK)
    if is_program and not spec.lower().endswith((".py", ".toml", ".yaml", ".yml")):
        return True
    return " " in spec and not Path(spec.partition(":")[0]).exists()


def load_server_command(command: str, folder: Path) -> Target:
    """Build the target of the application that a command serves when it runs in `folder`."""
    from demi.webapp.multiprocess.command import served_by

    return served_by(command, folder)


def load_compose_file(path: Path) -> tuple[Target, str]:
    """Build the target of a Compose file, and describe the parts of the file that demi ignores."""
    from demi.servers.compose_variables import SETTING, ShellVariables, parse_recorded
    from demi.webapp.multiprocess.compose import read_compose, read_stack

    shell = ShellVariables(os.environ)
    setting = ""
    if (header := _recorded.get()) is not None:
        setting = str(header.config.get(SETTING, ""))
        shell = parse_recorded(setting)
    application = read_stack(path, shell)
    if application is not None:
        return application[0], application[1]
    builder, ignored = read_compose(path, shell)
    target = builder.target
    if setting := setting or shell.format_used():
        defaults = {**target.defaults, SETTING: setting}
        allowed = {**target.allowed, SETTING: [setting]}
        target = replace(target, defaults=defaults, allowed=allowed)
        ignored = "; ".join(filter(None, [ignored, f"the shell sets {setting}"]))
    return target, ignored


_recorded: ContextVar[RunHeader | None] = ContextVar("recorded", default=None)


@contextmanager
def loading_recorded(header: RunHeader) -> Iterator[None]:
    """Within this context, load web applications with the setup that the trace `header` records, instead
    of detecting one.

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

    The module is imported on a simulated host in a confined child, so that its side effects stay there.
    That child continues with the operation, unless the application turns out to need a database server.

    Args:
        module: A dotted module name or the path of a Python file, relative to `folder`.
        attribute: The name of the application in the module.
        folder: The folder from which the module is imported.
        spec: The target's name as the user wrote it, for error messages.
    """
    if module.endswith(".py"):
        folder, module = _module_of_file(folder / module)
    located = locate_module(module, folder)
    if located is None:
        return None
    from demi.webapp.config import WITH
    from demi.webapp.multiprocess.command import served_application
    from demi.webapp.multiprocess.recorded import ORDERS

    # Like a web server, search the project first: installed packages may be called `app`, too.
    if located[1] is not None and str(located[1]) not in sys.path[:1]:
        sys.path.insert(0, str(located[1]))
    _adopt_django_settings(folder, located[0])
    place, recorded = f"{module}:{attribute}", _recorded.get()

    def load_as_processes(restart: Restart) -> Target | None:
        """Build the target that runs the application as real processes, or None if it is no application."""
        if restart.reason == _NO_APPLICATION:
            return None
        with guarded_import(spec):
            return served_application(place, folder, restart.servers, restart.reason)

    if recorded is not None and ORDERS in recorded.config:
        servers = str(recorded.config.get(WITH, "")).split(",")
        return load_as_processes(Restart(servers=tuple(filter(None, servers))))
    loaded: Target | None = run_application(
        lambda: _load_confined(place, folder, spec, recorded),
        load_as_processes,
        restart_on_dial=recorded is None,
    )
    return loaded


def _module_of_file(file: Path) -> tuple[Path, str]:
    """Return the folder from which a file is imported, and its name there.

    A file that uses the package around it is imported as part of that package, and any other by itself.
    """
    package = find_package(file.parent)
    recorded = _recorded.get()
    was_recorded_alone = recorded is not None and recorded.target.partition(":")[0] == file.stem
    if package is None or was_recorded_alone:
        return file.parent, file.stem
    name, root = package
    if file.stem == "__init__":
        return root, name
    is_part = ModuleSource(file).refers_to_package(name.partition(".")[0])
    return (root, f"{name}.{file.stem}") if is_part else (file.parent, file.stem)


def _adopt_django_settings(folder: Path, module_file: Path) -> None:
    """Use the settings that `manage.py` names, if neither the shell nor the module names any."""
    variable = "DJANGO_SETTINGS_MODULE"
    manage = folder / "manage.py"
    if manage.is_file() and variable.encode() not in module_file.read_bytes():
        named = re.search(rf"{variable}\W+([\w.]+)".encode(), manage.read_bytes())
        if named:
            os.environ.setdefault(variable, named[1].decode())


def _load_confined(
    place: str, folder: Path, spec: str, recorded: RunHeader | None
) -> Target | Restart:
    """Build the in-process target of the web application at `place`, or return a `Restart` if it needs
    real processes or database servers instead.
    """
    from demi.webapp.inprocess.discovery import inspect_app
    from demi.webapp.inprocess.target import target_of
    from demi.webapp.multiprocess.fallback import explain_fallback

    may_restart = recorded is None
    with guarded_import(spec):
        try:
            info = inspect_app(place, may_import_once=True)
            if info is None:
                return Restart(_NO_APPLICATION)
            servers = tuple(sorted({*filter(None, map(server_kind_named, info.servers))}))
            return Restart(servers=servers) if servers and may_restart else target_of(info)
        except Exception as error:
            reason = explain_fallback(error, folder) if may_restart else ""
            if not reason:
                raise
            return Restart(reason)
