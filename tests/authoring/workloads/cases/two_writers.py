"""The bug: two servers read, change and write back one list in a third, without a lock."""

import sys

from wire import ask, serve

values = []


def read():
    return ask(sys.argv[1], "get")


if sys.argv[1:]:
    serve(add=lambda value: ask(sys.argv[1], "set", *read(), value), read=read)
serve(get=lambda: values, set=lambda *new: values.__setitem__(slice(None), new))
