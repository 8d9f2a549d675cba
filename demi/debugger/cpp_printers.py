"""Let gdb print the containers of a libstdc++ whose own scripts it does not load.

gdb loads them only from its system folders, so not for a GCC that is installed elsewhere. This file runs in
gdb's own Python, which may be 3.8; `cpp_settings` in `native.py` has gdb read it.
"""

from __future__ import annotations

import os
import sys
from importlib import import_module
from typing import Any


def provide_cpp_printers(folder: str) -> None:
    """Use the package `libstdcxx` in a folder for each libstdc++ that is loaded without printers."""

    def register(event: Any) -> None:
        library = event.new_objfile
        is_wanted = os.path.basename(library.filename or "").startswith("libstdc++.so")
        if is_wanted and not library.pretty_printers:
            sys.path.append(folder)
            import_module("libstdcxx.v6").register_libstdcxx_printers(library)

    import_module("gdb").events.new_objfile.connect(register)
