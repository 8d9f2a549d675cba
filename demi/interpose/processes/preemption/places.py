"""Name the system calls before which a thread of a process can be preempted.

A place is a system call together with its file, as in `write stock.db`. Digits are replaced by `#`,
so that the files of different jobs or segments count as one place.
"""

from __future__ import annotations

import os
import re

from demi.core.world import POLL_PLACE, PlaceVisit
from demi.interpose.processes.holds.program_lines import is_users_program
from demi.interpose.processes.kernel.process import Thread, mapped
from demi.interpose.processes.languages.elf import elf_of
from demi.interpose.processes.languages.python_stack import PythonInterpreter
from demi.interpose.processes.languages.stacks import is_standard_library, runtime_of
from demi.linux.calls import CALLS, NAMES, NUMBERS, numbers_with
from demi.linux.constants import F_OFD_SETLK, F_OFD_SETLKW, F_SETLK, F_SETLKW
from demi.linux.traits import Trait

_READS = ("read", "pread64", "readv", "preadv")
_OPENS = {"open": 1, "openat": 2}  # the position of the flags
NOTICED = numbers_with(Trait.NOTICED)
"""The calls whose effects other threads can notice, and which `interrupt(turns=N)` counts.

Which other calls a runtime makes depends on what it did earlier, but the Nth of these is the same in
another run."""

POLLS = numbers_with(Trait.POLLS)

_FCNTL = NUMBERS["fcntl"]
_LOCK_COMMANDS = {F_SETLK, F_SETLKW, F_OFD_SETLK, F_OFD_SETLKW}
_WRITING_FLAGS = os.O_WRONLY | os.O_RDWR | os.O_CREAT
_has_lines: dict[tuple[int, int, int], bool] = {}  # for each compiled program
_DIGITS = re.compile(r"\d+")
_NAMED_WITHOUT_PATH = "linkat", "symlink", "symlinkat"
"""The places at these calls are named as if their first argument were a descriptor."""


def is_place(thread: Thread) -> bool:
    """Return whether a breakpoint can be set at the call that a thread is stopped at."""
    tracee = thread.tracee
    call = tracee.number
    return call in NOTICED or (call == _FCNTL and tracee.argument(1) in _LOCK_COMMANDS)


def next_call(thread: Thread) -> str:
    """Describe the call that a thread is about to make, as in `openat stock.db`."""
    return f"{NAMES[thread.tracee.number]} {_file_name(thread)}".strip()


def note_visit(visits: list[PlaceVisit], visit: PlaceVisit, thread: Thread) -> None:
    """Add a visit to a survey, with whether holds could do more for its thread."""
    visits.append(visit._replace(has_lines=visit.place != POLL_PLACE and _runs_lines(thread)))


def _runs_lines(thread: Thread) -> bool:
    """Return whether a thread has company in its process, and runs source lines that holds can name."""
    process = thread.process
    if thread.number == process.number and not process.monitor:
        return False
    status = os.stat(f"/proc/{process.pid}/exe")
    if (key := (status.st_ino, status.st_size, status.st_mtime_ns)) in _has_lines:
        return _has_lines[key]
    if isinstance(runtime := runtime_of(process), PythonInterpreter):
        return not all(map(is_standard_library, runtime.stack(thread)))
    program = next((one for one in mapped(process.pid) if one.inode and not one.offset), None)
    elf = elf_of(process.pid, program) if program and is_users_program(program.path) else None
    _has_lines[key] = elf is not None and elf.has_debug_information()
    return _has_lines[key]


def visit_of(node: int, thread: Thread) -> PlaceVisit:
    """Describe the system call that a thread is about to make as a visit to a preemption point, such as
    `write stock.db`, with the file that it reads or writes.
    """
    tracee = thread.tracee
    if tracee.number in POLLS:
        return PlaceVisit(node, POLL_PLACE, thread.number)
    call = NAMES[tracee.number]
    file = _DIGITS.sub("#", _file_name(thread))
    if not file:
        return PlaceVisit(node, call, thread.number)
    if call in _READS or (call in _OPENS and not tracee.argument(_OPENS[call]) & _WRITING_FLAGS):
        return PlaceVisit(node, f"{call} {file}", thread.number, reads=(file,), only_reads=True)
    return PlaceVisit(node, f"{call} {file}", thread.number, writes=(file,))


def _file_name(thread: Thread) -> str:
    """Return the name of the file that a call refers to, or "" for a socket or a pipe."""
    process = thread.process
    tracee = thread.tracee
    call = CALLS[NAMES[tracee.number]]
    position = call.paths[0].argument if call.paths else None
    if position is not None and call.name not in _NAMED_WITHOUT_PATH:
        return os.path.basename(process.text(tracee.argument(position)))
    if tracee.argument(0) in process.files:
        return ""
    try:
        return os.path.basename(os.readlink(f"/proc/{process.pid}/fd/{tracee.argument(0)}"))
    except OSError:  # The first argument is no descriptor.
        return ""
