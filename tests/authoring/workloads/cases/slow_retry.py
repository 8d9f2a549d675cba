"""A correct proxy that leaves a failed primary alone for a minute."""

import sys
import time

from wire import ask, serve

values, next_try = set(), 0


def forward(*words):
    global next_try
    if time.monotonic() < next_try:
        raise OSError
    try:
        return ask(sys.argv[1], *words, timeout=1)
    except OSError:
        next_try = time.monotonic() + 60
        raise


if sys.argv[1:]:
    serve(add=lambda value: forward("add", value), read=lambda: forward("read"))
serve(add=values.add, read=lambda: sorted(values))
