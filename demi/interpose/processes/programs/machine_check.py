"""Run `self_check.py` at the first use of an experimental port on a machine, and remember that it passed."""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
import zlib
from contextlib import suppress
from functools import cache
from pathlib import Path

from demi.core.real_time import SLOWDOWN

_IS_CHECKING = "DEMI_IN_SELF_CHECK"
_SECONDS = 120 * SLOWDOWN  # It takes one second.


def run_check() -> str:
    """Run the check in a process of its own. Return what has failed, or an empty string."""
    command = [sys.executable, "-P", "-m", "demi.interpose.processes.self_check"]
    environment = {**os.environ, _IS_CHECKING: "1"}
    try:
        done = subprocess.run(
            command,
            env=environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=_SECONDS,
            check=False,
        )
    except subprocess.TimeoutExpired as late:
        parts = late.stdout
        error = f"it did not end within {_SECONDS} seconds"
    else:
        if not done.returncode:
            return ""
        parts = done.stdout
        error = _last_line(done.stderr) or f"exit status {done.returncode}"
    return f"{_last_line(parts) or 'importing demi'} ({error[:300]})"


def _last_line(output: bytes | None) -> str:
    return (output or b"").decode(errors="replace").strip().rpartition("\n")[2]


@cache
def find_failure() -> str:
    """Return the result of `run_check`, unless it has passed with this kernel and this installation."""
    if _IS_CHECKING in os.environ:
        return ""
    key = zlib.crc32(ascii((os.uname(), sys.executable, os.stat(__file__).st_mtime_ns)).encode())
    passed = Path(tempfile.gettempdir(), f"demi-{os.getuid()}-checked-{key:08x}")
    with suppress(OSError):
        if passed.lstat().st_uid == os.getuid():
            return ""
    failure = run_check()
    if not failure:
        with suppress(OSError):
            passed.touch(0o600, exist_ok=False)
    return failure
