"""Join the modules of a workload's client into one program, which runs where demi is not installed.

One file also starts faster than a package, and lets the views tell its frames from those of the user.
"""

from __future__ import annotations

import re
from functools import cache
from importlib.util import find_spec
from pathlib import Path

_OWN_IMPORT = re.compile(r"^from (demi\.[\w.]+) import (?:\([^)]*\)|.*)\n", re.M)
_FUTURE_IMPORT = "from __future__ import annotations\n"


def read_sources(modules: tuple[str, ...]) -> dict[str, str]:
    """Return the source of some modules, each after those that it imports from demi."""
    sources: dict[str, str] = {}

    def add(module: str) -> None:
        if module not in sources:
            spec = find_spec(module)
            assert spec is not None and spec.origin is not None
            source = Path(spec.origin).read_text(encoding="utf-8")
            for imported in _OWN_IMPORT.findall(source):
                add(imported)
            sources[module] = _OWN_IMPORT.sub("", source).replace(_FUTURE_IMPORT, "")

    for module in modules:
        add(module)
    return sources


@cache
def bundle(modules: tuple[str, ...], statement: str) -> bytes:
    """Return a program that defines the names of some modules, which must differ, and runs a statement."""
    start = f'if __name__ == "__main__":\n    {statement}\n'
    return "\n".join([_FUTURE_IMPORT, *read_sources(modules).values(), start]).encode()
