"""Imitations of other platforms, for tests that run on x86-64 Linux.

They reproduce the known differences only, and are no substitute for a test on the real platform.
"""

import os
import sys
from pathlib import Path

_HERE = Path(__file__).parent


def like_docker(command: list[str]) -> list[str]:
    """Return a command line that runs a command under the refusals of Docker's default profile."""
    return [sys.executable, str(_HERE / "docker.py"), *command]


def macos_environment() -> dict[str, str]:
    """Return an environment in which Python lacks Linux's names and reports an arm64 machine."""
    paths = [str(_HERE / "macos"), *filter(None, [os.environ.get("PYTHONPATH")])]
    return {**os.environ, "PYTHONPATH": os.pathsep.join(paths)}
