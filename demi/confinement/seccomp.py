"""Build and install the seccomp filter of a confined process.

A filter sees the numbers that a system call is given, but not the addresses and paths that they point
to. Calls that depend on those are handed to the supervisor (Linux 5.5 and later). Without a supervisor,
the filter refuses them all.
"""

from __future__ import annotations

import ctypes
import errno
import os
import re
import socket
import struct
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from demi.confinement import landlock
from demi.confinement.syscalls import AUDIT_ARCHITECTURE, IS_SUPPORTED, NUMBERS, syscall

_ALLOW = 0x7FFF0000
TRACE = 0x7FF00000
_NOTIFY = 0x7FC00000
_ERRNO = 0x00050000
_SET_MODE_FILTER, _GET_ACTION_AVAILABLE = 1, 2
_KEEP_SPECULATION, _NEW_LISTENER, _WAIT_KILLABLE = 4, 8, 32
_FIRST_SUPERVISING_KERNEL = (5, 5)

_LOAD, _AND, _RETURN = 0x20, 0x54, 0x06
_JUMP_EQUAL, _JUMP_AT_LEAST = 0x15, 0x35
_NUMBER_OFFSET, _ARCHITECTURE_OFFSET, _ARGUMENTS_OFFSET = 0, 4, 16
_X32_CALLS = 0x40000000
_WORD = 0xFFFFFFFF

_AF_NETLINK = 16
_SOCKET_TYPE = 0xF
_MSG_FASTOPEN = 0x20000000
_FILE_IOCTLS = (0x40086602, 0x401C5820)  # FS_IOC_SETFLAGS and FS_IOC_FSSETXATTR, as in `chattr`

_PROBE = 0x64656D69
"""An option of `prctl` that does not exist. The filter answers it, which shows that it is installed."""
_PROBE_ANSWER = errno.EDOM
PROBE_CONNECTIONS, PROBE_FILES = 1, 2

METADATA_CALLS: dict[str, tuple[int | None, int | None]] = {
    **dict.fromkeys(("chmod", "chown", "lchown", "utime", "utimes", "truncate"), (None, 0)),
    **dict.fromkeys(("setxattr", "lsetxattr", "removexattr", "lremovexattr"), (None, 0)),
    **dict.fromkeys(("fchmod", "fchown", "fsetxattr", "fremovexattr"), (0, None)),
    **dict.fromkeys(("fchmodat", "fchmodat2", "fchownat", "futimesat", "utimensat"), (0, 1)),
    **dict.fromkeys(("setxattrat", "removexattrat", "file_setattr"), (0, 1)),
}
"""Calls that change a file in ways Landlock may not see -> positions of their descriptor and path."""
SERVER_CALLS = ("bind", "listen")
"""These are always allowed. They show the supervisor which servers are inside."""
SIGNAL_CALLS = ("kill", "tkill", "tgkill", "rt_sigqueueinfo", "rt_tgsigqueueinfo")
_IO_URING_CALLS = ("io_uring_setup", "io_uring_enter", "io_uring_register")
_IPC_CALLS = (
    *("shmget", "shmat", "shmctl", "semget", "semop", "semtimedop", "semctl"),
    *("msgget", "msgsnd", "msgrcv", "msgctl", "mq_open", "mq_unlink"),
)


@dataclass(frozen=True, slots=True)
class _Equals:
    """A seccomp condition: the lower or upper 32 bits of a system call's argument, ANDed with `mask`,
    equal `value`.
    """

    argument: int
    value: int
    mask: int = _WORD
    upper_half: bool = False


@dataclass(frozen=True, slots=True)
class Rule:
    """What happens to a system call if all conditions hold. The first rule that matches decides."""

    call: str
    action: int
    conditions: Sequence[_Equals] = ()


def _fail(code: int) -> int:
    """Return the seccomp action that fails a call with this errno."""
    return _ERRNO | code


def can_filter() -> bool:
    """Return whether this process may install a seccomp filter."""
    if not IS_SUPPORTED:
        return False
    try:
        syscall("seccomp", _SET_MODE_FILTER, 0, None)
    except OSError as error:
        return error.errno == errno.EFAULT  # the kernel got as far as reading the missing filter
    return False


def can_supervise() -> bool:
    """Return whether the kernel can hand a system call to a supervisor and then let it continue."""
    version = tuple(int(part) for part in re.findall(r"\d+", os.uname().release)[:2])
    if not can_filter() or version < _FIRST_SUPERVISING_KERNEL:
        return False
    try:
        syscall("seccomp", _GET_ACTION_AVAILABLE, 0, struct.pack("I", _NOTIFY))
    except OSError:
        return False
    return True


def is_installed(probe: int) -> bool:
    """Return whether this process, or the one that started it, has installed these rules."""
    if not IS_SUPPORTED:
        return False
    try:
        syscall("prctl", _PROBE, probe)
    except OSError as error:
        return error.errno == _PROBE_ANSWER
    return False


def _common_rules(probe: int) -> Iterator[Rule]:
    """Yield the rules that every filter has: the probe for `is_installed`, and the ban on io_uring."""
    yield Rule("prctl", _fail(_PROBE_ANSWER), [_Equals(0, _PROBE), _Equals(1, probe)])
    # Operations in an io_uring pass no filter. Libraries fall back to plain calls on ENOSYS.
    for call in _IO_URING_CALLS:
        yield Rule(call, _fail(errno.ENOSYS))


def connection_rules(*, supervised: bool, handover: int = -1) -> Iterator[Rule]:
    """Yield the rules that stop connections and datagrams.

    Args:
        supervised: Whether a supervisor decides by address. Otherwise everything is refused.
        handover: The socket on which the supervisor will be sent its listener, which it cannot
            supervise yet.
    """
    yield from _common_rules(PROBE_CONNECTIONS)
    decide = _NOTIFY if supervised else _fail(errno.EACCES)
    yield Rule("connect", decide)
    yield Rule("sendto", _ALLOW, [_Equals(4, 0), _Equals(4, 0, upper_half=True)])
    yield Rule("sendto", decide)
    kinds = [socket.SOCK_STREAM]
    if supervised:
        kinds += [socket.SOCK_DGRAM, socket.SOCK_SEQPACKET]
        yield Rule("sendmsg", _ALLOW, [_Equals(0, handover)])
        yield Rule("sendmsg", _NOTIFY)
        yield Rule("sendmmsg", _NOTIFY)
        for call in SERVER_CALLS:
            yield Rule(call, _NOTIFY)
    else:
        # The address of a message is out of sight, so there must be no socket that accepts one.
        yield Rule("sendmsg", decide, [_Equals(2, _MSG_FASTOPEN, _MSG_FASTOPEN)])
        yield Rule("sendmmsg", decide, [_Equals(3, _MSG_FASTOPEN, _MSG_FASTOPEN)])
        yield Rule("socketpair", decide, [_Equals(1, socket.SOCK_DGRAM, _SOCKET_TYPE)])
    for kind in kinds:
        of_kind = _Equals(1, kind, _SOCKET_TYPE)
        yield Rule("socket", _ALLOW, [_Equals(0, socket.AF_UNIX), of_kind])
        for family in (socket.AF_INET, socket.AF_INET6):
            for protocol in (0, socket.IPPROTO_TCP, socket.IPPROTO_UDP):
                yield Rule("socket", _ALLOW, [_Equals(0, family), of_kind, _Equals(2, protocol)])
    # The C library lists the network interfaces through a routing socket.
    yield Rule("socket", _ALLOW, [_Equals(0, _AF_NETLINK), _Equals(2, 0)])
    yield Rule("socket", _fail(errno.EACCES))


def private_network_rules() -> Iterator[Rule]:
    """Yield the rules for a process in a network namespace of its own, which does not cover all sockets."""
    for family in (socket.AF_INET, socket.AF_INET6, _AF_NETLINK):
        yield Rule("socket", _ALLOW, (_Equals(0, family),))
    yield Rule("socket", _fail(errno.EACCES))
    # Such a socket could send to the path of any other.
    yield Rule("socketpair", _fail(errno.EACCES), (_Equals(1, socket.SOCK_DGRAM, _SOCKET_TYPE),))
    for name in _IO_URING_CALLS:
        yield Rule(name, _fail(errno.ENOSYS))


def file_rules(abi: int, *, supervised: bool) -> Iterator[Rule]:
    """Yield the seccomp rules for what Landlock version `abi` cannot restrict, such as metadata changes,
    truncation and signals. With `supervised`, the supervisor decides some of these calls.
    """
    yield from _common_rules(PROBE_FILES)
    for call in METADATA_CALLS:
        if call != "truncate":
            # Unsupervised, the call succeeds without effect, since copying a file must not fail.
            yield Rule(call, _NOTIFY if supervised else _fail(0))
    for request in _FILE_IOCTLS:
        yield Rule("ioctl", _fail(errno.EPERM), [_Equals(1, request)])
    for call in _IPC_CALLS:
        yield Rule(call, _fail(errno.EACCES))
    if abi < landlock.ABI_TRUNCATE:
        yield Rule("truncate", _NOTIFY if supervised else _fail(errno.EACCES))
        # Linux truncates even a file that is opened for reading, which old Landlock allows.
        mask = os.O_TRUNC | os.O_ACCMODE
        yield Rule("open", _fail(errno.EACCES), [_Equals(1, os.O_TRUNC, mask)])
        yield Rule("openat", _fail(errno.EACCES), [_Equals(2, os.O_TRUNC, mask)])
        yield Rule("openat2", _fail(errno.ENOSYS))
    if abi < landlock.ABI_SIGNALS and supervised:
        for call in SIGNAL_CALLS:
            yield Rule(call, _NOTIFY)
        yield Rule("pidfd_send_signal", _fail(errno.ENOSYS))


def _instruction(code: int, operand: int, if_true: int = 0, if_false: int = 0) -> bytes:
    """Encode one BPF instruction."""
    return struct.pack("HBBI", code, if_true, if_false, operand & _WORD)


def compile_rules(rules: Sequence[Rule]) -> bytes:
    """Translate rules into a BPF program that allows every call that no rule matches."""
    program = [
        # Calls of 32-bit programs have other numbers and would pass every rule.
        _instruction(_LOAD, _ARCHITECTURE_OFFSET),
        _instruction(_JUMP_EQUAL, AUDIT_ARCHITECTURE, if_true=1),
        _instruction(_RETURN, _fail(errno.ENOSYS)),
        _instruction(_LOAD, _NUMBER_OFFSET),
        _instruction(_JUMP_AT_LEAST, _X32_CALLS, if_false=1),
        _instruction(_RETURN, _fail(errno.ENOSYS)),
    ]
    for call in dict.fromkeys(rule.call for rule in rules if rule.call in NUMBERS):
        block = [line for rule in rules if rule.call == call for line in _compile_rule(rule)]
        block.append(_instruction(_RETURN, _ALLOW))
        program += [_instruction(_JUMP_EQUAL, NUMBERS[call], if_false=len(block)), *block]
    return b"".join([*program, _instruction(_RETURN, _ALLOW)])


def _compile_rule(rule: Rule) -> list[bytes]:
    """Return instructions that end with the rule's action, or fall through if a condition fails."""
    lines = [_instruction(_RETURN, rule.action)]
    for condition in reversed(rule.conditions):
        offset = _ARGUMENTS_OFFSET + 8 * condition.argument + 4 * condition.upper_half
        lines[:0] = [
            _instruction(_LOAD, offset),
            _instruction(_AND, condition.mask),
            _instruction(_JUMP_EQUAL, condition.value, if_false=len(lines)),
        ]
    return lines


def compile_uniform(numbers: Iterable[int], action: int) -> bytes:
    """Return a BPF program that takes one action for the calls with these numbers, and allows others."""
    program = [_instruction(_LOAD, _NUMBER_OFFSET)]
    for number in sorted(numbers):
        program += [_instruction(_JUMP_EQUAL, number, if_false=1), _instruction(_RETURN, action)]
    return b"".join([*program, _instruction(_RETURN, _ALLOW)])


def install(rules: Sequence[Rule], *, supervised: bool) -> int:
    """Filter the calling thread and its future descendants. Raises OSError.

    Returns:
        The descriptor on which a supervisor receives calls, if `supervised`.
    """
    program = compile_rules(rules)
    code = ctypes.create_string_buffer(program)
    header = struct.pack("HP", len(program) // 8, ctypes.addressof(code))
    required = _NEW_LISTENER if supervised else 0
    optional = _KEEP_SPECULATION | (_WAIT_KILLABLE if supervised else 0)
    try:
        return syscall("seccomp", _SET_MODE_FILTER, required | optional, header)
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
    return syscall("seccomp", _SET_MODE_FILTER, required, header)  # before Linux 5.19
