"""Give Python programs the bytecode that their installed libraries lack, as after `uv pip install`.

Nodes may not write bytecode, so they would compile every library at every start. When one looks for a missing
`.pyc` file, demi compiles it into a cache of its own and has that file opened instead. The first run
therefore sees the same as all later ones.
"""

from __future__ import annotations

import json
import os
import py_compile
import re
import subprocess
import sys
import warnings
from contextlib import suppress
from hashlib import blake2b

from demi.interpose.processes.kernel.node import ProcessNode
from demi.interpose.processes.kernel.process import Process

_BYTECODE = re.compile(r"(/.*-packages/(?:.*/)?)__pycache__/([^/]+)\.(cpython-\d+)\.pyc")
_COMPILER = """
import json, py_compile, select, sys
while select.select([0], [], [], 2)[0]:
    line = sys.stdin.readline() or sys.exit()
    try:
        py_compile.compile(*json.loads(line), doraise=True)
    except Exception:
        pass
    print(flush=True)
"""
"""Serves another release of Python for all the imports of a start, and exits when it is idle."""
_compilers: dict[tuple[int, str], subprocess.Popen[bytes]] = {}


def cached_bytecode(node: ProcessNode, process: Process, path: str) -> str | None:
    """Return the file to open in place of a library's missing bytecode, or None for any other path."""
    match = _BYTECODE.fullmatch(path)
    if match is None or path.startswith(node.own[:2]) or os.path.exists(path):
        return None
    source = f"{match[1]}{match[2]}.py"
    tag = match[3]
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
    # Not a server that embeds it, such as uWSGI.
    if os.path.basename(python).startswith("python") and not _ask_compiler(python, source, cached):
        _ask_compiler(python, source, cached)
    if not os.path.exists(cached):
        raise FileNotFoundError(cached)


def _ask_compiler(python: str, source: str, cached: str) -> bool:
    """Have another Python compile a file. Return False if the one that was running has exited."""
    key = os.getpid(), python  # A forked worker needs one of its own.
    if key not in _compilers:
        command = [python, "-I", "-S", "-B", "-c", _COMPILER]
        pipe = subprocess.PIPE
        _compilers[key] = subprocess.Popen(command, 0, None, pipe, pipe, subprocess.DEVNULL)
    compiler = _compilers[key]
    assert compiler.stdin is not None and compiler.stdout is not None
    with suppress(BrokenPipeError):
        compiler.stdin.write(json.dumps([source, cached]).encode() + b"\n")
        if compiler.stdout.readline():
            return True
    _compilers.pop(key).communicate()
    return False
