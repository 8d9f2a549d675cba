"""Give a JVM and Erlang the options that they need, however they are started.

Scripts often clear or replace the variables that could carry such options. So they are added to the arguments
of the program once the kernel has loaded it. They come first, and the program's own therefore win.
"""

from __future__ import annotations

import os
import struct
from collections.abc import Sequence

from demi.interpose.processes.kernel.process import Thread
from demi.linux.paths import link_target

_OPTIONS = {
    # Busy waiting is useless while one thread runs at a time.
    "beam.smp": ("-sbwt", "none", "-sbwtdcpu", "none", "-sbwtdio", "none"),
    "java": (
        "-XX:TieredStopAtLevel=1",  # The optimizing compiler costs more than it saves in a run.
        "-XX:-UsePerfData",  # Its sampler would wake twenty times in a second.
        "-XX:-UseDynamicNumberOfCompilerThreads",  # It would read the free memory after each method.
    ),
}
_WORD = 8


def add_runtime_options(thread: Thread) -> None:
    """Add the options of a known runtime to a program that has not executed any instruction yet."""
    # The name of the process would not do, since a wrapper script may have it too.
    program = os.path.basename(link_target(f"/proc/{thread.process.pid}/exe"))
    options: Sequence[str] = _OPTIONS.get(program, ())
    if options:
        _insert_arguments(thread, options)


def _insert_arguments(thread: Thread, words: Sequence[str]) -> None:
    """Put a longer copy of the vectors on a new program's stack below them, and start it with that."""
    process = thread.process
    tracee = thread.tracee
    count, first = struct.unpack("<QQ", process.read(tracee.sp, 2 * _WORD))
    if not count:
        return
    # The arguments, the environment and the auxiliary vector end before the text of the first argument.
    rest = process.read(tracee.sp + 2 * _WORD, first - tracee.sp - 2 * _WORD)
    top = tracee.sp
    pointers = []
    for word in words:
        top -= len(word) + 1
        process.write(top, word.encode() + b"\0")
        pointers.append(top)
    vectors = struct.pack(f"<{len(words) + 2}Q", count + len(words), first, *pointers) + rest
    tracee.sp = top - len(vectors) & ~15
    process.write(tracee.sp, vectors)
    tracee.put()
