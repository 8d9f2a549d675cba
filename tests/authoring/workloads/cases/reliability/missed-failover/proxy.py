import sys
import time

import base

values, since = [], []


def check():
    try:
        base.ask(sys.argv[1], "maintain", 0.2)
        since.clear()
    except OSError:
        since.append(time.time())
        if time.time() < since[0] + float(sys.argv[2]):
            raise


base.serve(add=lambda v: check() or values.append(v), read=lambda: values, maintain=list)
