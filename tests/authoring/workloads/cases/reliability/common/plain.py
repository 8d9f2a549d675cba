"""plain.py FILE [no-sync]: a set in a file."""

import sys

from base import Log, serve

log = Log(sys.argv[1], "no-sync" not in sys.argv)
serve(add=log.add, read=log.read)
