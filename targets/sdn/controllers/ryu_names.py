"""Serve `import ryu...` from os-ken, which is Ryu under another name. Importing this module does that.

os-ken has dropped Ryu's web server and its example applications. `ryu_apps` has those that others build on.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType

_REPLACED = {
    "ryu.app": "demi.targets.sdn.controllers.ryu_apps",
    "ryu.app.wsgi": "demi.targets.sdn.controllers.ryu_apps.wsgi",
    "ryu.app.simple_switch_13": "demi.targets.sdn.controllers.ryu_apps.simple_switch_13",
}


class _RyuFinder:
    """Finds and loads each module of Ryu as an alias of its counterpart."""

    def find_spec(
        self, name: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Return the spec of a module of Ryu, or None for any other."""
        return ModuleSpec(name, self) if name.partition(".")[0] == "ryu" else None  # type: ignore[arg-type]

    def create_module(self, spec: ModuleSpec) -> None:
        """Leave it to Python to create the placeholder that `exec_module` replaces."""

    def exec_module(self, module: ModuleType) -> None:
        """Put the counterpart in the place of a module, and give its classes their former names."""
        name = module.__name__
        counterpart = _REPLACED.get(name, "os_ken" + name.removeprefix("ryu"))
        try:
            sys.modules[name] = import_module(counterpart)
        except ModuleNotFoundError as error:
            if error.name != counterpart:
                raise
            text = f"demi runs Ryu applications on os-ken, which has no counterpart of {name}"
            raise ImportError(f"{text}; copy that module into your application's folder") from None
        for known in list(sys.modules):
            # `from ryu.base import app_manager` finds a loaded module without asking this finder.
            if known.startswith("os_ken."):
                _add_former_names(sys.modules[known])


def _add_former_names(module: ModuleType) -> None:
    """Make `OSKenApp` available as `RyuApp`, and so on."""
    names = vars(module)
    names.update({"Ryu" + name[5:]: names[name] for name in names if name.startswith("OSKen")})


if not any(type(finder).__name__ == _RyuFinder.__name__ for finder in sys.meta_path):
    sys.meta_path.insert(0, _RyuFinder())
import_module("ryu.base.app_manager")
import_module("ryu.exception")
