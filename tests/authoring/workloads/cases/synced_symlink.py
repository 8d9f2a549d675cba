"""A correct store: `current` is a symbolic link to its log, and everything is synced."""

import os
from pathlib import Path

from wire import serve

if not os.path.lexists("current"):
    open("log-1", "a").close()
    os.symlink("log-1", "current")
    os.sync()
log = os.open("current", os.O_WRONLY | os.O_APPEND)


def add(value):
    os.write(log, f"{value}\n".encode())
    os.fsync(log)


serve(add=add, read=lambda: Path("current").read_text().split())
