"""A correct store with one synced file for each value. Its marker is replaced, but never removed."""

import os
import sys

from wire import serve


def sync(path):
    os.fsync(descriptor := os.open(path, os.O_RDONLY))
    os.close(descriptor)


def renew_marker():
    open("marker.new", "w").close()
    os.rename("marker.new", "marker")


def add(value):
    renew_marker()
    sync(".")
    renew_marker()
    open(f"value-{value}", "w").close()
    sync(f"value-{value}")


def read():
    return [name[6:] for name in os.listdir() if name.startswith("value-")]


if read() and not os.path.exists("marker"):
    sys.exit("the marker is gone, although its name was synced and never removed")
serve(add=add, read=read)
