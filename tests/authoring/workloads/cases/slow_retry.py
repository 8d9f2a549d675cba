"""A correct proxy that leaves a failed primary alone for a minute."""

import sys
import time

from wire import ask, serve

values, retries = set(), [0]


def forward(*words):
    if time.monotonic() < retries[-1]:
        raise OSError
    try:
        return ask(sys.argv[1], *words, timeout=1)
    except OSError:
        retries.append(time.monotonic() + 60)
        raise


if sys.argv[1:]:
    serve(add=lambda value: forward("add", value), read=lambda: forward("read"))
serve(add=values.add, read=lambda: sorted(values))
