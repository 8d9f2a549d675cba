"""Name the traits of the host that reach a traced program, and so can make its runs differ from others'."""

from __future__ import annotations

import os
import resource
from contextlib import suppress

from demi.interpose.processes.tracer.processor import abi
from demi.interpose.processes.tracer.vdso import virtual_vdso

USUAL_TRAITS = {
    "processor": "x86-64",
    "ulimit -s": "8192",
    "clock": "vDSO",
    "node folders": "mounted",
}


def unusual_traits(shows_own_path: bool = False) -> dict[str, str]:
    """Return the traits in which this host differs from `USUAL_TRAITS`.

    The size of stacks moves addresses, but is left as it is, since a program may need it. Without a vDSO,
    each read of the clock counts toward a thread's turn.
    """
    stack = resource.getrlimit(resource.RLIMIT_STACK)[0]
    traits = {
        "processor": abi.NAME,
        "ulimit -s": "unlimited" if stack == resource.RLIM_INFINITY else str(stack >> 10),
        "clock": "vDSO" if virtual_vdso() else "system calls",
        "node folders": "unmounted" if shows_own_path else "mounted",
    }
    return {name: value for name, value in traits.items() if value != USUAL_TRAITS[name]}


def read_libc_version() -> str:
    """Return the version of the host's C library. Only glibc reports one."""
    with suppress(ValueError, OSError):
        return (os.confstr("CS_GNU_LIBC_VERSION") or "unknown").removeprefix("glibc ")
    return "unknown"
