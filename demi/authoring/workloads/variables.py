"""Find the environment variables that a workload's client needs to import the files of its operations."""

from __future__ import annotations

import ast
import os
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

_OWN_TO_A_NODE = {"PATH", "LANG", "HOME", "TZ", "TMPDIR"}
"""Every node has its own value of these."""
_READERS = {"os.environ", "environ", "os.environ.get", "environ.get", "os.getenv", "getenv"}
_OF_SERVERS = {"kafka": ["KAFKA_HOME"], "zookeeper": ["ZOOKEEPER_HOME"]}
"""The variables that `demi.server` reads."""


def read_named_variables(files: Iterable[Path]) -> dict[str, str]:
    """Return those of demi's environment variables that some Python files read by their literal names.

    The client gets no others, so that a run does not depend on the shell from which it was started.
    """
    names = {name for file in files for name in _find_names(file)} - _OWN_TO_A_NODE
    return {name: os.environ[name] for name in sorted(names) if name in os.environ}


def _find_names(file: Path) -> Iterator[str]:
    with suppress(
        OSError, SyntaxError, ValueError
    ):  # The client reports a file that it cannot import.
        for node in ast.walk(ast.parse(file.read_bytes())):
            match node:
                case (
                    ast.Subscript(value=reader, slice=ast.Constant(value=str(name)), ctx=ast.Load())
                    | ast.Call(func=reader, args=[ast.Constant(value=str(name)), *_])
                ) if ast.unparse(reader) in _READERS:
                    yield name
                case ast.Call(func=function, args=[ast.Constant(value=str(name)), *_]) if (
                    ast.unparse(function) in ("demi.server", "server")
                ):
                    yield from _OF_SERVERS.get(name.lower(), ())
