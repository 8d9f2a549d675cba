#!/usr/bin/env python3
"""Check that each write has added 1."""

from antithesis.assertions import always
from helper_client import call

state = call("GET")
always(state["value"] == state["writes"], "no increment is lost", state)
