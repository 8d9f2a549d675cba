"""Run os-ken applications as a controller, in process or as a child process."""

from __future__ import annotations

import inspect
import json
import sys
import types
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from demi.core.errors import TargetError
from demi.interpose.python.sandbox import reading
from demi.interpose.threads.host import CURRENT, here
from demi.interpose.threads.kernel import kernel
from demi.interpose.threads.program import Program
from demi.targets.sdn.controllers.black_box import BlackBox
from demi.targets.sdn.controllers.call_sites import watch_datapaths
from demi.targets.sdn.controllers.in_process import InProcess
from demi.targets.sdn.controllers.shell_commands import replace_system
from demi.targets.sdn.controllers.sources import check_python_3, imports, own_sources

PORT = 6653
_TARGET = Path(__file__).resolve().parents[1]
_MAINS = ("demi.targets.sdn.controllers.osken_held", "demi.targets.sdn.controllers.osken_main")
_RYU = ("demi.targets.sdn.controllers.ryu_names", "demi.targets.sdn.controllers.ryu_apps", "ryu")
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
    sources = own_sources([path])
    for source in sources:
        check_python_3(source)
    if imports(sources.values(), "pox"):
        raise TargetError(
            f"{path} is a component of POX, which needs POX to run",
            remedy=f"in its folder, pass --app PATH/TO/pox.py --options {path.stem}",
        )
    return path.resolve()


def _uses_ryu(paths: Sequence[Path]) -> bool:
    """Return whether the applications are written for Ryu."""
    return imports(own_sources(paths).values(), "ryu")


def uses_discovery(path: Path) -> bool:
    """Return whether an application asks for the links of the network."""
    pattern = r"(ryu|os_ken)(\.topology|\s+import\s.*\btopology)"
    return imports(own_sources([path]).values(), pattern)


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
    thread.raise_error = (
        True  # Otherwise the hub logs the end of the thread as an error of its own.
    )
    for task in [task for task in here().tasks if task.ident == ident]:
        kernel().kill(task)


class _TaskExit(BaseException):
    """Ends a thread. No handler of an application raises it."""


def _timeout_class(threading: Any) -> type[BaseException]:
    """Return eventlet's `Timeout` for a program with this `threading`. The native one interrupts nothing."""

    class Timeout(BaseException):
        """Raises itself or the given exception in the thread that has created it, unless cancelled."""

        def __init__(self, seconds: float | None = None, exception: Any = None) -> None:
            self.seconds = seconds
            self.exception = exception
            self._task = CURRENT.task
            self._is_cancelled = False
            self._timer = threading.Timer(seconds or 0, self._expire)
            if seconds is not None:
                self._timer.start()

        def _expire(self) -> None:
            if self._task is not None and not self._task.done:
                kernel().interrupt(self._task, self._raise)

        def _raise(self) -> None:
            if not self._is_cancelled:
                raise self if isinstance(self.exception, bool | None) else self.exception

        def cancel(self) -> None:
            self._is_cancelled = True
            self._timer.cancel()

        def __enter__(self) -> Timeout:
            return self

        def __exit__(self, kind: object, error: object, traceback: object) -> bool:
            self.cancel()
            return error is self and self.exception is False

    return Timeout


def _patch_hub(modules: Mapping[str, Any], *, kill: bool, is_ryu: bool, goes_on: bool) -> None:
    """Make os-ken's native hub behave like that of eventlet, in the ways that are asked for."""
    hub = modules["os_ken.lib.hub"]
    if kill:
        hub.kill = _kill
    if is_ryu:
        hub.Event = modules["threading"].Event  # The native one ignores the timeout of a wait.
        hub.Timeout = _timeout_class(modules["threading"])
    # An application's loop lets only this exception through, and logs the others.
    hub.TaskExit = _TaskExit if goes_on else Exception


def in_process(
    name: str,
    apps: Sequence[str | Path],
    options: Sequence[str] = (),
    store: str = "",
    kill: bool = False,
    goes_on: bool = False,
) -> InProcess:
    """Create a controller that runs os-ken applications deterministically inside this process.

    Args:
        options: Command-line options for os-ken, such as `--observe-links`.
        store: A folder that the applications may write to.
        kill: Whether `hub.kill` really ends threads, as it does with eventlet.
        goes_on: Whether an application gets further events after one of its handlers has raised.
    """
    paths = [_resolve_app(app) for app in apps]
    modules, own = [path.stem for path in paths], _sibling_modules(paths)
    ryu = _RYU if _uses_ryu(paths) else ()

    def may_open(path: str, mode: str) -> bool:
        """Return whether the applications may open a real file."""
        return reading(path, mode) or bool(store and path.startswith(store))

    def note_send(dpid: int, data: bytes) -> None:
        controller.note_send(dpid, data)  # It does not exist yet while `prepare` runs.

    def prepare(modules: Mapping[str, Any]) -> None:
        _patch_hub(modules, kill=kill, is_ryu=bool(ryu), goes_on=goes_on)
        replace_system(modules)
        watch_datapaths(modules["os_ken.controller.controller"], note_send)

    program = Program(
        "demi.targets.sdn.controllers.osken_held:main",
        packages=("os_ken", "oslo_config", *_MAINS, *ryu, *own),
        path=tuple(dict.fromkeys(str(path.parent) for path in paths)),
        environ={
            "DEMI_OSKEN_APPS": json.dumps(modules),
            "DEMI_OSKEN_OPTIONS": json.dumps(list(options)),
            "DEMI_OSKEN_SERVICES": "1" if ryu else "",
            "OSKEN_HUB_TYPE": "native",
        },
        stateful=(*_STATE, *own),
        late=not all(path.is_relative_to(_TARGET) for path in paths),  # Others may use `pickle`.
        imports=("os_ken.base.app_manager", *ryu[:1], *modules, "os_ken.topology.switches"),
        files=None if ryu and not store else may_open,  # None is a disk in memory.
        prepare=prepare,
    )
    controller = InProcess(name, program, PORT, _running_apps)
    if controller.has_written_at_import:  # Then each run imports the applications itself.
        controller.close()
        others = tuple(module for module in program.imports if module not in own)
        program = replace(program, imports=others)
        controller = InProcess(name, program, PORT, _running_apps, imported_in_runs=own)
    return controller


def black_box(
    name: str, apps: Sequence[str | Path], options: Sequence[str] = (), store: str = ""
) -> BlackBox:
    """Create a controller that runs os-ken applications as a child process."""
    paths = [_resolve_app(app) for app in apps]
    command = [
        sys.executable,
        "-m",
        "demi.targets.sdn.controllers.osken_main",
        *(_RYU[:1] if _uses_ryu(paths) else ()),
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
