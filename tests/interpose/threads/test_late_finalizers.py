"""What a program leaves behind is finalized when Python exits, after the runtime is gone."""

import subprocess
import sys

import pytest

SCRIPT = """
from demi.interpose.threads import watchdog
from demi.interpose.threads.stdlib import threading

class Left:
    def __init__(self, finalize):
        self.finalize = finalize
    def __del__(self):
        self.finalize()

kept = Left(threading.RLock().acquire), Left(lambda: 1 / 0)
threading.CURRENT = None  # as when Python clears a module
"""


@pytest.mark.slow
def test_only_errors_inside_the_runtime_are_hidden() -> None:
    done = subprocess.run(
        [sys.executable, "-c", SCRIPT], capture_output=True, text=True, check=True
    )
    assert "ZeroDivisionError" in done.stderr and "AttributeError" not in done.stderr
