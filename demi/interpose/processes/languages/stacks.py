"""Find out where a stopped thread stands in its program.

Programs in Python, Go and Java have exact source lines. For others, the stack is searched for return
addresses, which are named by the symbol tables of their files. That needs no debug information, but may
include a function that has already returned.
"""

from __future__ import annotations

import os
import re
import struct
from collections.abc import Iterator
from typing import Protocol

from demi.core.locations import JVM_SUFFIXES, CodePoint
from demi.interpose.processes.kernel.process import Mapping, Process, Thread, mapped
from demi.interpose.processes.languages.elf import elf_of
from demi.interpose.processes.languages.go_stack import GoRuntime
from demi.interpose.processes.languages.java_stack import JavaRuntime
from demi.interpose.processes.languages.python_stack import PythonInterpreter
from demi.interpose.processes.tracer.processor import instructions

FRAMES_SHOWN = 8
_DEBUGGER_AGENT = "/processes/agent/demi_pdb.py"
_STACK_BYTES_SEARCHED = 16_384
_STANDARD_LIBRARY = re.compile(
    r"^<|/processes/agent/demi_holds|/lib(64)?/python3\.\d+t?/(?!(site|dist)-packages/)"
)
_GO_STANDARD_FUNCTION = re.compile(
    r"(runtime|internal|syscall|os|io|bufio|fmt|log|net|crypto|database|encoding|sync|time|context"
    r"|reflect|vendor)[./]"
)

_JAVA_STANDARD_PACKAGES = "java/", "javax/", "jdk/", "sun/", "com/sun/", "scala/", "kotlin/"


class Runtime(Protocol):
    """Reads the source lines of one process.

    Attributes:
        limit: Why no stack can be read, if that is so. It may be known only after an attempt.
        shows_waits: Whether what waits has a thread, unlike a goroutine.
    """

    limit: str
    shows_waits: bool

    def stack(self, thread: Thread) -> list[CodePoint]:
        """Return the frames of a thread that is in a system call, innermost first."""


RUNTIMES = PythonInterpreter, GoRuntime, JavaRuntime


def runtime_of(process: Process) -> Runtime | None:
    """Return the runtime of a process if demi can read source lines from it."""
    if process.has_known_runtime and process.ended is None:
        known: Runtime | None = process.runtime
        return known
    try:
        mappings = mapped(process.pid)
        candidates: Iterator[Runtime | None] = (kind.find(process, mappings) for kind in RUNTIMES)
        found: Runtime | None = next(filter(None, candidates), None)
    except OSError, struct.error:  # The process is gone, or its program is damaged.
        return None
    process.runtime = found
    process.has_known_runtime = True
    return found


def is_standard_library(point: CodePoint) -> bool:
    """Return whether a frame is in generated code or in the standard library of its language."""
    if point.path.endswith(JVM_SUFFIXES):
        return not point.line or point.path.startswith(_JAVA_STANDARD_PACKAGES)
    if point.path.endswith((".go", ".s")):
        return bool(_GO_STANDARD_FUNCTION.match(point.function))
    return bool(_STANDARD_LIBRARY.search(point.path))


def python_frames(thread: Thread) -> list[str]:
    """Describe the innermost Python frames of a thread as `main (worker.py:14)`; none without Python."""
    runtime = runtime_of(thread.process)
    points = runtime.stack(thread) if isinstance(runtime, PythonInterpreter) else []
    in_debugger = [
        index for index, point in enumerate(points) if point.path.endswith(_DEBUGGER_AGENT)
    ]
    return _describe(points[max(in_debugger, default=-1) + 1 :])


def _describe(points: list[CodePoint]) -> list[str]:
    own = [point for point in points[1:] if not is_standard_library(point)]
    return [
        f"{point.function} ({os.path.basename(point.path)}:{point.line})"
        for point in [*points[:1], *own][:FRAMES_SHOWN]
    ]


def stack_of(thread: Thread) -> str:
    """Return `mq_open (libc.so.6) < serve (server) < main (server)`, innermost first."""
    native = _native_frames(thread)
    runtime = runtime_of(thread.process)
    lines = (
        _describe(runtime.stack(thread))
        if isinstance(runtime, JavaRuntime)
        else python_frames(thread)
    )
    return " < ".join([native[0], *lines] if lines else native)


def name_running_function(thread: Thread) -> str:
    """Return `main.poll (store.go:16)`: the innermost own function of a thread that has stopped anywhere."""
    runtime = runtime_of(thread.process)
    points: list[CodePoint] = []
    if isinstance(runtime, GoRuntime):
        points = runtime.stack_at_instruction(thread)
    elif isinstance(runtime, PythonInterpreter):
        points = runtime.stack(thread)
    for point in points:
        if not is_standard_library(point):
            return _describe([point])[0]
    pid = thread.process.pid
    name = _describe_address(pid, mapped(pid), thread.tracee.pc)
    return name.partition("+0x")[0]  # The offset differs with each stop in one loop.


def _native_frames(thread: Thread) -> list[str]:
    """Guess a thread's native call stack by scanning its stack memory for return addresses."""
    process = thread.process
    tracee = thread.tracee
    code = [mapping for mapping in mapped(process.pid) if "x" in mapping.rights]
    site = tracee.call_site
    behind = process.sites.get(site, site) + instructions.SYSCALL_SIZE
    names = [_describe_address(process.pid, code, behind)]
    size = instructions.MAX_CALL_SIZE
    stack = process.read(tracee.sp, _STACK_BYTES_SEARCHED)
    for word in (tracee.link, *struct.unpack_from(f"<{len(stack) // 8}Q", stack)):
        if len(names) == FRAMES_SHOWN:
            break
        is_code = any(mapping.first + size <= word < mapping.last for mapping in code)
        if is_code and instructions.ends_with_call(process.read(word - size, size)):
            name = _describe_address(process.pid, code, word - 1)
            if name != names[-1]:
                names.append(name)
    return names


def _describe_address(pid: int, code: list[Mapping], address: int) -> str:
    """Return `main (server)`, or `server+0x1234` for an address without a symbol."""
    for mapping in code:
        if mapping.first <= address < mapping.last:
            offset = address - mapping.first + mapping.offset
            file = mapping.path.rpartition("/")[2] or "generated code"
            elf = elf_of(pid, mapping)
            function = elf.function_at(offset) if elf else ""
            return f"{function} ({file})" if function else f"{file}+{offset:#x}"
    return f"{address:#x}"
