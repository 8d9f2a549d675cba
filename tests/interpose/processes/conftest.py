"""Small servers in C, compiled once; tests skip without a compiler, or where nothing can be intercepted."""

from __future__ import annotations

import platform
import re
import shutil
import subprocess
from pathlib import Path

import pytest
from needs import require

from demi.interpose.processes.shortcuts import rounds, syscall_buffer
from demi.linux.calls import IS_ARM64

HERE = Path(__file__).parent
ONLY_X86_64 = "chance", "within"
SHARES_CALL_SITE = [*map(int, re.findall(r"\d+", platform.libc_ver()[1]))] >= [2, 41]
"""From this release on, glibc makes all calls that can wait with one instruction."""


def without_machine_code(monkeypatch: pytest.MonkeyPatch) -> None:
    """Leave every system call to the handlers in Python."""
    monkeypatch.setattr(syscall_buffer, "OFF", True)
    monkeypatch.setattr(rounds, "OFF", True)


@pytest.fixture(scope="session")
def programs(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with every program of this folder, compiled."""
    require("ptrace", "cc")
    compiler = shutil.which("cc") or shutil.which("gcc")
    folder = tmp_path_factory.mktemp("programs")
    for source in sorted(HERE.glob("*.c")):
        if source.stem in ONLY_X86_64 and IS_ARM64:
            continue
        subprocess.run(
            [compiler, "-O1", "-w", "-pthread", str(source), "-o", str(folder / source.stem)],
            check=True,
        )
    return folder
