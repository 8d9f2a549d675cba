"""Buys something: `buy.py ORDER`."""

import sys

from services import call

if call("POST", "web", f"/buy/{sys.argv[1]}") is None:
    sys.exit("the shop did not respond, or responded with an error")
