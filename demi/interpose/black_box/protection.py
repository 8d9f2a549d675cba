"""Keep black boxes from changing real files where the kernel can enforce that, and say what is unprotected.

Intercepted programs get private copies of the files outside their run. The changes of a black box fail.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager

from demi.confinement import landlock
from demi.confinement.private_view import can_keep_files
from demi.confinement.syscalls import syscall
from demi.core.errors import EnvironmentFailure
from demi.interpose.python.sandbox import allowed
from demi.linux.constants import PR_SET_NO_NEW_PRIVS


def can_protect_files() -> bool:
    return "file" not in allowed() and can_keep_files()


@contextmanager
def restricting_files(folders: Sequence[str]) -> Iterator[Callable[[], None]]:
    """Provide the function by which a new process gives up all changes outside some folders."""
    try:
        ruleset = landlock.Ruleset(landlock.abi_version(), scope_signals=False)
        ruleset.allow([*folders, *landlock.DEVICES])
        ruleset.allow_semaphores()
    except OSError as error:
        raise EnvironmentFailure.from_os_error("protect the files outside the run", error) from None

    def restrict() -> None:
        syscall("prctl", PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
        ruleset.enforce()

    try:
        yield restrict
    finally:
        ruleset.close()


def describe_exposure(protects_files: bool) -> str:
    """Return what the programs of a black-box run can reach on the real machine."""
    reach = "black boxes listen on real ports, and can reach real servers and signal real processes"
    if not protects_files:
        return f"{reach}; they can also change any file of this user"
    unprotected = "modes, owners, times, extended attributes and the files in /dev/shm"
    if landlock.abi_version() < landlock.ABI_TRUNCATE:
        unprotected = f"truncations, {unprotected}"
    return (
        f"{reach}; their changes to files outside the run fail, except for {unprotected}"
        " (real_folders permits some, and --allow-escape file all)"
    )
