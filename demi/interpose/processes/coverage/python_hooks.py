"""Recognize the modules that Python runs at every start because a package is installed."""

from __future__ import annotations

import re
from contextlib import suppress
from functools import cache
from pathlib import Path

from demi.interpose.processes.kernel.process import Process

_INSTALLED = re.compile(r"(.*/(?:site|dist)-packages)/(.+)\.py")
_IMPORT = re.compile(r"""(?:\bimport\s+|(?:__import__|import_module)\(["'])([\w.]+)""")
_CUSTOMIZING = "/sitecustomize.py", "/usercustomize.py"


def is_startup_hook(process: Process, path: str) -> bool:
    """Return whether `site` imports a file, by itself or for a `.pth` file, whatever the program is."""
    if path.endswith(_CUSTOMIZING):
        return True
    if (installed := _INSTALLED.fullmatch(path)) is None:
        return False
    folder = process.root.find(installed[1]) if process.root else installed[1]
    return installed[2].removesuffix("/__init__").replace("/", ".") in _list_hooks(folder)


@cache
def _list_hooks(folder: str) -> frozenset[str]:
    modules: list[str] = []
    for file in Path(folder).glob("*.pth"):
        with suppress(OSError):
            modules += _IMPORT.findall(file.read_text("utf-8", "replace"))
    return frozenset(modules)
