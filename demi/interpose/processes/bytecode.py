"""Give Python programs the bytecode that their installed libraries lack, as after `uv pip install`.

Nodes may not write bytecode, so they would compile every library at every start. When one looks for a missing
`.pyc` file, demi compiles it into a cache of its own and has that file opened instead. The first run
therefore sees the same as all later ones.
"""

from __future__ import annotations

import os
import py_compile
import re
import subprocess
import sys
import warnings
from contextlib import suppress
from hashlib import blake2b

from demi.interpose.processes.node import ProcessNode
from demi.interpose.processes.process import Process

_BYTECODE = re.compile(r"(/.*-packages/(?:.*/)?)__pycache__/([^/]+)\.(cpython-\d+)\.pyc")
_COMPILE = "import py_compile as c, sys; c.compile(*sys.argv[1:], doraise=True)"
_COMPILE_SECONDS = 120


def cached_bytecode(node: ProcessNode, process: Process, path: str) -> str | None:
    """Return the file to open in place of a library's missing bytecode, or None for any other path."""
    match = _BYTECODE.fullmatch(path)
    if match is None or path.startswith(node.own[:2]) or os.path.exists(path):
        return None
    source, tag = f"{match[1]}{match[2]}.py", match[3]
    with suppress(OSError, py_compile.PyCompileError, subprocess.SubprocessError):
        status = os.stat(source)
        name = blake2b(os.fsencode(f"{path} {status.st_mtime_ns} {status.st_size}"), digest_size=16)
        folder = os.path.join(os.path.dirname(node.own[1].rstrip("/")), "bytecode")
        cached = f"{folder}/{name.hexdigest()}.pyc"
        if not os.path.exists(cached):
            _compile(source, cached, tag, process)
        return cached
    return None  # The program compiles the source itself, and reports any error in it.


def _compile(source: str, cached: str, tag: str, process: Process) -> None:
    """Write the bytecode of a file atomically, for the Python that a process runs."""
    if tag == sys.implementation.cache_tag:
        with warnings.catch_warnings(action="ignore"):
            py_compile.compile(source, cached, doraise=True, optimize=0)
        return
    python = os.readlink(f"/proc/{process.pid}/exe")
    if os.path.basename(python).startswith("python"):  # Not a server that embeds it, such as uWSGI.
        command = [python, "-I", "-S", "-B", "-c", _COMPILE, source, cached]
        subprocess.run(command, check=True, capture_output=True, timeout=_COMPILE_SECONDS)
    else:
        raise FileNotFoundError(cached)
