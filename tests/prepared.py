"""Folders that take long to prepare: builds that all workers share, and installed libraries."""

from __future__ import annotations

import compileall
import fcntl
import os
import re
import shutil
import subprocess
import sys
import sysconfig
from collections.abc import Callable
from pathlib import Path

import pytest

NEVER_IMPORTED = re.compile(r"/(_?tests|locale|locale-data|gis|textual|networkx|lexers)/")


def build_once(folders: pytest.TempPathFactory, name: str, build: Callable[[Path], object]) -> Path:
    """Return a folder that `build` has filled, in this worker or in another one. Tests only read it."""
    base = folders.getbasetemp()
    folder = (base.parent if "PYTEST_XDIST_WORKER" in os.environ else base) / f"shared-{name}"
    with folder.with_suffix(".lock").open("a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not folder.with_suffix(".done").exists():
            shutil.rmtree(folder, ignore_errors=True)
            folder.mkdir()
            build(folder)
            folder.with_suffix(".done").touch()
    return folder


def compile_libraries(folder: Path) -> None:
    """Write the bytecode of installed libraries, which each command would otherwise compile anew.

    That of the tests' own environment is copied first. Python uses it only for an identical source file.
    """
    own = Path(sysconfig.get_path("purelib"))
    for package in folder.iterdir():
        for cache in (own / package.name).rglob("__pycache__"):
            if (copy := folder / cache.relative_to(own)).parent.is_dir():
                shutil.copytree(cache, copy, dirs_exist_ok=True)
    compileall.compile_dir(folder, quiet=2, rx=NEVER_IMPORTED)


def install_libraries(folder: Path, *packages: str) -> None:
    """Install packages into a folder for PYTHONPATH."""
    command = [sys.executable, "-m", "uv", "--quiet", "pip", "install", "--python", sys.executable]
    subprocess.run([*command, "--target", folder, *packages], check=True, timeout=1200)
    compile_libraries(folder)
