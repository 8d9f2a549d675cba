"""Run POX and its components inside this process."""

from __future__ import annotations

import gc
import inspect
import json
import pkgutil
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from types import GeneratorType, ModuleType

from demi.core.errors import TargetError
from demi.interpose.threads.host import CURRENT
from demi.interpose.threads.program import Program
from demi.targets.sdn.controllers.in_process import InProcess
from demi.targets.sdn.controllers.shell_commands import replace_system
from demi.targets.sdn.controllers.sources import check_python_3

PORT = 6633
_MAIN = Path(__file__).with_name("pox_main.py")
_KEPT = ("pox.lib.addresses", "pox.lib.packet", "pox.lib.util")
"""The modules that are slow to import and hold nothing of a run."""


class _Pox(InProcess):
    """POX, whose tasks are generators."""

    def _end_program(self) -> None:
        """Close the tasks. Left to the garbage collector, they would close the sockets of a later run."""
        core = getattr(self._image.modules.get("pox.core"), "core", None)
        if core is None:
            return
        core.running = False  # Their loops catch every exception, and end only on this.
        tasks = [
            one
            for one in gc.get_objects()
            if type(one) is GeneratorType
            and one.gi_frame
            and one.gi_frame.f_globals.get("core") is core
        ]
        with self._image.inside():
            CURRENT.dying = True
            try:
                for task in tasks:
                    with suppress(Exception):
                        task.close()
            finally:
                CURRENT.dying = False


def _find_components(modules: Mapping[str, ModuleType]) -> Mapping[str, object]:
    """Return the objects that are registered with POX's `core`, by their names."""
    return dict(getattr(getattr(modules.get("pox.core"), "core", None), "components", {}))


def _modules_of_a_run(root: Path) -> list[str]:
    """Return the parts of POX that each run imports anew, since they hold its object `core`."""
    found = []
    for package in ("pox", "pox.lib"):
        folder = root.joinpath(*package.split("."))
        found += [f"{package}.{module.name}" for module in pkgutil.iter_modules([str(folder)])]
    return [name for name in found if name not in ("pox.lib", *_KEPT)]


def is_launcher(path: Path) -> bool:
    """Return whether a file is the script `pox.py` of a checkout of POX."""
    return path.is_file() and (path.parent / "pox" / "boot.py").is_file() and path.stem == "pox"


def in_process(name: str, launcher: Path, arguments: Sequence[str]) -> InProcess:
    """Create a controller that runs POX with a command line. Raises TargetError.

    Components are found as POX finds them, and in the working directory.
    """
    root = launcher.resolve().parent
    check_python_3(root / "pox" / "boot.py", "use POX's branch gar or a later one")
    if not arguments:
        raise TargetError(
            "POX has no component to run",
            where=str(launcher),
            remedy='name them, as in --options "openflow.discovery forwarding.l2_multi"',
        )
    folders = (root, root / "ext", Path.cwd())
    own = {path.stem: path for folder in folders[1:] for path in sorted(folder.glob("*.py"))}
    for word in arguments:
        if word in own:
            check_python_3(own[word])
    components = [stem for stem in own if stem in arguments or own[stem].parent == folders[1]]
    # Each logger of POX inspects the stack, which searches all modules for a file that is not listed here.
    for module in ("importlib._bootstrap", "importlib._bootstrap_external"):
        inspect.modulesbyfile.setdefault(f"<frozen {module}>", module)
    program = Program(
        f"{_MAIN}:main",
        packages=("pox", *components),
        # Libraries keep their state. networkx compiles functions at their first call, and needs what it adds.
        stateful=tuple(module.name for module in pkgutil.iter_modules(map(str, folders))),
        imports=_KEPT,
        path=tuple(map(str, folders)),
        environ={"DEMI_POX_ARGUMENTS": json.dumps(list(arguments))},
        prepare=replace_system,
    )
    port = re.search(r"openflow\.of_01(?: --\S+)*? --port=(\d+)", " ".join(arguments))
    anew = *_modules_of_a_run(root), *components
    return _Pox(
        name,
        program,
        int(port[1]) if port else PORT,
        apps=_find_components,
        imported_in_runs=anew,
        logs_errors=True,
    )
