"""`python -m demi`, or pytest, many times, without importing demi each time.

Most of a short command's time is the start of Python and the imports, so one process does
both once, and each command is a fork of it that has run nothing yet: the same entry point, arguments,
environment, folder and exit as in a process of its own.

Not here: commands that need another interpreter (a hash seed, an option of Python) or signals; those are
started as a user starts them.
"""

from __future__ import annotations

import atexit
import contextlib
import gc
import importlib
import json
import os
import pkgutil
import runpy
import signal
import subprocess
import sys
import tempfile
from collections.abc import Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import IO, Any

AT_START = ("PYTHONHASHSEED", "PYTHONIOENCODING", "PYTHONPATH")  # what Python reads when it starts


def run_demi(
    words: Sequence[str],
    folder: Path,
    environment: Mapping[str, str],
    timeout: int = 600,
    module: str = "demi",
) -> subprocess.CompletedProcess[str]:
    """`python -m demi WORDS` in a folder.  timeout: in seconds.  Raises TimeoutExpired."""
    differs = any(environment.get(name) != os.environ.get(name) for name in AT_START)
    if differs or sys.platform != "linux":  # the forks get their output files through /proc
        return subprocess.run(
            [sys.executable, "-m", module, *words],
            cwd=folder,
            env=environment,
            capture_output=True,
            text=True,
            timeout=timeout,
            check=False,
        )
    with tempfile.TemporaryFile() as out, tempfile.TemporaryFile() as err:
        request = {
            "module": module,
            "words": list(words),
            "folder": str(folder),
            "environment": dict(environment),
            "files": [f"/proc/{os.getpid()}/fd/{file.fileno()}" for file in (out, err)],
            "timeout": timeout,
        }
        code = _ask(request)
        if code is None:
            raise subprocess.TimeoutExpired(list(words), timeout, _text(out), _text(err))
        return subprocess.CompletedProcess(words, code, _text(out), _text(err))


def run_python(
    arguments: Sequence[object],
    folder: Path,
    environment: Mapping[str, str] = os.environ,
    python: str = sys.executable,
) -> subprocess.CompletedProcess[str]:
    """`python ARGUMENTS` in a folder, as a fork if it runs demi or pytest. Prints the output."""
    words = [*map(str, arguments)]
    if python == sys.executable and words[:2] in (["-m", "demi"], ["-m", "pytest"]):
        done = run_demi(words[2:], folder, environment, module=words[1])
    else:
        done = subprocess.run(
            [python, *words],
            cwd=folder,
            env=environment,
            capture_output=True,
            text=True,
            check=False,
        )
    print(done.stdout, done.stderr)
    return done


class OnTerminal:
    """`demi WORDS` on a terminal, as a `subprocess.Popen`.  slave: the path of its end of the terminal."""

    def __init__(
        self, words: Sequence[str], folder: Path, environment: Mapping[str, str], slave: str
    ) -> None:
        self.returncode: int | None = None
        request = {
            "module": "demi",
            "words": list(words),
            "folder": str(folder),
            "environment": dict(environment),
            "terminal": slave,
        }
        self.pid: int = _ask(request)

    def poll(self) -> int | None:
        """The exit code, None while it runs."""
        if self.returncode is None:
            self.returncode = _ask({"wait": self.pid, "timeout": 0})
        return self.returncode

    def wait(self, timeout: int) -> int | None:
        """The exit code; None where it had to be killed after so many seconds."""
        if self.returncode is None:
            self.returncode = _ask({"wait": self.pid, "timeout": timeout})
        return self.returncode


def _ask(request: Mapping[str, Any]) -> Any:
    server = _server()
    assert server.stdin is not None and server.stdout is not None
    print(json.dumps(request), file=server.stdin, flush=True)
    return json.loads(server.stdout.readline())


@cache
def _server() -> subprocess.Popen[str]:
    """The process that forks.  It ends when its standard input does, so with the tests."""
    server = subprocess.Popen(
        [sys.executable, __file__], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    )
    atexit.register(_stop, server)
    return server


def _stop(server: subprocess.Popen[str]) -> None:
    """Wait for its end, or the CPU time of its commands would count for nobody."""
    # A fork that a test has left behind can keep its input open.
    with contextlib.suppress(subprocess.TimeoutExpired):
        server.communicate(timeout=5)


def _text(file: IO[bytes]) -> str:
    file.seek(0)
    return file.read().decode("utf-8")


def _serve() -> dict[str, Any] | None:
    """Fork for each command and report its exit code, or its number where it has a terminal.

    Returns the request in the fork, None at the end.
    """
    for line in sys.stdin:
        request: dict[str, Any] = json.loads(line)
        if "wait" in request:
            print(json.dumps(_wait(request["wait"], request["timeout"])), flush=True)
            continue
        importlib.import_module("demi.viewer.app" if "terminal" in request else request["module"])
        child = os.fork()
        if not child:
            return request
        told = child if "terminal" in request else _wait(child, request["timeout"])
        print(json.dumps(told), flush=True)
    return None


def _wait(child: int, timeout: int) -> int | None:
    """The exit code, as `subprocess` gives it; None for a child that had to be killed.

    timeout: in seconds; 0 for None at once, while it runs.
    """
    if not timeout:
        ended, status = os.waitpid(child, os.WNOHANG)
        return os.waitstatus_to_exitcode(status) if ended else None

    def late(number: int, frame: object) -> None:
        raise TimeoutError

    signal.signal(signal.SIGALRM, late)
    signal.alarm(timeout)
    try:
        return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    except TimeoutError:
        os.kill(child, signal.SIGKILL)
        os.waitpid(child, 0)
        return None
    finally:
        signal.alarm(0)


def _become(request: dict[str, Any]) -> None:
    """Be the process that `python -m MODULE WORDS` would be."""
    signal.signal(signal.SIGALRM, signal.SIG_DFL)
    os.chdir(request["folder"])
    os.environ.clear()
    os.environ.update(request["environment"])
    tempfile.tempdir = None
    sys.orig_argv[:] = [sys.executable, "-m", request["module"], *request["words"]]
    sys.argv[:] = [request["module"], *request["words"]]
    sys.path[0] = request["folder"]
    if "terminal" in request:
        os.setsid()
        terminal = os.open(request["terminal"], os.O_RDWR | os.O_NOCTTY)
        for number in range(3):
            os.dup2(terminal, number)
        os.close(terminal)
        return
    with open(os.devnull, "rb") as nothing:
        os.dup2(nothing.fileno(), 0)
    for number, path in enumerate(request["files"], start=1):
        with open(path, "ab") as file:
            os.dup2(file.fileno(), number)


PRELOADED_PACKAGES = (
    *("cli", "console", "engine", "export", "minimizer", "racing", "render", "scheduler", "store"),
    *("webapp.inprocess", "webapp.multiprocess"),
)
PRELOADED_MODULES = (
    "demi.authoring.builder",
    "demi.debugger.expressions",
    "demi.dpor.explore",
    "demi.fuzzer.checkpoint",
    "demi.fuzzer.record",
    "demi.interpose.actors.world",
    "demi.interpose.asyncio.world",
    "demi.interpose.network.world",
    "demi.testing",
    "importlib.metadata",
    "multiprocessing.popen_fork",
    "psutil",
    "ssl",
)
_NOT_PRELOADED = (
    "demi.engine.suites.races",
    "demi.cli.mcp_server",
)  # slow to import, and seldom needed


def _preload() -> None:
    """Import what commands import lazily, so that no fork has to."""
    names = list(PRELOADED_MODULES)
    for package in PRELOADED_PACKAGES:
        path = importlib.import_module(f"demi.{package}").__path__
        names += [module.name for module in pkgutil.walk_packages(path, f"demi.{package}.")]
    for name in names:
        if name not in _NOT_PRELOADED:
            importlib.import_module(name)


if __name__ == "__main__":
    _preload()
    gc.collect()
    gc.freeze()  # a command at its end need not look through all that, nor copy the memory

    with contextlib.suppress(KeyboardInterrupt):
        asked = _serve()
        if asked is None:
            sys.exit(0)
    _become(asked)
    runpy.run_module(asked["module"], run_name="__main__", alter_sys=True)
