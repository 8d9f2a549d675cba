"""Run os-ken applications as a controller, in process or as a child process."""

from __future__ import annotations

import inspect
import json
import sys
import types
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from demi.core.errors import TargetError
from demi.interpose.python.sandbox import reading
from demi.interpose.threads.host import here
from demi.interpose.threads.kernel import kernel
from demi.interpose.threads.program import Program
from demi.targets.sdn.controllers.black_box import BlackBox
from demi.targets.sdn.controllers.in_process import InProcess

PORT = 6653
_MAINS = ("demi.targets.sdn.controllers.osken_held", "demi.targets.sdn.controllers.osken_main")
_STATE = (
    "os_ken.base",
    "os_ken.controller",
    "os_ken.lib.hub",
    "os_ken.topology",
    "os_ken.services",
    "os_ken.cfg",
    "os_ken.app",
    "oslo_config",
)


def _resolve_app(app: str | Path) -> Path:
    """Return the absolute path of an application file. Raises TargetError if it is missing."""
    path = Path(app)
    if not path.is_file():
        raise TargetError(
            f"the application file {path} does not exist", remedy="give the path of a Python file"
        )
    return path.resolve()


def _running_apps(modules: Mapping[str, types.ModuleType]) -> Mapping[str, object]:
    """Return os-ken's running application objects by name."""
    manager = modules.get("os_ken.base.app_manager")
    return dict(manager.SERVICE_BRICKS) if manager is not None else {}


def _sibling_modules(paths: Sequence[Path]) -> list[str]:
    """Return the names of the modules in the same folders as the applications."""
    found = {near.stem for path in paths for near in path.parent.glob("*.py")}
    return sorted(stem for stem in found if stem.isidentifier() and stem != "__init__")


def _kill(thread: Any) -> None:
    """Kill a simulated thread. This replaces `hub.kill`, which does nothing on os-ken's native hub."""
    ident = thread.ident
    for task in [task for task in here().tasks if task.ident == ident]:
        kernel().kill(task)


def _patch_kill(modules: Mapping[str, Any]) -> None:
    """Replace os-ken's `hub.kill` with a working version."""
    modules["os_ken.lib.hub"].kill = _kill


def in_process(
    name: str,
    apps: Sequence[str | Path],
    options: Sequence[str] = (),
    store: str = "",
    kill: bool = False,
) -> InProcess:
    """Create a controller that runs os-ken applications deterministically inside this process.

    Args:
        options: Command-line options for os-ken, such as `--observe-links`.
        store: A folder that the applications may write to.
        kill: Whether `hub.kill` really ends threads, as it does with eventlet.
    """
    paths = [_resolve_app(app) for app in apps]
    modules, own = [path.stem for path in paths], _sibling_modules(paths)
    program = Program(
        "demi.targets.sdn.controllers.osken_held:main",
        packages=("os_ken", "oslo_config", *_MAINS, *own),
        path=tuple(dict.fromkeys(str(path.parent) for path in paths)),
        environ={
            "DEMI_OSKEN_APPS": json.dumps(modules),
            "DEMI_OSKEN_OPTIONS": json.dumps(list(options)),
            "OSKEN_HUB_TYPE": "native",
        },
        stateful=(*_STATE, *own),
        late=False,
        imports=("os_ken.base.app_manager", *modules, "os_ken.topology.switches"),
        files=lambda path, mode: reading(path, mode) or bool(store and path.startswith(store)),
        prepare=_patch_kill if kill else None,
    )
    return InProcess(name, program, PORT, _running_apps)


def black_box(
    name: str, apps: Sequence[str | Path], options: Sequence[str] = (), store: str = ""
) -> BlackBox:
    """Create a controller that runs os-ken applications as a child process."""
    paths = [_resolve_app(app) for app in apps]
    command = [
        sys.executable,
        "-m",
        "demi.targets.sdn.controllers.osken_main",
        *(path.stem for path in paths),
        "--",
        "--ofp-listen-host",
        "127.0.0.1",
        "--ofp-tcp-listen-port",
        "{port}",
        *options,
    ]
    here = Path(inspect.getfile(TargetError)).parents[1]  # where demi is imported from
    path = [str(here), *dict.fromkeys(str(path.parent) for path in paths)]
    return BlackBox(name, command, environ={"OSKEN_HUB_TYPE": "native"}, path=path)
