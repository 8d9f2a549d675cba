"""Keep a read-only gdb for one program or library, and call the functions of `inside_gdb.py` in it."""

from __future__ import annotations

import json
import os
import select
import socket
import subprocess
import tempfile
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

from demi.core.errors import UsageError
from demi.debugger.breakpoints import TracedProgram
from demi.debugger.gdb_packets import PacketSocket
from demi.debugger.gdb_server import ReadOnlyServer
from demi.debugger.native import (
    cpp_settings,
    gdb_command,
    gdb_environment,
    library_settings,
    require_gdb,
)
from demi.debugger.program_visit import StopEvent, VisitOver
from demi.interpose.processes.world import ProcessWorld

_SETTINGS = (
    "set may-call-functions off",
    "set may-write-memory off",
    "set may-write-registers off",
    "set breakpoint pending off",
    "set trust-readonly-sections on",
    "set width 0",
    "set print elements 100",
    "set print max-depth 3",
    "set print null-stop on",
    "set print frame-arguments none",
)
_PROVIDE_PACKAGE = (
    "python import sys, types; sys.dont_write_bytecode = True;"
    " sys.modules['demi'] = types.ModuleType('demi');"
    f" sys.modules['demi'].__path__ = [{str(Path(__file__).parents[2])!r}]"
)
"""Lets gdb's Python import `languages`, without running `demi/__init__.py`, which it may be too old for."""


def _trust_rust_scripts() -> list[str]:
    """Let gdb load the scripts of the user's toolchain that print Rust's containers, as `rust-gdb` does."""
    try:
        root = subprocess.check_output(["rustc", "--print=sysroot"], cwd="/", text=True).strip()
    except OSError, subprocess.CalledProcessError:
        return []
    folder = f"{root}/lib/rustlib/etc"
    return [
        f"add-auto-load-safe-path {folder}",
        f"directory {folder}",
        f"python import sys; sys.path.append({folder!r})",
    ]


class GdbEvaluator:
    """A gdb that has read a file's symbols, and can look at any stopped process of that program."""

    def __init__(self, world: ProcessWorld, path: str, language: str) -> None:
        require_gdb()
        self._world = world
        self._cleanup = ExitStack()
        enter = self._cleanup.enter_context
        self._folder = enter(tempfile.TemporaryDirectory(prefix="demi-gdb-"))
        self._output = enter(tempfile.TemporaryFile())  # noqa: SIM115 - `close` ends it
        self._listener = enter(socket.socket(socket.AF_UNIX))
        self._link, theirs = socket.socketpair()
        self._answers = enter(enter(self._link).makefile("rb"))
        self._connection: socket.socket | None = None
        self._server = ReadOnlyServer()
        self._libraries: object = None
        script = Path(__file__).with_name("inside_gdb.py")
        settings = [*_SETTINGS, _PROVIDE_PACKAGE, *cpp_settings(path)]
        if language == "rust":
            settings += _trust_rust_scripts()
        variables = {"DEMI_GDB_SOCKET": str(theirs.fileno()), "DEMI_GDB_LANGUAGE": language}
        with theirs:
            self._process = subprocess.Popen(
                [*gdb_command(settings, is_batch=True), "-x", str(script), path],
                env=gdb_environment() | variables,
                stdin=subprocess.DEVNULL,
                stdout=self._output,
                stderr=self._output,
                pass_fds=[theirs.fileno()],
            )

    def close(self) -> None:
        self._process.kill()
        self._process.wait()
        self._cleanup.close()

    def look_at(self, program: TracedProgram, stop: StopEvent, libraries: object) -> None:
        """Show gdb a stopped thread. `libraries` differs whenever other code is mapped."""
        commands: Sequence[str] = ()
        if self._connection is None:
            path = os.path.join(self._folder, "gdb")
            self._listener.bind(path)
            self._listener.listen(1)
            commands = [f"target remote {path}"]
        elif libraries != self._libraries:
            commands = ["maintenance flush dcache", "sharedlibrary"]
        if commands:
            # At the real address, gdb would from now on hide the inlined functions that begin there.
            self._server.show(program, stop._replace(has_written=True))
            self._libraries = libraries
            settings = library_settings(self._world, program.node, self._folder)
            self.call("execute", [*settings, *commands])
        self._server.show(program, stop)

    def call(self, name: str, *arguments: object) -> Any:
        """Return the result of a request, and meanwhile serve gdb. Raise UsageError if it has ended."""
        with suppress(ConnectionError, VisitOver):
            self._link.sendall(json.dumps([name, *arguments]).encode() + b"\n")
            self._serve_until_answered()
            if answer := self._answers.readline():
                return json.loads(answer)
        self._process.wait()
        self._output.seek(0)
        said = self._output.read().decode("utf-8", "replace").strip().splitlines()
        raise UsageError(
            f"gdb has ended: {' '.join(said[-2:])}",
            remedy="demi watch needs gdb 11 or later with Python, as in Debian's package gdb",
        )

    def _serve_until_answered(self) -> None:
        while True:
            is_listening = self._connection is None and self._libraries is not None
            others = [self._listener] if is_listening else [*filter(None, [self._connection])]
            if self._link in select.select([self._link, *others], [], [])[0]:
                return
            if self._connection is None:
                self._connection = self._cleanup.enter_context(self._listener.accept()[0])
                self._wire = PacketSocket(self._connection)
            else:
                self._server.answer_next(self._wire)
