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
from demi.confinement.syscalls import syscall
from demi.linux import bpf
from demi.linux.calls import AUDIT_ARCHITECTURE, IS_SUPPORTED, NUMBERS, names_with
from demi.linux.constants import (
    AF_NETLINK,
    FS_IOC_FSSETXATTR,
    FS_IOC_SETFLAGS,
    MSG_FASTOPEN,
    SECCOMP_FILTER_FLAG_NEW_LISTENER,
    SECCOMP_FILTER_FLAG_SPEC_ALLOW,
    SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV,
    SECCOMP_GET_ACTION_AVAIL,
    SECCOMP_RET_ALLOW,
    SECCOMP_RET_ERRNO,
    SECCOMP_RET_USER_NOTIF,
    SECCOMP_SET_MODE_FILTER,
    SOCK_TYPE_MASK,
)
from demi.linux.traits import Trait

_FIRST_SUPERVISING_KERNEL = (5, 5)

_X32_CALLS = 0x40000000
_WORD = 0xFFFFFFFF

_FILE_IOCTLS = FS_IOC_SETFLAGS, FS_IOC_FSSETXATTR  # as in `chattr`

_PROBE = 0x64656D69
"""An option of `prctl` that does not exist. The filter answers it, which shows that it is installed."""
_PROBE_ANSWER = errno.EDOM
PROBE_CONNECTIONS = 1
PROBE_FILES = 2

SERVER_CALLS = ("bind", "listen")
"""These are always allowed. They show the supervisor which servers are inside."""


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


def has_flag(argument: int, flag: int) -> _Equals:
    """Return the condition that an argument has a flag."""
    return _Equals(argument, flag, flag)


def _fail(code: int) -> int:
    """Return the seccomp action that fails a call with this errno."""
    return SECCOMP_RET_ERRNO | code


def can_filter() -> bool:
    """Return whether this process may install a seccomp filter."""
    if not IS_SUPPORTED:
        return False
    try:
        syscall("seccomp", SECCOMP_SET_MODE_FILTER, 0, None)
    except OSError as error:
        return error.errno == errno.EFAULT  # the kernel got as far as reading the missing filter
    return False


def can_supervise() -> bool:
    """Return whether the kernel can hand a system call to a supervisor and then let it continue."""
    version = tuple(int(part) for part in re.findall(r"\d+", os.uname().release)[:2])
    if not can_filter() or version < _FIRST_SUPERVISING_KERNEL:
        return False
    try:
        syscall("seccomp", SECCOMP_GET_ACTION_AVAIL, 0, struct.pack("I", SECCOMP_RET_USER_NOTIF))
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
    for call in names_with(Trait.IO_URING):
        yield Rule(call, _fail(errno.ENOSYS))


def connection_rules(*, supervised: bool, handover: int = -1) -> Iterator[Rule]:
    """Yield the rules that stop connections and datagrams.

    Args:
        supervised: Whether a supervisor decides by address. Otherwise everything is refused.
        handover: The socket on which the supervisor will be sent its listener, which it cannot
            supervise yet.
    """
    yield from _common_rules(PROBE_CONNECTIONS)
    decide = SECCOMP_RET_USER_NOTIF if supervised else _fail(errno.EACCES)
    yield Rule("connect", decide)
    yield Rule("sendto", SECCOMP_RET_ALLOW, [_Equals(4, 0), _Equals(4, 0, upper_half=True)])
    yield Rule("sendto", decide)
    kinds = [socket.SOCK_STREAM]
    if supervised:
        kinds += [socket.SOCK_DGRAM, socket.SOCK_SEQPACKET]
        yield Rule("sendmsg", SECCOMP_RET_ALLOW, [_Equals(0, handover)])
        yield Rule("sendmsg", SECCOMP_RET_USER_NOTIF)
        yield Rule("sendmmsg", SECCOMP_RET_USER_NOTIF)
        for call in SERVER_CALLS:
            yield Rule(call, SECCOMP_RET_USER_NOTIF)
    else:
        # The address of a message is out of sight, so there must be no socket that accepts one.
        yield Rule("sendmsg", decide, [_Equals(2, MSG_FASTOPEN, MSG_FASTOPEN)])
        yield Rule("sendmmsg", decide, [_Equals(3, MSG_FASTOPEN, MSG_FASTOPEN)])
        yield Rule("socketpair", decide, [_Equals(1, socket.SOCK_DGRAM, SOCK_TYPE_MASK)])
    for kind in kinds:
        of_kind = _Equals(1, kind, SOCK_TYPE_MASK)
        yield Rule("socket", SECCOMP_RET_ALLOW, [_Equals(0, socket.AF_UNIX), of_kind])
        for family in (socket.AF_INET, socket.AF_INET6):
            for protocol in (0, socket.IPPROTO_TCP, socket.IPPROTO_UDP):
                yield Rule(
                    "socket", SECCOMP_RET_ALLOW, [_Equals(0, family), of_kind, _Equals(2, protocol)]
                )
    # The C library lists the network interfaces through a routing socket.
    yield Rule("socket", SECCOMP_RET_ALLOW, [_Equals(0, AF_NETLINK), _Equals(2, 0)])
    yield Rule("socket", _fail(errno.EACCES))


def private_network_rules(*, sees_no_sockets: bool = False) -> Iterator[Rule]:
    """Yield the rules for a process in a network namespace of its own, which does not cover all sockets.

    Unix sockets are allowed only if the process `sees_no_sockets` of the machine among its files.
    """
    if sees_no_sockets:
        for call in ("socket", "socketpair"):
            yield Rule(call, SECCOMP_RET_ALLOW, (_Equals(0, socket.AF_UNIX),))
    for family in (socket.AF_INET, socket.AF_INET6, AF_NETLINK):
        yield Rule("socket", SECCOMP_RET_ALLOW, (_Equals(0, family),))
    yield Rule("socket", _fail(errno.EACCES))
    # Such a socket could send to the path of any other.
    yield Rule("socketpair", _fail(errno.EACCES), (_Equals(1, socket.SOCK_DGRAM, SOCK_TYPE_MASK),))
    for name in names_with(Trait.IO_URING):
        yield Rule(name, _fail(errno.ENOSYS))


def file_rules(abi: int, *, supervised: bool) -> Iterator[Rule]:
    """Yield the seccomp rules for what Landlock version `abi` cannot restrict, such as metadata changes,
    truncation and signals. With `supervised`, the supervisor decides some of these calls.
    """
    yield from _common_rules(PROBE_FILES)
    for call in names_with(Trait.METADATA):
        if call != "truncate":
            # Unsupervised, the call succeeds without effect, since copying a file must not fail.
            yield Rule(call, SECCOMP_RET_USER_NOTIF if supervised else _fail(0))
    for request in _FILE_IOCTLS:
        yield Rule("ioctl", _fail(errno.EPERM), [_Equals(1, request)])
    for call in names_with(Trait.IPC):
        yield Rule(call, _fail(errno.EACCES))
    if abi < landlock.ABI_TRUNCATE:
        yield Rule("truncate", SECCOMP_RET_USER_NOTIF if supervised else _fail(errno.EACCES))
        # Linux truncates even a file that is opened for reading, which old Landlock allows.
        mask = os.O_TRUNC | os.O_ACCMODE
        yield Rule("open", _fail(errno.EACCES), [_Equals(1, os.O_TRUNC, mask)])
        yield Rule("openat", _fail(errno.EACCES), [_Equals(2, os.O_TRUNC, mask)])
        yield Rule("openat2", _fail(errno.ENOSYS))
    if abi < landlock.ABI_SIGNALS and supervised:
        for call in names_with(Trait.SIGNALS):
            yield Rule(call, SECCOMP_RET_USER_NOTIF)
        yield Rule("pidfd_send_signal", _fail(errno.ENOSYS))


def compile_rules(rules: Sequence[Rule]) -> bytes:
    """Translate rules into a BPF program that allows every call that no rule matches."""
    program = [
        # Calls of 32-bit programs have other numbers and would pass every rule.
        bpf.instruction(bpf.LOAD, bpf.ARCHITECTURE),
        bpf.instruction(bpf.IF_EQUAL, AUDIT_ARCHITECTURE, if_true=1),
        bpf.instruction(bpf.RETURN, _fail(errno.ENOSYS)),
        bpf.instruction(bpf.LOAD, bpf.NUMBER),
        bpf.instruction(bpf.IF_AT_LEAST, _X32_CALLS, if_false=1),
        bpf.instruction(bpf.RETURN, _fail(errno.ENOSYS)),
    ]
    for call in dict.fromkeys(rule.call for rule in rules if rule.call in NUMBERS):
        block = [line for rule in rules if rule.call == call for line in _compile_rule(rule)]
        block.append(bpf.instruction(bpf.RETURN, SECCOMP_RET_ALLOW))
        program += [bpf.instruction(bpf.IF_EQUAL, NUMBERS[call], if_false=len(block)), *block]
    return b"".join([*program, bpf.instruction(bpf.RETURN, SECCOMP_RET_ALLOW)])


def _compile_rule(rule: Rule) -> list[bytes]:
    """Return instructions that end with the rule's action, or fall through if a condition fails."""
    lines = [bpf.instruction(bpf.RETURN, rule.action)]
    for condition in reversed(rule.conditions):
        offset = bpf.ARGUMENTS + 8 * condition.argument + 4 * condition.upper_half
        lines[:0] = [
            bpf.instruction(bpf.LOAD, offset),
            bpf.instruction(bpf.AND, condition.mask),
            bpf.instruction(bpf.IF_EQUAL, condition.value, if_false=len(lines)),
        ]
    return lines


def compile_uniform(numbers: Iterable[int], action: int) -> bytes:
    """Return a BPF program that takes one action for the calls with these numbers, and allows others."""
    program = [bpf.instruction(bpf.LOAD, bpf.NUMBER)]
    for number in sorted(numbers):
        program += [
            bpf.instruction(bpf.IF_EQUAL, number, if_false=1),
            bpf.instruction(bpf.RETURN, action),
        ]
    return b"".join([*program, bpf.instruction(bpf.RETURN, SECCOMP_RET_ALLOW)])


def install(rules: Sequence[Rule], *, supervised: bool) -> int:
    """Filter the calling thread and its future descendants. Raises OSError.

    Returns:
        The descriptor on which a supervisor receives calls, if `supervised`.
    """
    program = compile_rules(rules)
    code = ctypes.create_string_buffer(program)
    header = struct.pack("HP", len(program) // 8, ctypes.addressof(code))
    required = SECCOMP_FILTER_FLAG_NEW_LISTENER if supervised else 0
    optional = SECCOMP_FILTER_FLAG_SPEC_ALLOW | (
        SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV if supervised else 0
    )
    try:
        return syscall("seccomp", SECCOMP_SET_MODE_FILTER, required | optional, header)
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
    return syscall("seccomp", SECCOMP_SET_MODE_FILTER, required, header)  # before Linux 5.19
