"""Bug: the store leaves it to the kernel to write its log to the disk."""

from pathlib import Path

from wire import serve

LOG = Path("log")


def add(value):
    with LOG.open("a") as log:
        print(value, file=log)


LOG.touch()
serve(add=add, read=lambda: LOG.read_text().split())
