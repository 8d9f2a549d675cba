"""Stores a value, copies it to the peer, and then acknowledges it. The bug: if the copy fails, nothing
repairs or undoes it, so the two servers return different sets for ever."""

import sys

from wire import ask, serve

values = set()


def add(value):
    values.add(value)
    ask(sys.argv[1], "put", value, timeout=1)


serve(add=add, put=values.add, read=lambda: sorted(values))
