"""Collect the lines that the servers of a run execute, and the stacks at which they write and wait."""

from __future__ import annotations

import os
import re
import signal
from collections import defaultdict
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import cache, partial
from typing import Protocol

from demi.core.error_lines import find_first_error
from demi.core.events import FIRST_EXTERNAL, Event, Kind
from demi.core.function_names import without_logger
from demi.core.locations import (
    LOGS,
    SENDS,
    UNUSUAL,
    WAITING,
    WRITES,
    CodePoint,
    FunctionShapes,
    LineQuery,
    Suspension,
    find_log_write,
)
from demi.interpose.processes.coverage.go import GoTraps
from demi.interpose.processes.coverage.java import JavaTraps
from demi.interpose.processes.coverage.languages import (
    SHELL,
    Language,
    find_interpreter,
    language_of,
)
from demi.interpose.processes.coverage.native import NativeTraps
from demi.interpose.processes.coverage.python import PythonTraps
from demi.interpose.processes.coverage.traps import LineTraps, Stack
from demi.interpose.processes.kernel.node import ProcessNode, ProcessOutput
from demi.interpose.processes.kernel.process import Process, Thread
from demi.interpose.processes.languages.native_stack import list_modules
from demi.linux.calls import numbers_of

MAX_STACKS_PER_STEP = 40
_WRITES = numbers_of("write", "writev", "pwrite64", "pwritev", "pwritev2", "fsync", "fdatasync")
_OPEN_AT = numbers_of("openat")
_OPEN = numbers_of("open")
_CRASH_SIGNALS = signal.SIGABRT, signal.SIGBUS, signal.SIGFPE, signal.SIGILL, signal.SIGSEGV
# Python reads the files of its environment before any of the program, also in `/tmp` or `/var`.
_CODE_FILE = re.compile(r"\.(pyc?|so|_?pth)\b[.\d]*$|/(pyvenv\.cfg|pybuilddir\.txt)$")


def _opens_data(node: ProcessNode, thread: Thread) -> bool:
    """Return whether a thread opens a file that an earlier process of its node may have written.

    By then a program has loaded the code that reads its state.
    """
    tracee = thread.tracee
    if tracee.number not in (*_OPEN_AT, *_OPEN) or not tracee.may_begin_call():
        return False
    first = int(tracee.number in _OPEN_AT)
    flags = tracee.argument(first + 1)
    try:
        path = thread.process.text(tracee.argument(first))
    except OSError:
        return False
    if flags & os.O_DIRECTORY or _CODE_FILE.search(path) or path.startswith(("/dev/", "/proc/")):
        return False
    is_own = not os.path.isabs(path) or path.startswith(node.own)
    return is_own or flags & os.O_ACCMODE != os.O_RDONLY


class CodeListener(Protocol):
    """Is told of each line and each system call at which a watched thread stops."""

    def note_line(self, thread: Thread, line: CodePoint) -> bool:
        """Return whether the line is rare; see `CodeWatcher.replant`."""

    def note_call(self, thread: Thread) -> None: ...


class CodeWatcher:
    """Watches some nodes for the rest of a run; see `CodeWatch`.

    A process that a restart creates is watched as soon as it opens its data, and any other from the first
    step after its start. A line is reported once for each process, and again after each input or fault.

    Args:
        name_file: Takes a process and the path of a Python file, and returns the same name on all nodes.
        count_lines: Returns how many lines have been logged in the current step.
    """

    def __init__(
        self,
        nodes: Sequence[ProcessNode],
        query: LineQuery,
        name_file: Callable[[Process, str], str],
        count_lines: Callable[[], int],
    ) -> None:
        self.nodes = nodes
        self.listener: CodeListener | None = None
        self._nodes = {node.index: node for node in nodes}
        self._query = query
        self._name_file = name_file
        self._count_lines = count_lines
        self._unreadable: dict[Process, str] = {}
        self._spent = defaultdict[tuple[Process, LineTraps, bool], list[int]](list)
        """The breakpoints that have been hit, and whether their lines are rare."""
        self._traps: list[LineTraps] = []
        self._found: dict[Suspension, None] = {}
        self._callers: dict[str, Stack] = {}
        self._stacks_left = 0
        self._signalled: Stack = ()
        self._is_after_external = False
        self._restarting: ProcessNode | None = None
        for node in nodes:
            node.on_breakpoint = self._leave_breakpoint
            node.on_signal = self._note_signal
            self._attach(node)

    def _attach(self, node: ProcessNode) -> None:
        for process in node.processes:
            self._attach_to(process)

    def _attach_to(self, process: Process) -> None:
        if process.line_traps or process.hold_traps or process.borrowed or not process.threads:
            return
        if self._unreadable.get(process) == process.name():  # An `exec` changes the name.
            return
        try:
            traps = self._make_traps(process)
        except Exception:  # A damaged or unusual table of lines must not cost the finding.
            traps = None
        if traps is None:
            self._unreadable[process] = process.name()
        else:
            process.line_traps = traps
            self._traps.append(traps)
            traps.plant(process, traps.sites)

    def _make_traps(self, process: Process) -> LineTraps | None:
        modules = list_modules(process)
        query = self._query
        language = language_of(process, modules)
        if language is Language.JAVA:
            return JavaTraps()
        if language is Language.GO:
            return GoTraps(modules[0], query)
        if language is Language.PYTHON:
            name_file = cache(partial(self._name_file, process))
            return PythonTraps(process, find_interpreter(modules), query, name_file)
        return NativeTraps(modules, query) if language is Language.NATIVE else None

    def begin_step(self, event: Event, with_writes: bool = False) -> None:
        is_external = event[0] >= FIRST_EXTERNAL
        begins_burst = is_external and not self._is_after_external
        restarted = self._restarting
        self._restarting = None
        for process in restarted.processes if restarted else ():
            if process.threads and process.line_traps:
                with suppress(Exception):  # As in `_attach_to`.
                    process.line_traps.plant(process, process.line_traps.add_loaded_code(process))
        if (begins_burst or restarted) and self._query.with_stacks:
            for one in self.nodes:
                self.replant(one, with_routine=True)
        self._is_after_external = is_external
        if (node := self._nodes.get(event[1])) is not None:
            self._attach(node)
            may_start = event[0] == Kind.RESTART or node.main is None
            self._restarting = node if may_start else None
            node.on_call = self._note_call if with_writes or self._restarting else None
        self._stacks_left = MAX_STACKS_PER_STEP
        self._signalled = ()

    def replant(self, node: ProcessNode, *, with_routine: bool) -> int:
        """Report the rare lines of a node once more, or all its lines. Return their number."""
        count = 0
        for process, traps, is_rare in [*self._spent]:
            if process.host is node and (is_rare or with_routine):
                addresses = self._spent.pop((process, traps, is_rare))
                if process.threads and process.line_traps is traps:
                    traps.plant(process, addresses)
                    count += len(addresses)
        return count

    def stop_at_calls(self, node: ProcessNode, running: Thread | None = None) -> None:
        """Stop a node at each system call for the rest of its step."""
        node.on_call = self._note_call
        if running is not None:
            running.tracee.stop_at_calls(True)

    def take_stacks(self) -> Sequence[Suspension]:
        found = self._found
        self._found = {}
        self._callers = {}
        return (*found,)

    def _leave_breakpoint(self, thread: Thread) -> bool:
        """Note the line at which a thread has trapped, and return whether the thread can simply resume."""
        process = thread.process
        traps: LineTraps | None = process.line_traps
        if traps is None or (address := traps.find_site(thread)) is None:
            return False
        if (line := traps.sites.get(address)) is not None:
            node = self._nodes[process.host.index]
            if self._query.with_stacks and line.function not in self._callers:
                self._callers[line.function] = traps.read_stack(thread, address)[1:]
                # Such a step may get a row, so its writes are worth a stop at each system call.
                self.stop_at_calls(node, thread)
            stack = line, *self._callers.get(line.function, ())
            self._found[Suspension(UNUSUAL, node.index, "", stack)] = None
            is_rare = self.listener is not None and self.listener.note_line(thread, line)
            self._spent[process, traps, is_rare].append(address)
        return traps.leave(thread, address)

    def _note_call(self, thread: Thread) -> None:
        process = thread.process
        tracee = thread.tracee
        if self._restarting and not process.line_traps and _opens_data(self._restarting, thread):
            self._attach_to(process)
        if self.listener is not None:
            self.listener.note_call(thread)
        if tracee.number not in _WRITES or not process.line_traps or not tracee.may_begin_call():
            return
        if not self._query.with_stacks:
            return
        opened = process.files.get(tracee.argument(0))
        if opened is None and self._stacks_left:
            self._stacks_left -= 1
            self._note(WRITES, thread)
        elif opened is not None and isinstance(opened.pollable, ProcessOutput):
            self._note(LOGS, thread, str(self._count_lines()))

    def _note_signal(self, thread: Thread, number: int) -> None:
        traps = thread.process.line_traps
        # A handler that prints a crash report raises the signal again, so the first one counts.
        if number in _CRASH_SIGNALS and traps and self._query.with_stacks and not self._signalled:
            self._signalled = traps.read_signalled_stack(thread)

    def locate_crash(self, log: Sequence[str]) -> tuple[Stack, str]:
        """Return where a server that has ended in this step got its signal, or else logged its reason.

        The stack comes with that line of the log, if there is one.
        """
        if self._signalled or not log:
            return self._signalled, ""
        errors = [index for index, line in enumerate(log) if find_first_error([line])]
        write = find_log_write(self._found, errors[-1] if errors else len(log) - 1)
        # Many programs give their reason without a level. But one that went on elsewhere has not given one.
        if write is None or not (errors or self._has_ended_after(write)):
            return (), ""
        index = errors[-1] if errors else int(write.task)
        return without_logger(write.stack), log[index].strip()

    def _has_ended_after(self, write: Suspension) -> bool:
        """Return whether all that was seen after a write lies in the functions that have made it."""
        found = [*self._found]
        functions = {frame.function for frame in write.stack}
        return all(later.stack[0].function in functions for later in found[found.index(write) :])

    def note_send(self, thread: Thread) -> Stack:
        """Note and return the stack of a watched thread that has just sent a message."""
        return self._note(SENDS, thread)

    def _note(self, kind: str, thread: Thread, task: str = "") -> Stack:
        stack: Stack = thread.process.line_traps.read_stack(thread)
        if stack:
            self._found[Suspension(kind, thread.process.host.index, task, stack)] = None
        return stack

    def read_waits(self) -> list[Suspension]:
        return sorted(
            Suspension(WAITING, node.index, "", stack)
            for node in self._nodes.values()
            for process in node.processes
            if process.line_traps
            for stack in process.line_traps.read_waits(process)
            if stack
        )

    def list_functions(self) -> FunctionShapes:
        shapes: FunctionShapes = {}
        for traps in self._traps:
            shapes = traps.list_functions() | shapes
        return shapes

    def list_limits(self) -> list[str]:
        processes = (process for node in self._nodes.values() for process in node.processes)
        limits = {process.line_traps.limit for process in processes if process.line_traps}
        limits |= {
            f"the code of {name} is not shown, but its log lines are; demi reads Python, C, C++, Rust,"
            " Java, and Go from 1.18 on"
            for name in self._unreadable.values()
            if not SHELL.fullmatch(name)
        }
        return sorted(limits - {""})
