"""A primary that all clients use, and backups that give it up after 15 s. Bug: `early` does not wait."""

import sys
import time
from contextlib import suppress

from wire import ask, serve, spawn

ROLE, *BACKUPS = sys.argv[1:]
values, heard = set(), [time.monotonic()]


def copy(*more):
    for backup in BACKUPS:
        kept = ask(backup, "copy", *values, *more, timeout=0.5)
        if kept[:1] == ["reset"]:
            values.intersection_update(kept)


def add(value):
    if ROLE != "early":
        copy(value)
    values.add(value)


def take_copy(*given):
    heard.append(time.monotonic())
    if heard[-1] - heard[-2] > 15:
        return ["reset", *values]
    values.update(given)


def keep_copying():
    while True:
        time.sleep(1)
        with suppress(OSError):
            copy()


if BACKUPS:
    spawn(keep_copying)
serve(add=add, copy=take_copy, read=lambda: sorted(values))
