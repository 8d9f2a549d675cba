"""Modules of earlier releases under the names that users' programs have for them.

What moved is the address and not the thing, so an old module is a name that looks into
today's module when it is asked; nothing is imported before, and a class is the same one under both names.

Python asks here last, for what nobody else finds (`demi/__init__.py`): a module of the user's own wins.
A module that moves gets a row here.
"""

from __future__ import annotations

from collections.abc import Mapping
from importlib import import_module
from importlib.abc import Loader
from importlib.machinery import ModuleSpec
from importlib.util import find_spec
from types import FunctionType, ModuleType
from typing import Any

from demi.core.moved import MODULES, NAMES, forwarder

TODAY = {
    "demi.authoring.processes": "demi.authoring.programs",
    "demi.history.invariant": "demi.history.invariants",
    "demi.history.operation": "demi.history",
    "demi.history.reading": "demi.history.readers",
    "demi.interpose.actor": "demi.interpose.actors",
    "demi.interpose.actor_world": "demi.interpose.actors.world",
    "demi.interpose.aio": "demi.interpose.asyncio",
    "demi.interpose.aio.framings": "demi.interpose.framing.recognize",
    "demi.interpose.asyncio.recognize": "demi.interpose.framing.recognize",
    "demi.interpose.framing.maelstrom": "demi.interpose.framing.messaging",
    "demi.interpose.framing.mqtt": "demi.interpose.framing.messaging",
    "demi.interpose.framing.nats": "demi.interpose.framing.messaging",
    "demi.interpose.framing.postgres": "demi.interpose.framing.databases",
    "demi.interpose.framing.resp": "demi.interpose.framing.databases",
    "demi.interpose.http1": "demi.interpose.framing.http1",
    "demi.interpose.websocket": "demi.interpose.framing.messaging",
    "demi.interpose.world": "demi.interpose",
    "demi.minimizer.minimize": "demi.minimizer",
    "demi.minimizer.regression": "demi._compat",
    "demi.minimizer.regression_test": "demi._compat",
    "demi.oracle": "demi.invariant",
    "demi.scheduler.registry": "demi.scheduler.strategies",
    "demi.scheduler.run": "demi.scheduler",
    "demi.scheduler.strategy": "demi.scheduler.strategies",
    "demi.scheduler.sts": "demi.scheduler.lenient",
    "demi.trace_codec": "demi.trace.codec",
    "demi.verdict": "demi.invariant",
    "demi.version": "demi",
    "targets": "demi.targets",
}
"""Old module -> where its content is now; what was below it is below the new one."""


def today(module: str) -> str:
    """What a module of an earlier release is called now, "" for a name that never was."""
    if module in MODULES:
        return MODULES[module]
    above, below = module, ""
    while above not in TODAY:
        above, dot, last = above.rpartition(".")
        if not dot:
            return ""
        below = f".{last}{below}"
    return MODULES.get(TODAY[above] + below, TODAY[above] + below)


def spec_of(module: str) -> ModuleSpec | None:
    """How Python loads a module of an earlier release; None for a name that never was."""
    new = today(module)
    if not new or (module not in TODAY and not _exists(new)):
        return None
    return ModuleSpec(module, _Alias(new), is_package=True)


def _exists(module: str) -> bool:
    try:
        return find_spec(module) is not None
    except ModuleNotFoundError:  # what it is below is no package
        return False


class _Alias(Loader):
    """Loads nothing: the old module asks the new one for each name."""

    def __init__(self, new: str) -> None:
        self._new = new

    def create_module(self, spec: ModuleSpec) -> None:
        """An empty module is made."""

    def exec_module(self, module: ModuleType) -> None:
        new, was = import_module(self._new), TODAY.get(module.__name__, module.__name__)
        vars(module).update(
            __doc__=new.__doc__,
            __getattr__=lambda name: (
                forwarder(was)(name) if name in NAMES.get(was, ()) else getattr(new, name)
            ),
        )
        package, _, name = module.__name__.rpartition(".")
        function = forwarder(package)(name) if name in NAMES.get(package, ()) else None
        if isinstance(function, FunctionType):
            module.__class__ = _AlsoFunction
            vars(module)["_function"] = function


class _AlsoFunction(ModuleType):
    """An old module with the name of a function of its package, such as `demi.minimizer.minimize`.

    Python puts a module that it has imported into its package, in place of the function.
    """

    _function: FunctionType

    def __call__(self, *args: Any, **options: Any) -> Any:
        return self._function(*args, **options)


def violates(target: Any, trace_text: str, config: Mapping[str, Any] | None = None) -> str | None:
    """What tests that an earlier `demi minimize --emit-test` has written ask: the fingerprint of what these
    events still break, or None.
    """
    from demi.engine.api import replay

    found = replay(trace_text.splitlines(), target, settings=config, lenient=True).violation
    return found.fingerprint if found else None
