"""A store that needs a minute to restart, and a cache in front of it. Bug: `drops` keeps eight values."""

import sys
import time
from contextlib import suppress
from pathlib import Path

from wire import ask, serve

LOG, cached = Path("log"), []


def add(value):
    if sys.argv[1] != "drops" or len(LOG.read_text().split()) < 8:
        LOG.write_text(f"{LOG.read_text()} {value}")


def read_through():
    with suppress(OSError):
        cached[:] = ask(sys.argv[2], "read", timeout=1)
    return cached


if sys.argv[1] == "cache":
    serve(add=lambda value: ask(sys.argv[2], "add", value, timeout=1), read=read_through)
time.sleep(60 if LOG.exists() else 0)
LOG.touch()
serve(add=add, read=lambda: LOG.read_text().split())
