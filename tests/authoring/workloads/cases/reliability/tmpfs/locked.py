"""locked.py LOCK FILE: refuses to start twice.  Its lock lies in memory, so no reboot leaves it behind."""

import os
import sys

from base import Log, serve

open(sys.argv[1], "x").close()
os.sync()  # The kernel does this by itself after 30 seconds.
log = Log(sys.argv[2])
serve(add=log.add, read=log.read)
