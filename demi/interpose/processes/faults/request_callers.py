"""Find the lines of the user's own code behind a request, which lie below many frames of a driver."""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple
from zipfile import BadZipFile, ZipFile

from demi.core.locations import JVM_SUFFIXES, CodePoint
from demi.interpose.processes.faults.callers import CallerReader, format_frame
from demi.interpose.processes.kernel.process import Process, Thread
from demi.interpose.processes.languages.coroutines import read_tasks
from demi.interpose.processes.languages.node_sites import AGENT_FILE, NodeSites, read_sites
from demi.interpose.processes.languages.stacks import is_standard_library, runtime_of

_INSTALLED = re.compile(
    r"(^|/)((site|dist)-packages|node_modules|vendor)/|@v\d|/processes/agent/|(^|/)demi_workload\.py$"
)
_CLASS_NAME = re.compile(r"([a-z]\w*(?:\.[a-z]\w*)?)(?:\.[a-z]\w*)*\.[A-Z]\w*")
"""Its group is the beginning of the package, which stands for the organization."""


class Callers(NamedTuple):
    """The frames of a request, innermost first. `own` are those in the user's code."""

    stack: tuple[str, ...]
    own: tuple[str, ...] = ()


class RequestCallers:
    """Reads the stacks of one process."""

    def __init__(self, process: Process, *, with_lines: bool = False) -> None:
        self._process = process
        self._native = CallerReader(with_lines=with_lines)
        words = os.fsdecode(Path(f"/proc/{process.pid}/cmdline").read_bytes()).split("\0")
        self._has_agent = f"./{AGENT_FILE}" in words
        classes = filter(None, map(_CLASS_NAME.fullmatch, [*words, *self._read_main_class(words)]))
        self._packages = tuple(f"{found[1].replace('.', '/')}/" for found in classes)

    def _read_main_class(self, words: Sequence[str]) -> list[str]:
        with suppress(ValueError, LookupError, OSError, BadZipFile):
            path = words[words.index("-jar") + 1]
            folder = "root" if path.startswith("/") else "cwd"
            with ZipFile(f"/proc/{self._process.pid}/{folder}/{path}") as archive:
                manifest = archive.read("META-INF/MANIFEST.MF").decode()
            # The main class of Spring Boot is its launcher.
            starts = re.findall(r"Start-Class: (\S+)", manifest)
            return starts or re.findall(r"Main-Class: (\S+)", manifest)
        return []

    def _read_sites(self) -> NodeSites | None:
        return read_sites(self._process) if self._has_agent else None

    def _is_own(self, point: CodePoint) -> bool:
        if is_standard_library(point):
            return False
        if point.path.endswith(JVM_SUFFIXES):
            return "/" not in point.path or point.path.startswith(self._packages)
        return not _INSTALLED.search(point.path)

    def read(self, thread: Thread) -> Callers:
        """Return the callers of a thread that is in the call which sends a request."""
        sites = self._read_sites()
        runtime = runtime_of(self._process)
        whole = sites.last_write if sites else runtime.stack(thread) if runtime else ()
        if not whole:
            return Callers(self._native.read(thread))
        # The frames that have started an event loop are not those of the task.
        loop = next((at for at, one in enumerate(whole) if "/asyncio/events" in one.path), None)
        points = [point for point in whole[:loop] if not is_standard_library(point)]
        own = filter(self._is_own, points)
        return Callers(tuple(map(format_frame, points)), tuple(map(format_frame, own)))

    def list_waiting(self, sender: Thread) -> tuple[str, ...]:
        """Return the user's lines that wait, since a driver may send from a task or thread of its own."""
        if sites := self._read_sites():
            pending = zip(sites.stacks, sites.pending, strict=True)
            stacks = [stack for stack, count in pending if count > 0]
        else:
            stacks = [*read_tasks(self._process).values()]
        # A handler is called by its library, unlike the task that has started that.
        handlers = [stack for stack in stacks if stack and not self._is_own(stack[-1])]
        runtime = runtime_of(self._process)
        if not handlers and runtime and runtime.shows_waits and not runtime.stack(sender):
            threads = (one for one in self._process.threads.values() if not one.gone)
            handlers = [tuple(runtime.stack(thread)) for thread in threads]
        lines = (next(filter(self._is_own, stack), None) for stack in handlers)
        return tuple(sorted({format_frame(line) for line in lines if line}))
