"""Answer the calls with which a program in an image reads and changes its user and its privileges.

An entrypoint begins as root, calls `chown` and becomes another user. Here the ids are only numbers that the
threads of a process share, and they deny no access. Source: credentials(7).
"""

from __future__ import annotations

import errno
import struct
from functools import partial

from demi.interpose.processes.kernel.process import Thread
from demi.interpose.processes.syscalls.basic import CONTAINER_CAPABILITIES, PASS, Handler, number
from demi.linux.constants import PR_SET_DUMPABLE

_REAL = 0
_EFFECTIVE = 1
_UNCHANGED = 0xFFFFFFFF
_GROUPS_MAX = 65536
_PR_CAPBSET_READ = 23
_PR_CAPBSET_DROP = 24
_PR_SET_SECUREBITS = 28
_PR_CAP_AMBIENT = 47
_PR_SET_KEEPCAPS = 8
_CAP_LAST_CAP = 40


def _get_id(kind: str, which: int, thread: Thread, *_: int) -> int:
    return int(getattr(thread.process.identity, kind)[which])


def _get_ids(kind: str, thread: Thread, *addresses: int) -> int:
    for address, value in zip(addresses, getattr(thread.process.identity, kind), strict=False):
        thread.process.put(address, value)
    return 0


def _set_ids(kind: str, count: int, thread: Thread, *arguments: int) -> int:
    """Answer `setuid`, `setreuid` or `setresuid`, by their `count` of arguments, or the same for groups."""
    identity = thread.process.identity
    old = getattr(identity, kind)
    given = [word & _UNCHANGED for word in arguments[:count]]
    is_root = identity.is_privileged
    if not (is_root or {*given} <= {*old, _UNCHANGED}):
        return -errno.EPERM
    if count == 1:
        given = given * 3 if is_root else [_UNCHANGED, *given, _UNCHANGED]
    elif count == 2:
        given.append(_UNCHANGED if given[_REAL] == _UNCHANGED else given[_EFFECTIVE])
    new = tuple(
        kept if value == _UNCHANGED else value for kept, value in zip(old, given, strict=True)
    )
    thread.process.identity = (
        identity._replace(user=new) if kind == "user" else identity._replace(group=new)
    )
    return 0


def getgroups(thread: Thread, size: int, address: int, *_: int) -> int:
    groups = thread.process.identity.groups
    if number(size):
        if number(size) < len(groups):
            return -errno.EINVAL
        thread.process.write(address, struct.pack(f"<{len(groups)}I", *groups))
    return len(groups)


def setgroups(thread: Thread, size: int, address: int, *_: int) -> int:
    process = thread.process
    count = number(size)
    if not 0 <= count <= _GROUPS_MAX:
        return -errno.EINVAL
    process.identity = process.identity._replace(
        groups=struct.unpack(f"<{count}I", process.read(address, 4 * count))
    )
    return 0


def prctl(thread: Thread, option: int, value: int, *_: int) -> int:
    """Let a program give up the privileges that it only seems to have, but not hide from demi."""
    if number(option) == _PR_CAPBSET_READ:
        return CONTAINER_CAPABILITIES >> value & 1 if value <= _CAP_LAST_CAP else -errno.EINVAL
    if number(option) == _PR_SET_KEEPCAPS and value and thread.process.identity.is_privileged:
        thread.process.identity = thread.process.identity._replace(keeps_capabilities=True)
    ignored = _PR_CAPBSET_DROP, _PR_SET_SECUREBITS, _PR_CAP_AMBIENT, PR_SET_DUMPABLE
    return 0 if number(option) in ignored else PASS


def _handlers_for(kind: str, suffix: str) -> dict[str, Handler]:
    return {
        f"get{suffix}": partial(_get_id, kind, _REAL),
        f"gete{suffix}": partial(_get_id, kind, _EFFECTIVE),
        f"setfs{suffix}": partial(_get_id, kind, _EFFECTIVE),
        f"getres{suffix}": partial(_get_ids, kind),
        f"set{suffix}": partial(_set_ids, kind, 1),
        f"setre{suffix}": partial(_set_ids, kind, 2),
        f"setres{suffix}": partial(_set_ids, kind, 3),
    }


HANDLERS: dict[str, Handler] = {
    **_handlers_for("user", "uid"),
    **_handlers_for("group", "gid"),
    "getgroups": getgroups,
    "setgroups": setgroups,
    "prctl": prctl,
}
