"""Let a command on the real kernel work as usual, while its changes to files go to private copies.

The folders in which tests and builds write get overlays, in a mount namespace of the command's own. Landlock
refuses changes anywhere else, and also there if the system grants no namespace, as Docker does not.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import closing, suppress
from pathlib import Path

from demi.confinement import landlock
from demi.confinement.apart import call_libc, enter_user_namespace, mount
from demi.confinement.policy import is_inside
from demi.confinement.syscalls import syscall
from demi.linux.constants import (
    CLONE_NEWNS,
    MS_BIND,
    MS_PRIVATE,
    MS_REC,
    O_PATH,
    PR_SET_NO_NEW_PRIVS,
)

_TEMPORARY = "/tmp", "/var/tmp"
_OF_KERNEL = "/dev/tty", "/dev/ptmx", "/dev/pts", "/proc"
"""A supervisor redirects connections through the memory files in `/proc`."""


def can_keep_files() -> bool:
    # The first version of Landlock forbids moving a file to another folder at all.
    return landlock.abi_version() >= landlock.ABI_REFER


def keep_files(project: str, scratch: str) -> bool:
    """Keep this process and its descendants from changing real files, except below `scratch`.

    Return whether the project has private copies; otherwise it is read-only. Raises OSError.
    """
    project = os.path.realpath(project)
    copied: list[str] = []
    with suppress(OSError):
        try:
            call_libc("unshare", CLONE_NEWNS)
        except PermissionError:
            enter_user_namespace(CLONE_NEWNS)
        mount("", "/", flags=MS_REC | MS_PRIVATE)
        copied = _mount_overlays([*_TEMPORARY, os.path.expanduser("~"), project], scratch)
    os.environ["TMPDIR"] = f"{scratch}/tmp"
    os.makedirs(os.environ["TMPDIR"], exist_ok=True)
    # A build cannot do without its cache, whose content is nobody's work.
    cache = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")
    caches = [] if is_inside(project, os.path.realpath(cache)) else [cache]
    syscall("prctl", PR_SET_NO_NEW_PRIVS, 1)
    with closing(landlock.Ruleset(landlock.abi_version(), scope_signals=False)) as ruleset:
        ruleset.allow([scratch, *copied, *caches, *landlock.DEVICES, *_OF_KERNEL])
        for stream in (1, 2):  # Programs open their output again as /dev/stdout.
            with suppress(OSError):  # A pipe needs no rule, and can have none.
                ruleset.allow([f"/proc/self/fd/{stream}"])
        if not is_inside(project, landlock.SHARED_MEMORY):
            ruleset.allow_semaphores()
        ruleset.enforce()
    return any(is_inside(project, folder) for folder in copied)


def _mount_overlays(folders: Sequence[str], scratch: str) -> list[str]:
    """Cover those folders that can take an overlay, and return them. `scratch` stays the real one."""
    lines = Path("/proc/self/mountinfo").read_text("utf-8", "replace").splitlines()
    mounts = [line.split()[4].replace("\\040", " ") for line in lines]
    here = os.getcwd()
    os.makedirs(f"{scratch}/layers", exist_ok=True)
    mount("tmpfs", f"{scratch}/layers")
    # Descriptors still lead to what an overlay has covered, and have no separators of options.
    layers = f"/proc/self/fd/{os.open(f'{scratch}/layers', O_PATH)}"
    real_scratch = f"/proc/self/fd/{os.open(scratch, O_PATH)}"
    copied: list[str] = []
    for number, folder in enumerate(sorted({*map(os.path.realpath, folders)})):
        hides_mount = any(is_inside(one, folder) and one != folder for one in mounts)
        if hides_mount or any(is_inside(folder, above) for above in copied):
            continue
        with suppress(OSError):
            upper, work = f"{layers}/upper{number}", f"{layers}/work{number}"
            os.mkdir(upper)
            os.mkdir(work)
            os.chmod(upper, os.stat(folder).st_mode)
            lower = f"/proc/self/fd/{os.open(folder, O_PATH)}"
            options = f"lowerdir={lower},upperdir={upper},workdir={work},userxattr"
            mount("overlay", folder, options=options)
            copied.append(folder)
    mount("", scratch, real_scratch, MS_BIND | MS_REC)
    os.chdir(here)
    return copied
