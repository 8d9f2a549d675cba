"""Buys something: `buy.py ORDER`."""

import sys

from services import call

if call("POST", "web", f"/buy/{sys.argv[1]}") is None:
    sys.exit("no answer, or a bad one")
