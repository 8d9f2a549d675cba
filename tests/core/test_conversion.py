"""Typed values are read from several threads at once, as `demi serve` does for its thumbnails."""

import subprocess
import sys

# msgspec evaluates the inner annotation when it has published half a description of the outer class.
PROGRAM = """
import threading, msgspec
from demi.core.conversion import convert

def read():
    print(convert({"inner": {"number": 7}}, Outer).inner.number, end="")

second = threading.Thread(target=read)

def meanwhile():
    if second.ident is None:
        second.start()
        second.join(0.2)
    return int

class Inner(msgspec.Struct):
    number: "meanwhile()"

class Outer(msgspec.Struct):
    inner: Inner

read()
second.join()
"""


def test_a_second_thread_may_convert_while_the_first_describes_the_type() -> None:
    done = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, check=False)
    assert (done.returncode, done.stdout) == (0, b"77")
