"""Build the seccomp filters that select the system calls at which a traced program stops.

File I/O is left to the kernel at full speed: `read` and similar calls trap only for simulated
descriptors, whose numbers no real file of the program can get. A call that has no row in
`linux/calls.py` is trapped, so it never reaches the kernel.
"""

from __future__ import annotations

import errno
from functools import cache

from demi.interpose.processes.tracer.processor import instructions
from demi.interpose.processes.tracer.shared_page import OWN_CODE, OWN_CODE_SIZE, OWN_ROOM
from demi.linux.bpf import (
    AND,
    ARCHITECTURE,
    ARGUMENTS,
    IF_ABOVE,
    IF_ANY_OF,
    IF_AT_LEAST,
    IF_EQUAL,
    LOAD,
    NUMBER,
    PC,
    RETURN,
    instruction,
)
from demi.linux.calls import AUDIT_ARCHITECTURE, CALLS, NUMBERS, names_with
from demi.linux.constants import (
    F_GETLK,
    F_OFD_GETLK,
    F_OFD_SETLKW,
    F_SETLKW,
    LOCK_NB,
    LOCK_UN,
    PROT_EXEC,
    RWF_DSYNC,
    RWF_SYNC,
    SECCOMP_RET_ALLOW,
    SECCOMP_RET_ERRNO,
    SECCOMP_RET_TRACE,
)
from demi.linux.traits import Trait

FIRST_FD = 512
"""The first simulated descriptor; the limit on open files keeps the kernel's descriptors below it."""
MORE_FILES = 1536
MOST_FILES = 4096
"""The range for the real files of a program that needs more; it is told the upper end as its limit."""
_STOPS_ANYWAY = Trait.READS_LINK | Trait.CHANGES_RIGHTS
_BY_DESCRIPTOR = names_with(Trait.BY_DESCRIPTOR)


@cache
def filter_program() -> bytes:
    """Return the seccomp BPF program that traps every system call not left to the kernel."""
    made = [
        instruction(LOAD, ARCHITECTURE),
        instruction(IF_EQUAL, AUDIT_ARCHITECTURE, 1, 0),
        instruction(RETURN, SECCOMP_RET_ERRNO | errno.ENOSYS),
        instruction(LOAD, NUMBER),
        instruction(IF_EQUAL, NUMBERS["mmap"], 0, 4),
        instruction(
            LOAD, ARGUMENTS + 8 * 2
        ),  # Executable mappings are trapped, to patch their code.
        instruction(IF_ANY_OF, PROT_EXEC, 0, 1),
        instruction(RETURN, SECCOMP_RET_TRACE),
        instruction(RETURN, SECCOMP_RET_ALLOW),
    ]
    made += [  # So are the writes that also sync.
        instruction(IF_EQUAL, NUMBERS["pwritev2"], 0, 4),
        instruction(LOAD, ARGUMENTS + 8 * 5),
        instruction(IF_ANY_OF, RWF_DSYNC | RWF_SYNC, 0, 1),
        instruction(RETURN, SECCOMP_RET_TRACE),
        instruction(RETURN, SECCOMP_RET_ALLOW),
    ]
    made += [  # Blocking locks, and the queries for their owner, are trapped.
        instruction(IF_EQUAL, NUMBERS["flock"], 0, 4),
        instruction(LOAD, ARGUMENTS + 8),
        instruction(IF_ANY_OF, LOCK_NB | LOCK_UN, 0, 1),
        instruction(RETURN, SECCOMP_RET_ALLOW),
        instruction(RETURN, SECCOMP_RET_TRACE),
        instruction(IF_EQUAL, NUMBERS["fcntl"], 0, 7),
        instruction(LOAD, ARGUMENTS + 8),
        instruction(IF_EQUAL, F_GETLK, 3, 0),
        instruction(IF_EQUAL, F_OFD_GETLK, 2, 0),
        instruction(IF_EQUAL, F_SETLKW, 1, 0),
        instruction(IF_EQUAL, F_OFD_SETLKW, 0, 1),
        instruction(RETURN, SECCOMP_RET_TRACE),
        instruction(LOAD, NUMBER),
    ]
    for name in names_with(Trait.IN_KERNEL):
        action = SECCOMP_RET_TRACE if CALLS[name].traits & _STOPS_ANYWAY else SECCOMP_RET_ALLOW
        made += [instruction(IF_EQUAL, NUMBERS[name], 0, 1), instruction(RETURN, action)]
    for name in _BY_DESCRIPTOR:
        made += [
            instruction(IF_EQUAL, NUMBERS[name], 0, 6),
            instruction(LOAD, ARGUMENTS),
            instruction(IF_AT_LEAST, 1 << 31, 3, 0),
            instruction(IF_AT_LEAST, FIRST_FD, 1, 0),
            instruction(IF_ABOVE, 2, 1, 0),
            instruction(RETURN, SECCOMP_RET_TRACE),
            instruction(RETURN, SECCOMP_RET_ALLOW),
        ]
    return b"".join([*made, instruction(RETURN, SECCOMP_RET_TRACE)])


def filter_of(first: int, last: int) -> bytes:
    """Return an additional seccomp filter that traps the descriptors from `first` to `last`."""
    traced = _BY_DESCRIPTOR
    made = [instruction(LOAD, NUMBER)]
    made += [instruction(IF_EQUAL, NUMBERS[name], len(traced) - i) for i, name in enumerate(traced)]
    # The number is tested first, so that the kernel can cache the verdict for other calls.
    made += [
        instruction(RETURN, SECCOMP_RET_ALLOW),
        instruction(LOAD, ARGUMENTS),
        instruction(IF_AT_LEAST, first, 0, 7),
        instruction(IF_ABOVE, last, 6, 0),
        instruction(LOAD, PC + 4),
        # A call from the first instruction of `syscall_buffer.S` passes.
        instruction(IF_EQUAL, 0, 0, 3),
        instruction(LOAD, PC),
        instruction(AND, ~(OWN_CODE_SIZE - OWN_ROOM)),
        instruction(IF_EQUAL, OWN_CODE + instructions.SYSCALL_SIZE, 1, 0),
    ]
    return b"".join(
        [*made, instruction(RETURN, SECCOMP_RET_TRACE), instruction(RETURN, SECCOMP_RET_ALLOW)]
    )
