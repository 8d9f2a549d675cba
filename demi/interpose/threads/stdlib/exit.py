"""Replace `atexit`, and end a script as the interpreter does."""

from __future__ import annotations

import atexit as real_atexit
import sys
from collections.abc import Callable, Collection, Mapping
from functools import partial
from typing import Any

from demi.interpose.python.call_sites import importing_modules, is_under
from demi.interpose.python.patching import StubModule
from demi.interpose.threads.host import here


class ExitHandlers:
    """The functions that a node has registered with `atexit`."""

    def __init__(self) -> None:
        self._handlers: list[tuple[partial[object], str]] = []  # with the module that was imported

    def register(
        self, function: Callable[..., object], /, *args: object, **kwargs: object
    ) -> object:
        """Implement `atexit.register`."""
        module = next(iter(importing_modules()), "")
        self._handlers.append((partial(function, *args, **kwargs), module))
        return function

    def unregister(self, function: object) -> None:
        """Implement `atexit.unregister`."""
        self._handlers = [entry for entry in self._handlers if entry[0].func != function]

    def run(self) -> None:
        """Call the functions, the latest first. Unlike the interpreter, this lets an exception through."""
        for handler, _ in self._handlers[::-1]:
            handler()

    def reset(self, imported_in_runs: Collection[str]) -> None:
        """Keep only the functions of modules which are not imported again in the next run."""
        self._handlers = [
            (handler, module)
            for handler, module in self._handlers
            if module and not is_under(module, (*imported_in_runs, "__main__"))
        ]

    def module(self) -> StubModule:
        """Return the node's replacement for `atexit`."""
        offers = {
            "register": self.register,
            "unregister": self.unregister,
            "_run_exitfuncs": self.run,
        }
        return StubModule("atexit", offers, real_atexit)


def finish_script(modules: Mapping[str, Any], handlers: ExitHandlers) -> None:
    """Wait for all threads that are no daemons, and then call the `atexit` functions."""
    threading = modules.get("threading") or sys.modules["threading"]
    vars(threading)["_SHUTTING_DOWN"] = True
    for function in reversed(threading._threading_atexits):
        function()
    main = threading.main_thread()
    while others := [t for t in threading.enumerate() if not t.daemon and t is not main]:
        started = [thread for thread in others if thread.is_alive()]
        if not started:
            break
        started[0].join()
    handlers.run()
    here().has_exited = True
