"""Empty the caches of an application that is imported only once, so that no run depends on earlier ones.

A value that is cached in one run saves a statement or an outgoing request in the next, which then does not
replay in a new process.
"""

from __future__ import annotations

import importlib
import sys
from typing import Any

from demi.core.errors import is_user_file
from demi.webapp.inprocess.schema import objects_of

_DJANGO_MODELS_WITH_CACHES = {
    "django.contrib.contenttypes.models": "ContentType",
    "django.contrib.sites.models": "Site",
}


class FunctionCaches:
    """The functions of an application that `functools.lru_cache` or `functools.cache` decorates.

    Make it right after the import. A cache that the import has filled is left alone, because it may hold a
    singleton that the import has configured.
    """

    def __init__(self, package: str) -> None:
        self._package = package
        self._is_cleared = {each: not each.cache_info().currsize for each in self._find()}
        self._module_count = len(sys.modules)

    def clear(self) -> None:
        """Forget all that requests have cached."""
        if self._module_count != len(sys.modules):  # A request may have imported more functions.
            self._module_count = len(sys.modules)
            # The search sees no object that has been frozen since, so the known ones must be kept.
            self._is_cleared = dict.fromkeys(self._find(), True) | self._is_cleared
        for function, is_cleared in self._is_cleared.items():
            if is_cleared:
                function.cache_clear()

    def _find(self) -> list[Any]:
        """Return the cached functions that belong to the application."""
        functions = objects_of("functools", "_lru_cache_wrapper")
        return [each for each in functions if self._is_own(str(vars(each).get("__module__")))]

    def _is_own(self, module: str) -> bool:
        """Return whether a module belongs to the project or to the application's package."""
        file = getattr(sys.modules.get(module), "__file__", None) or ""
        is_in_project = bool(file) and is_user_file(file) and "-packages/" not in file
        return is_in_project or module.partition(".")[0] == self._package


def clear_django_memory_caches() -> None:
    """Empty those of Django's configured caches that live in this process."""
    for cache in importlib.import_module("django.core.cache").caches.all():
        if type(cache).__name__ == "LocMemCache":
            cache.clear()


def clear_django_model_caches() -> None:
    """Forget the rows that Django keeps after reading them once."""
    for module, model in _DJANGO_MODELS_WITH_CACHES.items():
        if manager := getattr(getattr(sys.modules.get(module), model, None), "objects", None):
            manager.clear_cache()
