"""Ctrl-C ends a command wherever it arrives."""

import subprocess
import sys

import pytest

PROGRAM = """
import runpy, signal, sys, threading

signal.signal(signal.SIGINT, signal.default_int_handler)
runpy.run_path(sys.argv[1])["handle_interrupts"]()


class Finalized:
    def __del__(self):
        {}


try:
    Finalized()
    for thread in threading.enumerate()[1:]:
        thread.join()
except KeyboardInterrupt:
    print("interrupted")
"""


@pytest.mark.parametrize(
    ("statement", "printed", "complaint"),
    [("signal.raise_signal(signal.SIGINT)", "interrupted\n", ""), ("1 / 0", "", "by zero\n")],
)
def test_only_ctrl_c_escapes_from_a_finalizer(statement, printed, complaint):
    from demi.cli import interrupts

    words = [sys.executable, "-S", "-c", PROGRAM.format(statement), interrupts.__file__]
    done = subprocess.run(words, capture_output=True, text=True, check=True)
    assert done.stdout == printed
    assert done.stderr[-len("by zero\n") :] == complaint
